//! Measures consumer lag in time: the age of the first record that each registered consumer has not applied.
//!
//! For a consumer that is caught up, the next committed record supplies the timestamp. For other consumers the record
//! is read from the log, one read at a time, and again only after the consumer or the log's start has moved.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::record::Run;
use waltz_protocol::time::{Time, WallTime};

/// The delay before a failed read is retried.
const RETRY: Duration = Duration::from_secs(1);

/// The timestamp of the first unapplied record of each consumer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Waiting {
    /// The first unapplied record of each consumer, with its timestamp once the record has been seen.
    records: BTreeMap<TransactionId, Option<Numbered>>,
    reading: Option<TransactionId>,
    /// When to retry a failed read.
    retry_at: Option<Time>,
}

/// A record's timestamp, if it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Numbered(Option<WallTime>);

impl Waiting {
    /// Sets the consumers' applied marks. The log starts after `start`.
    pub(super) fn expect(&mut self, applied: &BTreeSet<Mark>, start: Mark) {
        let known = std::mem::take(&mut self.records);
        let next = |mark: &Mark| {
            let id = start.max(*mark).next();
            (id, known.get(&id).copied().flatten())
        };
        self.records = applied.iter().map(next).collect();
    }

    /// Takes the timestamps of any tracked records from a committed run.
    pub(super) fn committed(&mut self, run: &Run) {
        for (&id, numbered) in self.records.range_mut(run.first..run.last().next()) {
            let record = run.slice(id, id.mark());
            *numbered = record.as_ref().and_then(first);
        }
    }

    /// Returns the next record to read, if any: a tracked record up to `committed` that has not been seen yet.
    pub(super) fn question(&mut self, now: Time, committed: Mark) -> Option<TransactionId> {
        if self.reading.is_some() || self.retry_at.is_some_and(|retry_at| now < retry_at) {
            return None;
        }
        self.retry_at = None;
        let mut waited_for = self.records.range(..committed.next());
        self.reading = waited_for.find(|(_, known)| known.is_none()).map(|(id, _)| *id);
        self.reading
    }

    /// The record was read, or could not be.
    pub(super) fn on_read(&mut self, now: Time, run: Option<&Run>) {
        self.reading = None;
        match run {
            Some(run) => self.committed(run),
            None => self.retry_at = Some(now + RETRY),
        }
    }

    /// When to retry a failed read.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.retry_at
    }

    /// The timestamp of the first record that a consumer at `applied` has not applied, if it is known.
    pub(super) fn since(&self, applied: Mark, start: Mark) -> Option<WallTime> {
        let Numbered(time) = self.records.get(&start.max(applied).next()).copied().flatten()?;
        time
    }
}

fn first(run: &Run) -> Option<Numbered> {
    run.records().next().map(|record| Numbered(record.time()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::testing::timed_run_of;

    fn mark(count: u64) -> Mark {
        Mark::before(TransactionId(count))
    }

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    /// A run with these ids, in which each record's timestamp equals its id.
    fn run(ids: std::ops::Range<u64>) -> Run {
        timed_run_of(ids, |id| Some(WallTime(id.0)))
    }

    #[test]
    fn a_caught_up_consumer_gets_its_timestamp_from_the_next_commit() {
        let mut waiting = Waiting::default();
        waiting.expect(&[mark(5), mark(7)].into(), Mark::NONE);
        assert_eq!(waiting.question(at(0), mark(5)), None, "nobody is behind");
        waiting.committed(&run(5..9));
        let since = [5, 7].map(|applied| waiting.since(mark(applied), Mark::NONE));
        assert_eq!(since, [5, 7].map(|id| Some(WallTime(id))));
        assert_eq!(waiting.question(at(0), mark(9)), None);
        waiting.expect(&[mark(7), mark(9)].into(), Mark::NONE);
        assert_eq!(waiting.question(at(0), mark(9)), None, "what is known stays so");
    }

    #[test]
    fn one_record_is_read_per_consumer_position() {
        let mut waiting = Waiting::default();
        waiting.expect(&[mark(2), mark(6)].into(), Mark::NONE);
        assert_eq!(waiting.question(at(0), mark(9)), Some(TransactionId(2)));
        assert_eq!(waiting.question(at(0), mark(9)), None, "one at a time");
        // The log is trimmed up to 4 during the read, so the requested record is no longer needed.
        waiting.expect(&[mark(2), mark(6)].into(), mark(4));
        waiting.on_read(at(0), Some(&run(2..3)));
        for id in [4, 6] {
            assert_eq!(waiting.question(at(0), mark(9)), Some(TransactionId(id)));
            waiting.on_read(at(0), Some(&run(id..id + 1)));
        }
        assert_eq!(waiting.question(at(0), mark(9)), None);
        assert_eq!(waiting.since(mark(2), mark(4)), Some(WallTime(4)));
    }

    #[test]
    fn a_failed_read_is_retried_after_a_delay() {
        let mut waiting = Waiting::default();
        waiting.expect(&[mark(2)].into(), Mark::NONE);
        assert_eq!(waiting.question(at(0), mark(9)), Some(TransactionId(2)));
        waiting.on_read(at(0), None);
        assert_eq!((waiting.question(at(0), mark(9)), waiting.deadline()), (None, Some(at(1))));
        assert_eq!(waiting.question(at(1), mark(9)), Some(TransactionId(2)));
        assert_eq!(waiting.deadline(), None);
    }

    #[test]
    fn records_without_a_timestamp_are_read_only_once() {
        let mut waiting = Waiting::default();
        waiting.expect(&[mark(2)].into(), Mark::NONE);
        assert_eq!(waiting.question(at(0), mark(9)), Some(TransactionId(2)));
        waiting.on_read(at(0), Some(&timed_run_of(2..3, |_| None)));
        assert_eq!(waiting.question(at(0), mark(9)), None);
        assert_eq!(waiting.since(mark(2), Mark::NONE), None);
    }
}
