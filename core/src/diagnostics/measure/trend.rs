//! A time series of the last hour's activity in the partitions that a node serves, in 10-second intervals.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::PartitionCounts;
use crate::id::PartitionId;
use crate::time::WallTime;

/// The activity of the partitions that a node serves, during one interval of [`TrendStep::LENGTH`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TrendStep {
    /// The end of the interval. It is a multiple of [`TrendStep::LENGTH`], so the intervals of all nodes line up.
    pub end: WallTime,
    /// The number of committed records.
    pub committed: u64,
    /// The sum of those records' latencies from admission to commit, in microseconds.
    pub waited: u64,
    /// The number of records refused because of a lock or a condition.
    pub conflicts: u64,
    /// The lag of the slowest consumer at the end of the interval, in transactions.
    pub lag: u64,
}

impl TrendStep {
    /// The length of an interval.
    pub const LENGTH: Duration = Duration::from_secs(10);
    /// The number of intervals that a node retains.
    pub const KEPT: usize = 360;

    /// Merges in another node's values for the same interval.
    pub fn join(&mut self, other: &Self) {
        self.committed = self.committed.saturating_add(other.committed);
        self.waited = self.waited.saturating_add(other.waited);
        self.conflicts = self.conflicts.saturating_add(other.conflicts);
        self.lag = self.lag.max(other.lag);
    }

    /// Everything that a partition has counted, as one step.
    fn of(counts: &PartitionCounts) -> Self {
        Self {
            committed: counts.committed,
            waited: counts.commit_latency.sum(),
            conflicts: counts.conflicts + counts.cautious_conflicts,
            ..Self::default()
        }
    }

    /// What was counted since `before`. Lower counts have begun anew, with another assignment.
    fn since(self, before: &Self) -> Self {
        let grown = || {
            Some(Self {
                committed: self.committed.checked_sub(before.committed)?,
                waited: self.waited.checked_sub(before.waited)?,
                conflicts: self.conflicts.checked_sub(before.conflicts)?,
                ..self
            })
        };
        grown().unwrap_or(self)
    }
}

/// The newest steps.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Trend {
    steps: VecDeque<TrendStep>,
    /// What each partition had counted at the end of the newest step, if anything.
    counted: BTreeMap<PartitionId, TrendStep>,
}

impl Trend {
    /// The end of a step that is over by now and was not noted.
    pub(crate) fn due(&self, now: WallTime) -> Option<WallTime> {
        let end = WallTime(now.0 - now.0 % TrendStep::LENGTH.as_micros() as u64);
        self.steps.back().is_none_or(|newest| newest.end != end).then_some(end)
    }

    /// Notes the step that ended.
    pub(crate) fn note<'a>(
        &mut self,
        end: WallTime,
        served: impl Iterator<Item = (PartitionId, &'a PartitionCounts)>,
        lag: u64,
    ) {
        let before = std::mem::take(&mut self.counted);
        let mut step = TrendStep { end, lag, ..TrendStep::default() };
        for (partition, counts) in served {
            let all = TrendStep::of(counts);
            if all != TrendStep::default() {
                step.join(&before.get(&partition).map_or(all, |before| all.since(before)));
                self.counted.insert(partition, all);
            }
        }
        if self.steps.len() == TrendStep::KEPT {
            self.steps.pop_front();
        }
        self.steps.push_back(step);
    }

    /// The oldest one first.
    pub(crate) fn steps(&self) -> Vec<TrendStep> {
        self.steps.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Notes what is due at this second, of partitions that have committed so much.
    fn look(trend: &mut Trend, second: u64, committed: &[(u32, u64)]) {
        let counts = |(partition, committed): &(u32, u64)| {
            let counts = PartitionCounts { committed: *committed, ..PartitionCounts::default() };
            (PartitionId(*partition), counts)
        };
        let served: Vec<_> = committed.iter().map(counts).collect();
        if let Some(end) = trend.due(WallTime(second * 1_000_000)) {
            trend.note(end, served.iter().map(|(partition, counts)| (*partition, counts)), 0);
        }
    }

    #[test]
    fn a_step_has_what_was_counted_in_it_whichever_partitions_come_and_go() {
        let mut trend = Trend::default();
        look(&mut trend, 11, &[(0, 5), (1, 100)]);
        look(&mut trend, 19, &[(0, 6), (1, 100)]);
        look(&mut trend, 20, &[(0, 8), (2, 10)]);
        look(&mut trend, 33, &[(0, 1), (1, 2), (2, 10)]);
        let told = |step: TrendStep| (step.end.0 / 1_000_000, step.committed);
        let steps: Vec<_> = trend.steps().into_iter().map(told).collect();
        assert_eq!(steps, [(10, 105), (20, 13), (30, 3)]);
    }

    #[test]
    fn only_the_last_hour_is_kept() {
        let mut trend = Trend::default();
        (0..7200).for_each(|second| look(&mut trend, second, &[(0, second)]));
        let steps = trend.steps();
        assert_eq!((steps.len(), steps[0].end), (TrendStep::KEPT, WallTime(3_600_000_000)));
    }
}
