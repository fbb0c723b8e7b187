//! Formats lists and partition names, such as `orders/3`, for messages.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::{DEFAULT_LOG, LogId, NodeId, PartitionId};

/// More partitions than these are counted, not named.
const MOST_NAMED: usize = 8;

/// `a`, `a and b`, `a, b and c`.
pub fn listed(things: impl IntoIterator<Item = impl Display>) -> String {
    let mut words: Vec<_> = things.into_iter().map(|thing| thing.to_string()).collect();
    let last = words.pop().unwrap_or_default();
    match words.is_empty() {
        true => last,
        false => format!("{} and {last}", words.join(", ")),
    }
}

/// Maps log ids to names, for displaying partitions. Clones share the map.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogNames(Arc<BTreeMap<LogId, String>>);

impl FromIterator<(LogId, String)> for LogNames {
    fn from_iter<T: IntoIterator<Item = (LogId, String)>>(names: T) -> Self {
        Self(Arc::new(names.into_iter().collect()))
    }
}

impl LogNames {
    /// A partition as people write it: `3` of the log `default`, `orders/3` of another one, and `l1/3` where
    /// nobody knows what that is called.
    ///
    /// ```
    /// use waltz_protocol::id::{LogId, PartitionId};
    /// use waltz_protocol::text::lists::LogNames;
    ///
    /// let names: LogNames = [(LogId(1), "orders".to_owned())].into_iter().collect();
    /// let partitions = [0, 1, 2].map(|log| names.partition(PartitionId::of(LogId(log), 3)));
    /// assert_eq!(partitions, ["3", "orders/3", "l2/3"]);
    /// ```
    pub fn partition(&self, partition: PartitionId) -> String {
        match self.0.get(&partition.log()) {
            Some(name) if partition.log() != LogId::DEFAULT => {
                format!("{name}/{}", partition.within_log().0)
            }
            _ => number(partition),
        }
    }

    /// A log as people write it: by its name, or its number where nobody knows that.
    pub fn log(&self, log: LogId) -> String {
        match (log, self.0.get(&log)) {
            (LogId::DEFAULT, _) => DEFAULT_LOG.to_owned(),
            (_, Some(name)) => name.clone(),
            (log, None) => log.to_string(),
        }
    }

    /// Partitions by their names, or how many they are.
    pub fn partitions(&self, all: &BTreeSet<PartitionId>) -> String {
        let named = || listed(all.iter().map(|partition| self.partition(*partition)));
        match all.len() {
            1 => format!("partition {}", named()),
            count if count > MOST_NAMED => format!("{count} partitions"),
            _ => format!("partitions {}", named()),
        }
    }

    /// Partitions as people write them: `0-3,7,orders/0-1`.
    pub fn ranges(&self, partitions: &BTreeSet<PartitionId>) -> String {
        let mut found: Vec<(PartitionId, PartitionId)> = Vec::new();
        for partition in partitions {
            match found.last_mut() {
                Some((_, last)) if last.0 + 1 == partition.0 && last.log() == partition.log() => {
                    *last = *partition;
                }
                _ => found.push((*partition, *partition)),
            }
        }
        let range = |(first, last): (PartitionId, PartitionId)| match first == last {
            true => self.partition(first),
            false => format!("{}-{}", self.partition(first), last.within_log().0),
        };
        match found.is_empty() {
            true => "none".to_owned(),
            false => found.into_iter().map(range).collect::<Vec<_>>().join(","),
        }
    }
}

/// A partition as people write it who don't know what logs are called.
pub fn number(partition: PartitionId) -> String {
    match partition.log() {
        LogId::DEFAULT => partition.0.to_string(),
        _ if partition == PartitionId::RECORD => partition.to_string(),
        log => format!("{log}/{}", partition.within_log().0),
    }
}

/// Nodes as people write them: `1,2,5`.
pub fn nodes(nodes: &[NodeId]) -> String {
    nodes.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(",")
}

/// The same for several: `0-3,7`.
pub fn ranges(partitions: &BTreeSet<PartitionId>) -> String {
    LogNames::default().ranges(partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_partitions_are_named_and_many_counted() {
        let names = LogNames::default();
        let first = |count| names.partitions(&(0..count).map(PartitionId).collect());
        assert_eq!(first(1), "partition 0");
        assert_eq!(first(2), "partitions 0 and 1");
        assert_eq!(first(3), "partitions 0, 1 and 2");
        assert_eq!(first(9), "9 partitions");
    }

    #[test]
    fn partitions_are_called_by_the_names_of_their_logs() {
        let names: LogNames = [(LogId(1), "orders".to_owned())].into_iter().collect();
        let mixed = [(0, 0), (0, 1), (1, 0), (1, 1), (1, 3), (2, 0)];
        let mixed = mixed.map(|(log, number)| PartitionId::of(LogId(log), number)).into();
        assert_eq!(names.ranges(&mixed), "0-1,orders/0-1,orders/3,l2/0");
        assert_eq!(ranges(&mixed), "0-1,l1/0-1,l1/3,l2/0");
        let orders = mixed.into_iter().filter(|one| one.log() == LogId(1)).collect();
        assert_eq!(names.partitions(&orders), "partitions orders/0, orders/1 and orders/3");
    }
}
