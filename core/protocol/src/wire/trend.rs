//! One interval of a node's activity, as `NodeTrend` reports it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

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
}
