//! Delta-encodes an entry of the run index against the previous entry.
//!
//! A flag byte marks the fields that differ from their predicted values. Those fields and the offset follow as varints.
//! The encoding is used only in memory.

use waltz_io::journal::Place;
use waltz_protocol::codec::varint;
use waltz_protocol::codec::varint::{unzigzag, zigzag};
use waltz_protocol::id::TransactionId;

use super::StoredRun;

/// Flag: the run does not start at the id after the previous run.
const FIRST: u8 = 1;
/// Flag: the record count differs from the previous run's.
const COUNT: u8 = 2;
/// Flag: the segment differs from the previous run's.
const SEGMENT: u8 = 4;
/// Flag: the body length differs from the previous run's.
const LENGTH: u8 = 8;

/// Appends `run` to `bytes`, encoded as its difference from `before`.
pub(super) fn write(bytes: &mut Vec<u8>, before: &StoredRun, run: &StoredRun) {
    let place = run.place;
    let place_before = before.place;
    let values = [
        (FIRST, zigzag(run.first.0.wrapping_sub(end(before)) as i64)),
        (COUNT, zigzag(i64::from(run.count) - i64::from(before.count))),
        (SEGMENT, zigzag(i64::from(place.segment) - i64::from(place_before.segment))),
        (LENGTH, zigzag(i64::from(place.length) - i64::from(place_before.length))),
    ];
    let told = values.iter().filter(|(_, value)| *value != 0);
    bytes.push(told.clone().fold(0, |tag, (flag, _)| tag | flag));
    told.for_each(|(_, value)| varint::write(bytes, *value));
    varint::write(bytes, zigzag(i64::from(place.offset) - offset(before, place.segment)));
}

/// Decodes the run that follows `before`. Returns `None` at the end of `bytes`.
pub(super) fn read(bytes: &mut &[u8], before: &StoredRun) -> Option<StoredRun> {
    let tag = bytes.split_off_first()?;
    let mut value = |flag| match tag & flag {
        0 => 0,
        _ => unzigzag(number(bytes)),
    };
    let first = TransactionId(end(before).wrapping_add(value(FIRST) as u64));
    let count = sum(before.count, value(COUNT));
    let segment = sum(before.place.segment, value(SEGMENT));
    let length = sum(before.place.length, value(LENGTH));
    let offset = (offset(before, segment) + unzigzag(number(bytes))) as u32;
    Some(StoredRun { first, count, place: Place { segment, offset, length } })
}

/// Where the next run is expected to begin.
fn end(run: &StoredRun) -> u64 {
    run.first.0.wrapping_add(u64::from(run.count))
}

/// Where in a segment the next run's body is expected.
fn offset(before: &StoredRun, segment: u32) -> i64 {
    match before.place {
        place if place.segment == segment => i64::from(place.offset) + i64::from(place.length),
        _ => 0,
    }
}

fn number(bytes: &mut &[u8]) -> u64 {
    varint::read(bytes).expect("a run is written whole")
}

/// Applies a delta. The result fits, because the delta is the difference of two `u32` values.
fn sum(before: u32, difference: i64) -> u32 {
    (i64::from(before) + difference) as u32
}
