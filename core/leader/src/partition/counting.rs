//! Tracks when records were admitted, to measure their commit latency.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;

use crate::measure::PartitionCounts;

/// The admission times of a session's uncommitted records.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Admissions {
    /// Each admission time with the last id that was admitted then; one entry per event loop iteration.
    waiting: VecDeque<(Mark, Time)>,
}

impl Admissions {
    /// Notes that a record was assigned `id` at `now`.
    pub(super) fn admitted(&mut self, id: TransactionId, now: Time) {
        match self.waiting.back_mut() {
            Some((last, at)) if *at == now => *last = id.mark(),
            _ => self.waiting.push_back((id.mark(), now)),
        }
    }

    /// Adds the next committed run, and the commit latency of each of its records, to `counts`.
    pub(super) fn committed(&mut self, run: &Run, now: Time, counts: &mut PartitionCounts) {
        counts.committed += u64::from(run.count);
        counts.committed_bytes += run.bytes.len() as u64;
        counts.run_records.add(run.count.into(), 1);
        let mut from = run.first.0;
        let end = run.last().count();
        while let Some((last, at)) = self.waiting.front() {
            let to = last.count().min(end);
            let latency = u64::try_from(now.since(*at).as_micros()).unwrap_or(u64::MAX);
            counts.commit_latency.add(latency, to.saturating_sub(from));
            if last.count() > end {
                return;
            }
            from = to;
            self.waiting.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::partition::testing::run_of;

    fn at(micros: u64) -> Time {
        Time::ZERO + Duration::from_micros(micros)
    }

    #[test]
    fn commit_latency_is_measured_from_the_admission_of_each_record() {
        let mut admissions = Admissions::default();
        let mut counts = PartitionCounts::default();
        for (id, now) in [(5, 100), (6, 100), (7, 200), (8, 300)] {
            admissions.admitted(TransactionId(id), at(now));
        }
        admissions.committed(&run_of(5..6, |_| 10), at(400), &mut counts);
        assert_eq!((counts.commit_latency.count(), counts.commit_latency.sum()), (1, 300));
        admissions.committed(&run_of(6..8, |_| 10), at(500), &mut counts);
        assert_eq!((counts.commit_latency.count(), counts.commit_latency.sum()), (3, 1000));
        admissions.committed(&run_of(8..9, |_| 10), at(500), &mut counts);
        assert_eq!((counts.commit_latency.count(), counts.commit_latency.sum()), (4, 1200));
        assert_eq!(admissions, Admissions::default());
        assert_eq!((counts.committed, counts.run_records.count()), (4, 3));
    }
}
