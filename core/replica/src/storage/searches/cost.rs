//! Estimates the processor time of search work from what can be counted. The scheduler needs the proportions and the
//! order of magnitude, not exact times.

use std::time::Duration;

use super::page::CountedPage;

/// The fixed cost of a page. All these constants are in nanoseconds.
const PAGE: u64 = 5_000;
/// One lookup of a term in one part of the index.
const LOOKUP: u64 = 50;
/// One lookup of a term in a stored table.
const TABLE_LOOKUP: u64 = 1_000;
/// Locating one stretch of records, and the system call that reads it.
const STRETCH: u64 = 2_000;
/// Reading one byte from the page cache and verifying its checksum.
const READ_BYTE: u64 = 1;
/// Parsing one record.
const RECORD: u64 = 30;
/// Comparing one record with one alternative, event or lock of a query.
const COMPARISON: u64 = 5;
/// Copying and sending one byte of an answer.
const ANSWER_BYTE: u64 = 1;
/// Decoding one match. The receiver may be this process's HTTP interface, which all logs share.
const MATCH: u64 = 500;
/// Reading and indexing one byte of records.
const INDEXED_BYTE: u64 = 3;

/// What planning a page has taken, and what reading and comparing it will take.
#[derive(Debug, Clone, Copy)]
pub(super) struct PageWork {
    pub(super) lookups: u64,
    pub(super) stretches: u64,
    pub(super) bytes: u64,
    pub(super) records: u64,
    /// The alternatives, events and locks of the query.
    pub(super) query_parts: u64,
}

impl PageWork {
    /// The estimated processor time, which is never zero.
    pub(super) fn cost(self) -> Duration {
        let reading = self.stretches * STRETCH + self.bytes * READ_BYTE;
        let comparing = self.records * (RECORD + self.query_parts * COMPARISON);
        Duration::from_nanos(PAGE + self.lookups * LOOKUP + reading + comparing)
    }
}

/// The cost of looking up a query of `parts` parts in `tables` tables. It is never zero.
pub(super) fn of_lookup(parts: usize, tables: usize) -> Duration {
    Duration::from_nanos(PAGE + (parts * tables) as u64 * TABLE_LOOKUP)
}

/// The cost of delivering a page.
pub(super) fn of_answer(found: &CountedPage) -> Duration {
    Duration::from_nanos(found.page.records.len() as u64 * ANSWER_BYTE + found.matches * MATCH)
}

/// The cost of adding `bytes` of records to an index.
pub(super) fn of_indexing(bytes: u64) -> Duration {
    Duration::from_nanos(bytes * INDEXED_BYTE)
}
