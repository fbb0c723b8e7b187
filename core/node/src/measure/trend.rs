//! A time series of the last hour's activity in the partitions that a node serves, in 10-second intervals.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use waltz_leader::measure::PartitionCounts;
use waltz_protocol::id::PartitionId;
use waltz_protocol::time::WallTime;
use waltz_protocol::wire::TrendStep;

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
            let all = step_of(counts);
            if all != TrendStep::default() {
                step.join(&before.get(&partition).map_or(all, |before| growth(all, before)));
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

/// Everything that a partition has counted, as one step.
fn step_of(counts: &PartitionCounts) -> TrendStep {
    TrendStep {
        committed: counts.committed,
        waited: counts.commit_latency.sum(),
        conflicts: counts.conflicts + counts.cautious_conflicts,
        ..TrendStep::default()
    }
}

/// What was counted since `before`. Lower counts have begun anew, with another assignment.
fn growth(now: TrendStep, before: &TrendStep) -> TrendStep {
    let grown = || {
        Some(TrendStep {
            committed: now.committed.checked_sub(before.committed)?,
            waited: now.waited.checked_sub(before.waited)?,
            conflicts: now.conflicts.checked_sub(before.conflicts)?,
            ..now
        })
    };
    grown().unwrap_or(now)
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
