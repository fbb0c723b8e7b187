//! The points at which the logs of partitions forked when they were recovered by force.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::PartitionId;
use crate::log::lineage::{ForkPoint, Forks};

/// The most forks that are remembered, of all partitions together.
const MAX_FORKS: usize = 1_500;

/// The forks of each partition that has any.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct PartitionForks(BTreeMap<PartitionId, Forks>);

impl PartitionForks {
    pub(super) fn of(&self, partition: PartitionId) -> Option<&Forks> {
        self.0.get(&partition)
    }

    /// Records a fork. Beyond [`MAX_FORKS`], the partition with the most forks loses its oldest one. A client that
    /// still follows the log from before that fork can then not be told how much of it is still valid.
    pub(super) fn add(&mut self, partition: PartitionId, point: ForkPoint) {
        self.0.entry(partition).or_default().add(point);
        if self.count() > MAX_FORKS
            && let Some(longest) = self.0.values_mut().max_by_key(|forks| forks.count())
        {
            longest.forget_first();
            self.0.retain(|_, forks| forks.count() > 0);
        }
    }

    /// Adds all forks of `other`.
    pub(super) fn merge(&mut self, other: &Self) {
        for (partition, forks) in &other.0 {
            forks.points().for_each(|point| self.add(*partition, point));
        }
    }

    fn count(&self) -> usize {
        self.0.values().map(Forks::count).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Fork, Mark};

    #[test]
    fn the_number_of_forks_is_bounded() {
        let point = |to| ForkPoint { from: Fork(to - 1), to: Fork(to), at: Mark::NONE };
        let mut forks = PartitionForks::default();
        for partition in 0..2 * MAX_FORKS as u32 {
            forks.add(PartitionId(partition), point(1));
            forks.add(PartitionId(0), point(u64::from(partition) + 2));
        }
        assert_eq!(forks.count(), MAX_FORKS);
    }
}
