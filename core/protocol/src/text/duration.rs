//! Parses durations such as `500ms` or `1h30m`, for flags, configuration files, environment variables and URLs.

use std::time::Duration;

/// Durations are capped at a thousand years, which can still be doubled or added to a clock without overflow.
const LONGEST: Duration = Duration::from_secs(1000 * 365 * 24 * 3600);

/// The names of each unit, and its seconds.
const UNITS: [(&[&str], f64); 10] = [
    (&["ns", "nsec", "nanos"], 1e-9),
    (&["us", "µs", "usec"], 1e-6),
    (&["ms", "msec", "millis"], 1e-3),
    (&["s", "sec", "secs", "second", "seconds"], 1.0),
    (&["m", "min", "mins", "minute", "minutes"], 60.0),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600.0),
    (&["d", "day", "days"], 86_400.0),
    (&["w", "wk", "wks", "week", "weeks"], 604_800.0),
    (&["M", "month", "months"], 2_630_016.0),
    (&["y", "yr", "yrs", "year", "years"], 31_557_600.0),
];

/// Reads a time: numbers with their units, such as `200ms`, `1.5s` or `1h30m`. A number alone is in seconds. One of
/// more than a thousand years is read as that.
///
/// ```
/// use std::time::Duration;
/// use waltz_protocol::text::duration::parse_duration;
///
/// assert_eq!(parse_duration("1h30m"), Ok(Duration::from_secs(5_400)));
/// ```
///
/// # Errors
/// When it is none.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let mut seconds = 0.0;
    let mut rest = text.trim();
    loop {
        let (number, after) = split(rest, char::is_alphabetic);
        let (unit, after) = split(after, |letter| !letter.is_alphabetic());
        let number = number.trim_end().parse().ok().filter(|number: &f64| *number >= 0.0);
        let number = number.ok_or_else(|| {
            format!(
                "{text:?} is not a duration; write numbers with a unit of time, such as 500ms or 1h30m"
            )
        })?;
        let of_unit = UNITS.iter().find(|(names, _)| names.contains(&unit)).map(|(_, each)| *each);
        // A number alone, and not one that follows others.
        let alone = (unit.is_empty() && rest.len() == text.trim().len()).then_some(1.0);
        let each = of_unit.or(alone).ok_or_else(|| {
            format!("{unit:?} is not a unit of time; use ms, s, m, h or d, as in 500ms or 1h30m")
        })?;
        seconds += number * each;
        rest = after.trim_start();
        if rest.is_empty() {
            return Ok(Duration::from_secs_f64(seconds.min(LONGEST.as_secs_f64())));
        }
    }
}

/// Formats a duration in units of at most a day, so that [`parse_duration`] reads it back.
///
/// ```
/// use waltz_protocol::text::duration::{format_duration, parse_duration};
///
/// for text in ["365d", "1h30m", "2s500ms", "0s"] {
///     assert_eq!(format_duration(parse_duration(text).unwrap()), text);
/// }
/// ```
pub fn format_duration(duration: Duration) -> String {
    let mut text = String::new();
    let mut rest = duration.as_nanos();
    for (names, seconds) in UNITS.iter().rev().skip_while(|(names, _)| names[0] != "d") {
        let unit = Duration::from_secs_f64(*seconds).as_nanos();
        if rest >= unit {
            text += &format!("{}{}", rest / unit, names[0]);
            rest %= unit;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// What is before the first such letter, and the rest.
fn split(text: &str, is_next: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(is_next).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_with_their_units() {
        for (text, ms) in [
            ("3s", 3_000),
            ("250ms", 250),
            ("1.5s", 1_500),
            ("2m", 120_000),
            ("2min", 120_000),
            ("4", 4_000),
            (" 0.5 ", 500),
            ("1d", 86_400_000),
            ("1h30m", 5_400_000),
            ("1 hour 30 min", 5_400_000),
            ("2weeks", 1_209_600_000),
            ("213503982334601d", LONGEST.as_millis() as u64),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "s", "3x", "-1s", "1h-30m", "1h30", "1h 30", "1 2s", "inf", "nan", "soon"]
        {
            let why = parse_duration(text).expect_err(text);
            assert!(why.contains("unit of time"), "{why}");
        }
    }
}
