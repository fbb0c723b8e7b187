//! Finds times that are too coarse to differ in a replay that follows at once: whole seconds, and dates.
//!
//! If `apply` stores today's date, or that date plus 14 days, a replay a moment later stores the same date, and the
//! comparison passes. Such a value is fine if it comes from the log. To find out, the check replays records whose times
//! are all shifted: a value from the log moves with them, and one from the clock does not.
//!
//! A constant in `apply` does not move either, and the check can't set the application's clock to tell the two apart. So
//! only a date that lies a usual period after today fails the test. Any other date causes a warning.

use jiff::civil::Date;
use jiff::tz::Offset;
use jiff::{SignedDuration, Span, Timestamp};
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
/// The date in some time zone can differ from the date in UTC by this much.
const DATE_TOLERANCE: SignedDuration = SignedDuration::from_hours(24);
/// A date may be computed from today's if it is at most so many seconds away. Placeholders, such as 2099-12-31, are not.
const HORIZON_SECONDS: u64 = 11 * SECONDS_PER_YEAR;
/// The periods that applications add to today's date.
const USUAL_DAYS: [i64; 17] = [0, 1, 2, 3, 5, 7, 10, 14, 15, 21, 28, 30, 45, 60, 90, 180, 365];
const USUAL_MONTHS: [i64; 9] = [1, 2, 3, 6, 12, 24, 36, 60, 120];
/// The time zones in which the date changes last and first, in hours from UTC.
const EXTREME_ZONES: [i8; 2] = [-12, 14];
/// How a time of day ends if it is fixed, such as midnight, noon or the end of the day, in any time zone.
const FIXED_TIMES: [&str; 6] = [":00:00", ":15:00", ":30:00", ":59:00", ":59:59", ":29:59"];
const TIME_LENGTH: usize = " 05:06:07".len();
const DATE_LENGTH: usize = "2027-01-04".len();

/// How a cell may depend on the clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resolution {
    /// It may change with the next second.
    Second,
    /// It is today's date in some time zone.
    Today,
    /// It has a date that lies a usual period after today, such as a due date.
    UsualPeriod,
    /// It has another date near the present, which is more likely a constant.
    OtherDay,
}

/// Which numbers are taken for times, and shifted.
#[derive(Debug, Clone, Copy)]
pub(super) enum Reach {
    /// Only those near this time, so that few amounts and ids are changed by mistake.
    Present(WallTime),
    AnyTime,
}

/// The ways in which a clock could give a cell again right now. Such a cell is a Unix time of whole seconds, or has a
/// date such as `2027-01-04`, alone or with a time whose fraction is zero.
pub(super) fn resolutions(cell: &str, now: WallTime) -> Vec<Resolution> {
    if let Ok(number) = cell.parse::<u64>() {
        let is_near = |unit: &u64| {
            number.is_multiple_of(*unit)
                && (number / unit).abs_diff(now.0 / MICROS_PER_SECOND) <= HORIZON_SECONDS
        };
        return Vec::from_iter([1, 1000].iter().any(is_near).then_some(Resolution::Second));
    }
    let mut resolutions = Vec::new();
    let Some(today) = date_in(Offset::UTC, now) else { return resolutions };
    for (date, rest) in dates_in(cell) {
        let distance = date.duration_since(today).abs();
        if distance.as_secs().unsigned_abs() > HORIZON_SECONDS {
            continue;
        }
        match fraction_of_time(rest) {
            // Any replay shows whether such a precise time comes from the clock.
            Some(fraction) if fraction.bytes().any(|digit| digit != b'0') => continue,
            Some(_) => {
                resolutions.push(Resolution::Second);
                // The wait for the next second settles a time of day that runs with the clock.
                if !FIXED_TIMES.iter().any(|end| rest[..TIME_LENGTH].ends_with(end)) {
                    continue;
                }
            }
            None => {}
        }
        if distance <= DATE_TOLERANCE && cell.len() == DATE_LENGTH {
            resolutions.push(Resolution::Today);
        } else if is_after_usual_period(date, now) {
            resolutions.push(Resolution::UsualPeriod);
        } else {
            resolutions.push(Resolution::OtherDay);
        }
    }
    resolutions
}

fn is_after_usual_period(date: Date, now: WallTime) -> bool {
    // The constants of an application, such as the end of a season, mostly lie where a month begins or ends.
    if date == date.first_of_month() || date == date.last_of_month() {
        return false;
    }
    let days = USUAL_DAYS.map(|days| Span::new().days(days));
    let months = USUAL_MONTHS.map(|months| Span::new().months(months));
    let zones = EXTREME_ZONES.map(Offset::constant).into_iter().chain([Offset::UTC]);
    zones.filter_map(|zone| date_in(zone, now)).any(|today| {
        days.iter().chain(&months).any(|period| today.checked_add(*period).ok() == Some(date))
    })
}

/// Each date in a text, with the text that follows it.
fn dates_in(text: &str) -> impl Iterator<Item = (Date, &str)> {
    text.match_indices('-').filter_map(|(hyphen, _)| {
        let from_year = text.get(hyphen.checked_sub("2027".len())?..)?;
        let (date, rest) = from_year.split_at_checked(DATE_LENGTH)?;
        Some((date.parse().ok()?, rest))
    })
}

/// The digits after the seconds, if a text begins with a time such as ` 05:06:07.25`.
fn fraction_of_time(text: &str) -> Option<&str> {
    let (time, rest) = text.split_at_checked(TIME_LENGTH)?;
    let fraction = rest.strip_prefix('.').unwrap_or_default();
    let digits = fraction.split(|it: char| !it.is_ascii_digit()).next();
    digits.filter(|_| time.matches(':').count() == 2)
}

