//! Parses durations such as `500ms` or `1h30m`, for flags, configuration files, environment variables and URLs.

use std::fmt::Display;
use std::time::Duration;

/// Durations are capped at a thousand years, which can still be doubled or added to a clock without overflow.
const LONGEST: Duration = Duration::from_secs(1000 * 365 * 24 * 3600);

/// The units that [`format_duration`] writes, and their nanoseconds.
const UNITS: [(&str, u128); 7] = [
    ("d", 86_400_000_000_000),
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

/// Parses numbers with the units of [`humantime::parse_duration`], such as `200ms`, `1.5s` or `1h30m`. Every number
/// but 0 needs a unit, and `M` is refused because it is easily taken for minutes. The result is capped at a thousand years.
///
/// ```
/// use std::time::Duration;
/// use waltz_protocol::text::duration::parse_duration;
///
/// assert_eq!(parse_duration("1h30m"), Ok(Duration::from_secs(5_400)));
/// ```
///
/// # Errors
/// When the text is not a duration.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let refusal = |reason: &dyn Display| {
        format!(
            "{text:?} is not a duration; write numbers with a unit of time, such as 500ms or 1h30m ({reason})"
        )
    };
    let text = text.trim();
    if text.is_empty() {
        return Err(refusal(&"it is empty"));
    }
    // `humantime` gets one number and its unit at a time, because its own sum can panic on an overflow.
    let is_same_term =
        |one: &u8, next: &u8| !one.is_ascii_alphabetic() || next.is_ascii_alphabetic();
    let mut sum = Duration::ZERO;
    for term in text.as_bytes().chunk_by(is_same_term).map(String::from_utf8_lossy) {
        // It would read `1 2s` as `12s`.
        if term.trim_end_matches(char::is_alphabetic).trim().contains(char::is_whitespace) {
            return Err(refusal(&"a number has no unit"));
        }
        if term.trim_start_matches(|c: char| !c.is_alphabetic()) == "M" {
            return Err(refusal(&"M is ambiguous: write m or months"));
        }
        sum =
            sum.saturating_add(humantime::parse_duration(&term).map_err(|error| refusal(&error))?);
    }
    Ok(sum.min(LONGEST))
}

/// Formats a duration in units of at most a day, so that [`parse_duration`] reads it back. The names of stored consumers
/// contain this text, so it must not change.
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
    for (name, unit) in UNITS {
        if rest >= unit {
            text += &format!("{}{name}", rest / unit);
            rest %= unit;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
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
            ("0", 0),
            (" 0.5s ", 500),
            ("1d", 86_400_000),
            ("1h30m", 5_400_000),
            ("1 hour 30 min", 5_400_000),
            ("2weeks", 1_209_600_000),
            ("5 minutes", 300_000),
            ("1000µs", 1),
            ("1.5d", 129_600_000),
            ("1.5months", 3_945_024_000),
            ("1y", 31_557_600_000),
            ("213503982334601d", LONGEST.as_millis() as u64),
            ("18446744073709551615s 1000ms", LONGEST.as_millis() as u64),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in [
            "", "3", "0.5", "5M", "1h 5 M", "s", "3x", "-1s", "1h-30m", "1h30", "1h 30", "1 2s",
            "inf", "nan", "soon",
        ] {
            let why = parse_duration(text).expect_err(text);
            assert!(why.contains("unit of time"), "{why}");
        }
    }

    #[test]
    fn every_unit_is_written_and_read_back() {
        let duration = Duration::new(400 * 86_400 + 2 * 3_600 + 3 * 60 + 4, 5_006_007);
        assert_eq!(format_duration(duration), "400d2h3m4s5ms6us7ns");
        assert_eq!(parse_duration("400d2h3m4s5ms6us7ns"), Ok(duration));
    }
}
