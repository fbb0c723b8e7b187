//! Finds times that are too coarse to differ in a replay that follows at once: whole seconds, and dates.
//!
//! Such a value is fine if it comes from the log. A replay of records whose times are all shifted shows that.

use waltz_protocol::limits::Limits;
use waltz_protocol::record::{Labels, NewRecord, RecordView, append_with_id};
use waltz_protocol::time::WallTime;

use super::record::{Group, Record};

const MICROS: u64 = 1_000_000;
const DAY: u64 = 86_400;
const YEAR: u64 = 31_556_952;
/// The calendar repeats after so many years, so a shifted date stays valid.
const SHIFT_YEARS: u64 = 28;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resolution {
    Second,
    Day,
}

/// The resolution of a cell that a clock in some time zone could give again right now.
pub(super) fn current(cell: &str, now: WallTime) -> Option<Resolution> {
    let now = now.0 / MICROS;
    if let Ok(seconds) = cell.parse::<u64>() {
        return (seconds.abs_diff(now) <= 2).then_some(Resolution::Second);
    }
    let number = |start: usize, length: usize| cell.get(start..start + length)?.parse::<u64>().ok();
    let day = days_since_1970(number(0, 4)?, number(5, 2)?, number(8, 2)?)?;
    if day.abs_diff(now / DAY) > 1 || cell.get(4..5) != Some("-") {
        return None;
    }
    if cell.len() == 10 {
        return Some(Resolution::Day);
    }
    let fraction = cell.get(19..)?.strip_prefix('.').unwrap_or_default();
    let is_whole = fraction.bytes().take_while(u8::is_ascii_digit).all(|digit| digit == b'0');
    (is_whole && (now + 2).abs_diff(number(17, 2)?) % 60 <= 4).then_some(Resolution::Second)
}

fn days_since_1970(year: u64, month: u64, day: u64) -> Option<u64> {
    // Years begin in March here, so that the leap day comes last.
    let (year, month) =
        if month > 2 { (year, month - 3) } else { (year.checked_sub(1)?, month + 9) };
    (year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day)
        .checked_sub(719_469)
}

/// The group with a later commit time, and with later years and Unix times in its text data.
pub(super) fn shifted(group: &Group, now: WallTime) -> Option<Group> {
    let time = WallTime(group.time().0 + SHIFT_YEARS * YEAR * MICROS);
    let shift = |record: &Record| {
        if record.is_skipped {
            return Some(record.clone());
        }
        let view = record.view();
        let data = shifted_text(str::from_utf8(record.data()).ok()?, now.0 / MICROS);
        let locks = view.locks().collect::<Vec<_>>();
        let mut labels = Labels::from(view.labels());
        for (name, text) in view.labels().iter() {
            labels.set(name, shifted_text(text, now.0 / MICROS)).ok()?;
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

fn shifted_text(text: &str, now: u64) -> String {
    let shift = |digits: &str| {
        let (length, current, tolerance, by) = match digits.len() {
            4 | 8 | 14 => (4, 1970 + now / YEAR, 2, SHIFT_YEARS),
            5 => (5, now / DAY, 2, 365),
            10 | 13 | 16 | 19 => (10, now, YEAR, YEAR),
            _ => return None,
        };
        let number: u64 = digits[..length].parse().ok()?;
        (number.abs_diff(current) <= tolerance)
            .then(|| format!("{}{}", number + by, &digits[length..]))
    };
    let is_other = |c: char| !c.is_ascii_digit();
    let parts = text.split_inclusive(is_other).map(|part| {
        let digits = part.trim_end_matches(is_other);
        shift(digits).map_or_else(|| part.to_owned(), |later| later + &part[digits.len()..])
    });
    parts.collect()
}
