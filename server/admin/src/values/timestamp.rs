//! Parses a point in time. Every command and HTTP parameter that takes one uses [`parse_moment`].

use std::time::{Duration, SystemTime};

use waltz_core::text::duration::parse_duration;

/// The forms that [`parse_moment`] accepts, for error messages.
pub const TIME_FORMS: &str = "a date and time in UTC (2026-12-31T23:59:59Z) or with an offset \
                              (2026-12-31 23:59:59+02), or how long ago it was (90min)";

/// The largest offset that PostgreSQL accepts is 15:59:59.
const MAX_OFFSET_HOURS: u64 = 15;

/// Parses a date and time as ISO 8601 or PostgreSQL write it, or a duration before now.
///
/// Seconds and their fraction are optional, and a time without an offset is in UTC. Zone names other than `UTC`
/// and `GMT` are refused because they are ambiguous. A duration needs a unit, as a number alone may be a year.
///
/// # Errors
/// When any part of the text is not understood.
pub fn parse_moment(text: &str) -> Result<SystemTime, String> {
    let text = text.trim();
    let has_unit = text.ends_with(char::is_alphabetic);
    let ago = || SystemTime::now().checked_sub(parse_duration(text).ok().filter(|_| has_unit)?);
    timestamp(text).or_else(ago).ok_or_else(|| format!("write {TIME_FORMS}"))
}

fn timestamp(text: &str) -> Option<SystemTime> {
    let mut input = Input(text);
    let year = input.digits(4)?;
    // ISO 8601's basic format has no separators: 20261231T235959Z.
    let (dash, colon) = if input.0.starts_with('-') { ("-", ":") } else { ("", "") };
    let month = input.field(dash)?;
    let day = input.field(dash)?;
    input.one_of(&['T', 't', ' '])?;
    let hour = input.digits(2)?;
    let minute = input.field(colon)?;
    let second = input.field(colon);
    let fraction = if second.is_some() { input.fraction()? } else { Duration::ZERO };
    let second = second.unwrap_or(0);
    // humantime checks the calendar. It gets no other form, as it ignores what follows a fraction.
    let plain = format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z");
    let local = humantime::parse_rfc3339(&plain).ok()?.checked_add(fraction)?;
    to_utc(local, input.0.trim_start_matches(' '))
}

/// Applies a zone: nothing, `Z`, `UTC`, `GMT`, or an offset such as `+02`, `-0330` or `+05:53:28`.
fn to_utc(local: SystemTime, zone: &str) -> Option<SystemTime> {
    if ["", "Z", "UTC", "GMT"].iter().any(|name| name.eq_ignore_ascii_case(zone)) {
        return Some(local);
    }
    let mut input = Input(zone);
    let sign = input.one_of(&['+', '-', '\u{2212}'])?;
    let hours = input.digits(2)?;
    let colon = if input.0.starts_with(':') { ":" } else { "" };
    let minutes = input.field(colon).unwrap_or(0);
    let seconds = input.field(colon).unwrap_or(0);
    if !input.0.is_empty() || hours > MAX_OFFSET_HOURS || minutes > 59 || seconds > 59 {
        return None;
    }
    let offset = Duration::from_secs(hours * 3600 + minutes * 60 + seconds);
    if sign == '+' { local.checked_sub(offset) } else { local.checked_add(offset) }
}

/// The text that is not parsed yet.
struct Input<'a>(&'a str);

impl Input<'_> {
    fn one_of(&mut self, characters: &[char]) -> Option<char> {
        let first = self.0.chars().next()?;
        self.0 = self.0.strip_prefix(characters)?;
        Some(first)
    }

    /// Consumes exactly `count` digits, or nothing.
    fn digits(&mut self, count: usize) -> Option<u64> {
        let (digits, rest) = self.0.split_at_checked(count)?;
        let are_digits = digits.bytes().all(|byte| byte.is_ascii_digit());
        let number = digits.parse().ok().filter(|_| are_digits)?;
        self.0 = rest;
        Some(number)
    }

    /// Consumes a separator and two digits, or nothing.
    fn field(&mut self, separator: &str) -> Option<u64> {
        let mut after = Input(self.0.strip_prefix(separator)?);
        let number = after.digits(2)?;
        self.0 = after.0;
        Some(number)
    }

    /// Consumes the fraction of a second, if there is one. Digits beyond nanoseconds are dropped.
    fn fraction(&mut self) -> Option<Duration> {
        if self.one_of(&['.', ',']).is_none() {
            return Some(Duration::ZERO);
        }
        let rest = self.0.trim_start_matches(|character: char| character.is_ascii_digit());
        let count = (self.0.len() - rest.len()).min(9);
        let nanoseconds = self.digits(count)? * 10_u64.pow(9 - count as u32);
        self.0 = rest;
        Some(Duration::from_nanos(nanoseconds))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_applied() {
        for (text, utc) in [
            ("2031-05-01 09:30:00.005881+02", "2031-05-01T07:30:00.005881Z"),
            ("2031-05-01 09:30:00.5-03:30", "2031-05-01T13:00:00.5Z"),
            ("2031-05-01 09:30:00+05:53:28", "2031-05-01T03:36:32Z"),
            ("2031-05-01 09:30:00 +0200", "2031-05-01T07:30:00Z"),
            ("2031-05-01 09:30-08", "2031-05-01T17:30:00Z"),
            ("2031-05-01T00:30:00+14:00", "2031-04-30T10:30:00Z"),
            ("2031-05-01T09:30:00,25\u{2212}01:00", "2031-05-01T10:30:00.25Z"),
            ("20310501T093000.1+0200", "2031-05-01T07:30:00.1Z"),
            ("20310501T0930Z", "2031-05-01T09:30:00Z"),
            ("2031-05-01 09:30:00.1234567891 UTC", "2031-05-01T09:30:00.123456789Z"),
            ("2031-05-01t09:30:00z", "2031-05-01T09:30:00Z"),
            ("2031-05-01 09:30:00", "2031-05-01T09:30:00Z"),
            ("2031-05-01 09:30", "2031-05-01T09:30:00Z"),
            (" 2031-05-01T09:30Z\n", "2031-05-01T09:30:00Z"),
        ] {
            assert_eq!(parse_moment(text), Ok(humantime::parse_rfc3339(utc).unwrap()), "{text}");
        }
    }

    #[test]
    fn a_duration_counts_back_from_now() {
        let before = SystemTime::now();
        let parsed = parse_moment("1h30m").unwrap();
        assert!((before..=SystemTime::now()).contains(&(parsed + Duration::from_secs(5_400))));
    }

    #[test]
    fn nothing_is_ignored() {
        for text in ["", "2026", "2026-12-31", "soon", "2031-02-30 09:30", "2031-05-01 25:00"] {
            assert!(parse_moment(text).is_err(), "{text}");
        }
        // A `+` that a URL does not encode arrives as a space.
        let zones = " 02| 02:00| CEST| Europe/Berlin|+2|+02:|+02:0|+02:60|+16|+0200:00|+02Z|Z+02| UTC+2|+02 BC|+é|x";
        for zone in zones.split('|') {
            for time in ["09:30", "09:30:00", "09:30:00.005881"] {
                let text = format!("2031-05-01 {time}{zone}");
                assert!(parse_moment(&text).is_err(), "{text}");
            }
        }
        for time in ["09:30.5", "09:30:0", "09:30:00.", "0930", "09:+3"] {
            assert!(parse_moment(&format!("2031-05-01 {time}")).is_err(), "{time}");
        }
    }
}
