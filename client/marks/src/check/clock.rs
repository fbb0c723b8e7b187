//! Finds times that are too coarse to differ in a replay that follows at once: whole seconds, and dates.
//!
//! If `apply` stores today's date, a replay a moment later stores the same date, and the comparison passes. Such a
//! value is fine if it comes from the log. To find out, the check replays records whose times are all shifted: a value
//! from the log moves with them, and one from the clock does not.

use jiff::civil::Date;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use waltz_protocol::limits::Limits;
use waltz_protocol::record::{Labels, NewRecord, RecordView, append_with_id};
use waltz_protocol::time::WallTime;

use super::record::{Group, Record};

const MICROS_PER_SECOND: u64 = 1_000_000;
const SECONDS_PER_DAY: u64 = 86_400;
/// The average year. It is no whole number of minutes, so a shift by it also changes the time of day.
const SECONDS_PER_YEAR: u64 = 31_556_952;
/// Leap days and weekdays repeat after so many years, so a shifted date stays valid.
const SHIFT_YEARS: u64 = 28;
/// A time that differs from the present by at most so many seconds may have been read from the clock.
const TOLERANCE_SECONDS: u64 = 2;
/// The date in some time zone can differ from the date in UTC by this much.
const DATE_TOLERANCE: SignedDuration = SignedDuration::from_hours(24);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resolution {
    Second,
    Day,
}

/// The resolution of a cell that a clock in some time zone could give again right now. Such a cell is a Unix time in
/// seconds, a date, or a date and time such as `2027-01-04 05:06:07` whose fraction is zero.
pub(super) fn current(cell: &str, now: WallTime) -> Option<Resolution> {
    let unix_seconds = now.0 / MICROS_PER_SECOND;
    if let Ok(seconds) = cell.parse::<u64>() {
        return (seconds.abs_diff(unix_seconds) <= TOLERANCE_SECONDS).then_some(Resolution::Second);
    }
    let (date, time) = cell.split_at_checked("2027-01-04".len())?;
    let date: Date = date.parse().ok()?;
    if date.duration_since(date_in_utc(now)?).abs() > DATE_TOLERANCE {
        return None;
    }
    if time.is_empty() {
        return Some(Resolution::Day);
    }
    // The hours and minutes depend on the time zone, so only the seconds are compared.
    let (second, rest) = time.get(" 05:06:".len()..)?.split_at_checked(2)?;
    let second: u64 = second.parse().ok()?;
    let fraction = rest.strip_prefix('.').unwrap_or_default();
    let is_whole = fraction.bytes().take_while(u8::is_ascii_digit).all(|digit| digit == b'0');
    let is_now = (unix_seconds + TOLERANCE_SECONDS).abs_diff(second) % 60 <= 2 * TOLERANCE_SECONDS;
    (is_whole && is_now).then_some(Resolution::Second)
}

fn date_in_utc(time: WallTime) -> Option<Date> {
    let timestamp = Timestamp::from_microsecond(time.0.try_into().ok()?).ok()?;
    Some(Offset::UTC.to_datetime(timestamp).date())
}

/// The group with a later commit time, and with later years and Unix times in its text data.
pub(super) fn shifted(group: &Group, now: WallTime) -> Option<Group> {
    let time = WallTime(group.time().0 + SHIFT_YEARS * SECONDS_PER_YEAR * MICROS_PER_SECOND);
    let shift = |record: &Record| {
        if record.is_skipped {
            return Some(record.clone());
        }
        let view = record.view();
        let data = shifted_text(str::from_utf8(record.data()).ok()?, now);
        let locks = view.locks().collect::<Vec<_>>();
        let mut labels = Labels::from(view.labels());
        for (name, text) in view.labels().iter() {
            labels.set(name, shifted_text(text, now)).ok()?;
        }
        let (mut request, mut committed) = Default::default();
        NewRecord {
            req_id: view.req_id(),
            header: view.header(),
            computed_at: view.computed_at(),
            locks: &locks,
            labels: &labels,
            data: data.as_bytes(),
        }
        .encode(&Limits::WIDEST, &mut request)
        .ok()?;
        append_with_id(&RecordView::parse(&request).ok()?.0, view.id(), Some(time), &mut committed);
        Some(Record::new(
            &RecordView::parse(&committed).ok()?.0,
            record.group_continues,
            false,
            record.import.as_deref(),
        ))
    };
    group.records().iter().map(shift).collect::<Option<_>>().map(Group::new)
}

