//! The retention hold of request names, in a log that has a window for them.
//!
//! The hold is a system consumer whose name contains the window. Its mark says that the names of all transactions up
//! to there have expired, and the partition's server advances it. A partition has two holds while its window is being
//! changed.

use std::time::Duration;

use waltz_protocol::cluster::{name_hold, name_window};
use waltz_protocol::id::{Mark, PartitionId};

use crate::metadata::{Consumers, Directory, Edit};

impl Directory {
    /// The names and stored marks of a partition's holds.
    fn name_holds(&self, partition: PartitionId) -> impl Iterator<Item = (&str, Mark)> {
        let consumers = self.consumers(partition).into_iter().flat_map(Consumers::iter);
        consumers.filter(|(name, _)| name_window(name).is_some())
    }

    /// Returns a partition's window for request names. A partition that was added later inherits the window of its
    /// log's first partition.
    pub fn name_window(&self, partition: PartitionId) -> Option<Duration> {
        let longest = |one| self.name_holds(one).filter_map(|(name, _)| name_window(name)).max();
        longest(partition).or_else(|| longest(PartitionId::of(partition.log(), 0)))
    }

    /// Returns the mark up to which names have expired. `None` if the hold is missing, or its mark predates a fork.
    pub fn expired_names(&self, partition: PartitionId) -> Option<Mark> {
        let current = |(name, mark)| self.other_log(partition, name).is_none().then_some(mark);
        self.name_holds(partition).map(current).min().flatten()
    }

    /// Returns the next edits that bring a partition's holds to `expired`, a mark of its current log.
    pub fn name_expiry_edits(&self, partition: PartitionId, expired: Mark) -> Vec<Edit> {
        let Some((window, lineage)) = self.name_window(partition).zip(self.lineage(partition))
        else {
            return Vec::new();
        };
        if self.name_holds(partition).next().is_none() {
            let consumer = name_hold(window);
            let mark = Mark::NONE;
            return vec![Edit::AdvanceConsumer { partition, consumer, mark }];
        }
        let edit = |(name, from): (&str, Mark)| {
            let consumer = name.to_owned();
            // After a fork the mark first goes back to the common prefix, where it is valid for both logs.
            match self.other_log(partition, name).map(|log| lineage.translated(log, from)) {
                Some(to) if to < from => Edit::SwapConsumerMark { partition, consumer, from, to },
                Some(_) => Edit::ConsumerLog { partition, consumer, log: Some(lineage.log()) },
                None => Edit::SwapConsumerMark { partition, consumer, from, to: from.max(expired) },
            }
        };
        self.name_holds(partition).map(edit).collect()
    }
}
