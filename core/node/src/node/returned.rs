//! Tracks which replicas of a restarted node are still catching up. In a rolling restart, they must finish before the
//! next node is stopped.
//!
//! Replicas that are moved to the node later do not count, because other nodes store them during the copy.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::PartitionId;

use super::Body;

/// The partitions that had a replica on this node, on this disk or a former one, when the node first
/// heard of its cluster, and still have. `None`: it has not heard of one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Returned(Option<BTreeSet<PartitionId>>);

impl Body {
    /// The cluster changed.
    pub(super) fn watch_returned(&mut self) {
        let (directory, here) = (self.agent.directory(), self.config.node);
        if directory.cluster().is_none() || !self.config.roles.storage {
            return;
        }
        let is_here = |partition: &PartitionId| {
            let meta = directory.partition(*partition);
            meta.is_some_and(|meta| meta.replicas.nodes().any(|node| node == here))
        };
        match &mut self.returned.0 {
            Some(returned) => returned.retain(is_here),
            None => {
                let partitions = directory.partitions().map(|(partition, _)| partition);
                self.returned.0 = Some(partitions.filter(is_here).collect());
            }
        }
    }

    /// Those of them that have not caught up since the node started, and will if one waits.
    pub(super) fn catching_up(&self) -> Vec<PartitionId> {
        let returned = self.returned.0.iter().flatten().copied();
        let behind = returned.filter(|partition| !self.storage.has_caught_up(*partition));
        behind.filter(|partition| self.can_catch_up(*partition)).collect()
    }

    /// Whether there is a server that can tell what a partition's log is: a live one, with a majority of
    /// the replicas.
    fn can_catch_up(&self, partition: PartitionId) -> bool {
        let directory = self.agent.directory();
        let server = directory.assignment(partition).map(|(server, _)| server);
        let has_majority = directory.partition(partition).is_some_and(|meta| {
            let there = meta.replicas.0.iter().filter(|member| directory.is_there(**member));
            there.count() >= meta.replicas.quorum()
        });
        server.is_some_and(|server| directory.is_live(server)) && has_majority
    }
}