/// Shifts each number in a text that looks like a present time.
fn shifted_text(text: &str, now: WallTime) -> String {
    let is_other = |character: char| !character.is_ascii_digit();
    let mut shifted = String::new();
    for part in text.split_inclusive(is_other) {
        let digits = part.trim_end_matches(is_other);
        shifted += shifted_number(digits, now).as_deref().unwrap_or(digits);
        shifted += &part[digits.len()..];
    }
    shifted
}

/// Shifts a number that is near the present. Its length tells which kind of time it could be.
fn shifted_number(digits: &str, now: WallTime) -> Option<String> {
    let unix_seconds = now.0 / MICROS_PER_SECOND;
    let unit = match digits.len() {
        // A year, alone or at the beginning of `20270104` or `20270104050607`.
        4 | 8 | 14 => {
            let year = date_in_utc(now)?.year().try_into().ok()?;
            TimeUnit { digits: 4, now: year, tolerance: 2, shift: SHIFT_YEARS }
        }
        // Days since 1970.
        5 => TimeUnit { digits: 5, now: unix_seconds / SECONDS_PER_DAY, tolerance: 2, shift: 365 },
        // A Unix time in seconds, milliseconds, microseconds or nanoseconds.
        10 | 13 | 16 | 19 => TimeUnit {
            digits: 10,
            now: unix_seconds,
            tolerance: SECONDS_PER_YEAR,
            shift: SECONDS_PER_YEAR,
        },
        _ => return None,
    };
    let (leading, rest) = digits.split_at(unit.digits);
    let number: u64 = leading.parse().ok()?;
    (number.abs_diff(unit.now) <= unit.tolerance).then(|| format!("{}{rest}", number + unit.shift))
}

/// How the leading digits of a number count time: in years, days or seconds.
struct TimeUnit {
    /// How many digits that is.
    digits: usize,
    /// Their value at present.
    now: u64,
    /// A number that is further from the present is taken for something else, such as an amount.
    tolerance: u64,
    /// How much is added.
    shift: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2028-03-01 00:00:30 in UTC, after a leap day.
    const NOW: WallTime = WallTime(1_835_481_630 * MICROS_PER_SECOND);

    #[test]
    fn a_cell_is_current_if_a_clock_in_some_zone_could_give_it() {
        for (cell, expected) in [
            ("2028-02-29", Some(Resolution::Day)),
            ("2028-03-02", Some(Resolution::Day)),
            ("2028-02-28", None),
            ("2028-02-30", None),
            ("2028-02-29 19:00:28", Some(Resolution::Second)),
            ("2028-03-01T05:30:32.000+05:30", Some(Resolution::Second)),
            ("2028-03-01 00:00:33", None),
            ("2028-03-01 00:00:30.25", None),
            ("1835481631", Some(Resolution::Second)),
            ("1835481640", None),
            ("二〇二八年三月一日", None),
        ] {
            assert_eq!(current(cell, NOW), expected, "{cell}");
        }
    }

    #[test]
    fn only_numbers_near_the_present_are_shifted() {
        assert_eq!(
            shifted_text("2028-02-29, 20280301, day 21244, 1835481630123 ms, 1999 €, id 7", NOW),
            "2056-02-29, 20560301, day 21609, 1867038582123 ms, 1999 €, id 7"
        );
    }
}