fn date_in(zone: Offset, time: WallTime) -> Option<Date> {
    let timestamp = Timestamp::from_microsecond(time.0.try_into().ok()?).ok()?;
    Some(zone.to_datetime(timestamp).date())
}

/// The log with later commit times, and with later years and Unix times in its data. `None` unless that is text.
pub(super) fn shifted(log: &[Group], reach: Reach) -> Option<Vec<Group>> {
    log.iter().map(|group| shifted_group(group, reach)).collect()
}

fn shifted_group(group: &Group, reach: Reach) -> Option<Group> {
    let time = WallTime(group.time().0 + SHIFT_YEARS * SECONDS_PER_YEAR * MICROS_PER_SECOND);
    let shift = |record: &Record| {
        if record.is_skipped {
            return Some(record.clone());
        }
        let view = record.view();
        let data = shifted_text(str::from_utf8(record.data()).ok()?, reach);
        let locks = view.locks().collect::<Vec<_>>();
        let mut labels = Labels::from(view.labels());
        for (name, text) in view.labels().iter() {
            labels.set(name, shifted_text(text, reach)).ok()?;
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

/// Shifts each number in a text that looks like a time.
pub(super) fn shifted_text(text: &str, reach: Reach) -> String {
    let is_other = |character: char| !character.is_ascii_digit();
    let mut shifted = String::new();
    for part in text.split_inclusive(is_other) {
        let digits = part.trim_end_matches(is_other);
        let number = match reach {
            Reach::Present(now) => shifted_present(digits, now),
            Reach::AnyTime => shifted_any_time(digits),
        };
        shifted += number.as_deref().unwrap_or(digits);
        shifted += &part[digits.len()..];
    }
    shifted
}

/// Shifts a number that is near the present. Its length tells which kind of time it could be.
fn shifted_present(digits: &str, now: WallTime) -> Option<String> {
    let unix_seconds = now.0 / MICROS_PER_SECOND;
    let unit = match digits.len() {
        // A year, alone or at the beginning of `20270104` or `20270104050607`.
        4 | 8 | 14 => {
            let year = date_in(Offset::UTC, now)?.year().try_into().ok()?;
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

/// Shifts a number that could be a time of the 20th or 21st century.
fn shifted_any_time(digits: &str) -> Option<String> {
    let number: u64 = digits.parse().ok()?;
    let scale = |leading_digits: usize| 10_u64.pow((digits.len() - leading_digits) as u32);
    let shift = match digits.len() {
        4 | 8 | 14 if (1900..2100).contains(&(number / scale(4))) => SHIFT_YEARS * scale(4),
        // Days since 1970, or since the year 1.
        4 | 5 if (2100..47_000).contains(&number) => 365,
        6 if (693_000..767_000).contains(&number) => 365,
        // A Unix time in seconds, milliseconds, microseconds or nanoseconds. It has one digit less before 2001.
        9 | 10 => SECONDS_PER_YEAR,
        12 | 13 => SECONDS_PER_YEAR * 1000,
        15 | 16 => SECONDS_PER_YEAR * 1_000_000,
        18 | 19 => SECONDS_PER_YEAR * 1_000_000_000,
        _ => return None,
    };
    let shifted = number.checked_add(shift)?.to_string();
    // The digits may be part of a value with a fixed length, such as a UUID.
    (shifted.len() == digits.len()).then_some(shifted)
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
    fn a_cell_is_suspect_if_a_clock_could_give_it_again() {
        use Resolution::{OtherDay, Second, Today, UsualPeriod};
        for (cell, expected) in [
            ("2028-02-29", &[Today][..]),
            ("2028-03-02", &[Today]),
            ("2028-03-15", &[UsualPeriod]),
            ("2028-03-14", &[UsualPeriod]),
            ("2028-03-19", &[OtherDay]),
            ("due on 2028-05-29.", &[UsualPeriod]),
            ("2033-02-27", &[OtherDay]),
            ("2028-03-31", &[OtherDay]),
            ("2099-06-15", &[]),
            ("2028-02-30", &[]),
            ("2028-02-29 19:00:28", &[Second]),
            ("2028-03-15T05:30:32.000+05:30", &[Second]),
            ("2028-03-15 23:59:59", &[Second, UsualPeriod]),
            ("2028-03-01 00:00:30.25", &[]),
            ("1835481631", &[Second]),
            ("1836691230000", &[Second]),
            ("1835481630123", &[]),
            ("4000000000", &[]),
            ("二〇二八年-三月一日", &[]),
        ] {
            assert_eq!(resolutions(cell, NOW), expected, "{cell}");
        }
    }

    #[test]
    fn only_numbers_near_the_present_are_shifted() {
        assert_eq!(
            shifted_text(
                "2028-02-29, 20280301, day 21244, 1835481630123 ms, 1999 €, id 7",
                Reach::Present(NOW)
            ),
            "2056-02-29, 20560301, day 21609, 1867038582123 ms, 1999 €, id 7"
        );
    }

    #[test]
    fn the_wider_reach_also_shifts_old_times() {
        assert_eq!(
            shifted_text("1962-03-05, [2010,3,5], 636595200000 ms, 0042, id 7", Reach::AnyTime),
            "1990-03-05, [2038,3,5], 668152152000 ms, 0042, id 7"
        );
    }
}
