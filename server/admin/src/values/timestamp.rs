//! Parses a point in time. Every command and HTTP parameter that takes one uses [`parse_moment`].

use std::time::SystemTime;

use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use waltz_core::text::duration::parse_duration;

/// The forms that [`parse_moment`] accepts, for error messages.
pub const TIME_FORMS: &str = "a date and time in UTC (2026-12-31T23:59:59Z) or with an offset \
                              (2026-12-31 23:59:59+02), or how long ago it was (90min)";

/// The largest offset that PostgreSQL accepts, 15:59:59, in seconds.
const MAX_OFFSET: i32 = 16 * 3600 - 1;

/// Parses a date and time as ISO 8601 or PostgreSQL write it, or a duration before now.
///
/// Seconds and their fraction are optional, and a time without an offset is in UTC. Zone names are refused.
///
/// # Errors
/// When any part of the text is not understood.
pub fn parse_moment(text: &str) -> Result<SystemTime, String> {
    let text = text.trim();
    let ago = || SystemTime::now().checked_sub(parse_duration(text).ok()?);
    timestamp(text).or_else(ago).ok_or_else(|| format!("write {TIME_FORMS}"))
}

fn timestamp(text: &str) -> Option<SystemTime> {
    let pieces = Pieces::parse(text).ok().filter(|it| it.time_zone_annotation().is_none())?;
    let offset = pieces.to_numeric_offset().unwrap_or(Offset::UTC);
    if offset.seconds().abs() > MAX_OFFSET {
        return None;
    }
    let time = offset.to_timestamp(pieces.date().to_datetime(pieces.time()?)).ok()?;
    time.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn offsets_are_applied() {
        for (text, utc) in [
            ("2031-05-01 09:30:00.005881+02", "2031-05-01T07:30:00.005881Z"),
            ("2031-05-01 09:30:00.5-03:30", "2031-05-01T13:00:00.5Z"),
            ("2031-05-01 09:30:00+05:53:28", "2031-05-01T03:36:32Z"),
            ("2031-05-01 09:30:00+0200", "2031-05-01T07:30:00Z"),
            ("2031-05-01 09:30-08", "2031-05-01T17:30:00Z"),
            ("2031-05-01T00:30:00+14:00", "2031-04-30T10:30:00Z"),
            ("2031-05-01T09:30:00,25-01:00", "2031-05-01T10:30:00.25Z"),
            ("20310501T093000.1+0200", "2031-05-01T07:30:00.1Z"),
            ("20310501T0930Z", "2031-05-01T09:30:00Z"),
            ("2031-05-01 09:30:00.123456789", "2031-05-01T09:30:00.123456789Z"),
            ("2031-05-01t09:30:00z", "2031-05-01T09:30:00Z"),
            ("2031-05-01 09:30:00", "2031-05-01T09:30:00Z"),
            ("2031-05-01 0930", "2031-05-01T09:30:00Z"),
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
        let zones = " 02| 02:00| CEST| Europe/Berlin|+2|+02:|+02:0|+02:60|+16|+0200:00|+02Z|Z+02| UTC+2|+02 BC|+é|x| +0200| UTC|[Europe/Berlin]|+02[Europe/Berlin]";
        for zone in zones.split('|') {
            for time in ["09:30", "09:30:00", "09:30:00.005881"] {
                let text = format!("2031-05-01 {time}{zone}");
                assert!(parse_moment(&text).is_err(), "{text}");
            }
        }
        for time in ["09:30.5", "09:30:0", "09:30:00.", "09:+3"] {
            assert!(parse_moment(&format!("2031-05-01 {time}")).is_err(), "{time}");
        }
    }
}
