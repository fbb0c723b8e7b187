//! Binary search of a log by timestamp.
//!
//! Timestamps never decrease within a log, and records without a timestamp come first.

use serde::{Deserialize, Serialize};

use crate::id::{Mark, TransactionId};
use crate::time::WallTime;

/// Finds the last record with a timestamp before a given time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeSearch {
    before: WallTime,
    /// Everything up to here was numbered before.
    earlier: Mark,
    /// Nothing after here was.
    to: Mark,
    /// The time of the record at `earlier`, if it was seen and has one.
    time: Option<WallTime>,
    /// The time of the first record that was not.
    later: Option<WallTime>,
    has_looked: bool,
}

impl TimeSearch {
    /// Among the records after `start` and up to `end`.
    pub fn new(before: WallTime, start: Mark, end: Mark) -> Self {
        Self {
            before,
            earlier: start,
            to: end.max(start),
            time: None,
            later: None,
            has_looked: false,
        }
    }

    /// The record to look at next; none when it is found. The first one comes first: where nothing is
    /// as old as that, one look is enough.
    pub fn next(&self) -> Option<TransactionId> {
        let left = self.to.count() - self.earlier.count();
        let skipped = if self.has_looked { left / 2 } else { 0 };
        (left > 0).then(|| TransactionId(self.earlier.count() + skipped))
    }

    /// The record that was [asked for](Self::next) has this time. One without a time is from before
    /// there were any.
    pub fn saw(&mut self, id: TransactionId, time: Option<WallTime>) {
        self.has_looked = true;
        if time.is_none_or(|time| time < self.before) {
            self.earlier = self.earlier.max(id.mark());
            self.time = time;
        } else {
            self.to = self.to.min(Mark::before(id));
            self.later = time;
        }
    }

    /// The result: all records up to this mark are older than the given time.
    pub fn found(&self) -> Mark {
        self.earlier
    }

    /// Whether the last of it says so itself. Otherwise it has no time, and nothing after it tells.
    pub fn is_certain(&self) -> bool {
        self.time.is_some()
    }

    /// When the first record was numbered that was not found to be earlier, if one was seen.
    pub fn later(&self) -> Option<WallTime> {
        self.later
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is found among records with these times, and how many were looked at.
    fn find(times: &[Option<u64>], before: u64) -> (u64, usize) {
        let end = Mark::before(TransactionId(times.len() as u64));
        let mut search = TimeSearch::new(WallTime(before), Mark::NONE, end);
        let mut looks = 0;
        while let Some(id) = search.next() {
            looks += 1;
            search.saw(id, times[id.0 as usize].map(WallTime));
        }
        (search.found().count(), looks)
    }

    #[test]
    fn the_last_record_before_a_time_is_found() {
        let mut times = vec![None; 5];
        times.extend([10, 10, 20, 30, 30, 30, 40].map(Some));
        for before in 0..50 {
            let expected = times.iter().take_while(|time| time.is_none_or(|time| time < before));
            assert_eq!(find(&times, before).0, expected.count() as u64, "before {before}");
        }
        assert_eq!(find(&[], 7), (0, 0));
    }

    #[test]
    fn few_records_are_looked_at() {
        let times: Vec<_> = (100..100_100).map(Some).collect();
        assert_eq!(find(&times, 50), (0, 1), "nothing is that old");
        assert!(find(&times, 70_000).1 <= 18);
    }
}
