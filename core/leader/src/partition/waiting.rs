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

/// How long it rests after a record could not be read.
const RETRY: Duration = Duration::from_secs(1);

/// The records that consumers wait for, and what is known of them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Waiting {
    /// The first one that each consumer has not applied, once it is known with its time.
    records: BTreeMap<TransactionId, Option<Numbered>>,
    reading: Option<TransactionId>,
    /// When one that could not be read is tried again.
    retry_at: Option<Time>,
}

/// When a record was numbered, if it says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Numbered(Option<WallTime>);

impl Waiting {
    /// Consumers have applied a log up to these marks, and it starts after `start`.
    pub(super) fn expect(&mut self, applied: &BTreeSet<Mark>, start: Mark) {
        let known = std::mem::take(&mut self.records);
        let next = |mark: &Mark| {
            let id = start.max(*mark).next();
            (id, known.get(&id).copied().flatten())
        };
        self.records = applied.iter().map(next).collect();
    }

    /// More is committed.
    pub(super) fn committed(&mut self, run: &Run) {
        for (&id, numbered) in self.records.range_mut(run.first..run.last().next()) {
            let record = run.slice(id, id.mark());
            *numbered = record.as_ref().and_then(first);
        }
    }

    /// The record to read next, of a log that is committed up to there.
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

    /// When to look again although nothing has happened.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.retry_at
    }

    /// When the first record was numbered that a consumer has not applied, if that is known.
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

    /// Records of these ids, each numbered at the time that is its id.
    fn run(ids: std::ops::Range<u64>) -> Run {
        timed_run_of(ids, |id| Some(WallTime(id.0)))
    }

    #[test]
    fn who_is_at_the_end_learns_it_from_what_comes() {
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
    fn one_record_is_read_for_each_place_where_consumers_are() {
        let mut waiting = Waiting::default();
        waiting.expect(&[mark(2), mark(6)].into(), Mark::NONE);
        assert_eq!(waiting.question(at(0), mark(9)), Some(TransactionId(2)));
        assert_eq!(waiting.question(at(0), mark(9)), None, "one at a time");
        // The log was trimmed up to 4 meanwhile: what was asked for is wanted no more.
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
    fn what_can_not_be_read_is_tried_again_later() {
        let mut waiting = Waiting::default();
        waiting.expect(&[mark(2)].into(), Mark::NONE);
        assert_eq!(waiting.question(at(0), mark(9)), Some(TransactionId(2)));
        waiting.on_read(at(0), None);
        assert_eq!((waiting.question(at(0), mark(9)), waiting.deadline()), (None, Some(at(1))));
        assert_eq!(waiting.question(at(1), mark(9)), Some(TransactionId(2)));
        assert_eq!(waiting.deadline(), None);
    }

    #[test]
    fn records_without_a_time_are_read_once() {
        let mut waiting = Waiting::default();
        waiting.expect(&[mark(2)].into(), Mark::NONE);
        assert_eq!(waiting.question(at(0), mark(9)), Some(TransactionId(2)));
        waiting.on_read(at(0), Some(&timed_run_of(2..3, |_| None)));
        assert_eq!(waiting.question(at(0), mark(9)), None);
        assert_eq!(waiting.since(mark(2), Mark::NONE), None);
    }
}
