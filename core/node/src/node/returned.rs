//! Tracks which replicas of a restarted node are still catching up. In a rolling restart, they must finish before the
//! next node is stopped.
//!
//! A replica has caught up once it has joined its session and has synced a committed mark that its server has sent.
//! Joining alone proves nothing: a replica joins at the position where the session began, which may be an empty log. So
//! the server sends its committed mark with the requests that precede the join.
//!
//! Replicas that are moved to the node later do not count, because other nodes store them during the copy.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::wire::{FromReplica, ReplicaAnswer, ToReplica};
use waltz_replica::storage::Storage;

use super::Body;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Returned {
    /// Whether the node has heard of its cluster. Until then, it tracks every replica that gets a request.
    knows_cluster: bool,
    /// The partitions that then had a replica on this node, on this disk or a former one, until they have caught up.
    replicas: BTreeMap<PartitionId, CatchUp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct CatchUp {
    /// The committed mark to reach.
    goal: Mark,
    /// The end of the synced log, as last reported to the server.
    durable: Mark,
}

impl CatchUp {
    const UNKNOWN: Self = Self { goal: Mark::NONE, durable: Mark::NONE };

    fn is_done(self, storage: &Storage, partition: PartitionId) -> bool {
        self.durable >= self.goal && storage.has_caught_up(partition)
    }
}

impl Returned {
    /// Updates a replica's goal, before `storage` gets the request.
    pub(super) fn on_request(&mut self, storage: &Storage, message: &ToReplica, goal: Mark) {
        let partition = message.partition;
        if !self.knows_cluster {
            self.replicas.entry(partition).or_insert(CatchUp::UNKNOWN);
        }
        let Some(progress) = self.replicas.get_mut(&partition) else { return };
        let replica = storage.replica(partition);
        if replica.and_then(|replica| replica.promise()) > Some(message.session) {
            return;
        }
        // An empty replica stays tracked, because a server that does not know its committed mark yet sends no goal.
        let has_received_all =
            storage.has_caught_up(partition) && replica.is_some_and(|one| one.last() != Mark::NONE);
        if self.knows_cluster && has_received_all && progress.is_done(storage, partition) {
            self.replicas.remove(&partition);
        } else if message.request.precedes_join() {
            progress.goal = goal;
        } else if !has_received_all && let Some(committed) = message.request.committed() {
            // The goal then stops moving, or the slowest disk of a busy partition would never reach it.
            progress.goal = progress.goal.max(committed);
        }
    }

    /// Notes how much of its log a replica has synced.
    pub(super) fn on_answer(&mut self, message: &FromReplica) {
        let Some(progress) = self.replicas.get_mut(&message.partition) else { return };
        progress.durable = match &message.answer {
            ReplicaAnswer::Opened { log, .. } => log.last,
            ReplicaAnswer::Adopted { at, .. } | ReplicaAnswer::Resumed { at, .. } => at.last,
            ReplicaAnswer::Copied { last } | ReplicaAnswer::Acked { last } => *last,
            _ => return,
        };
    }
}

impl Body {
    /// The goal to send with a request of this server. It is `Mark::NONE` unless the request precedes the join.
    pub(super) fn catch_up_goal(&self, message: &ToReplica) -> Mark {
        if !message.request.precedes_join() {
            return Mark::NONE;
        }
        let server = self.partitions.get(&message.partition);
        server.map_or(Mark::NONE, |server| server.status().committed)
    }

    /// The cluster changed.
    pub(super) fn watch_returned(&mut self) {
        let directory = self.agent.directory();
        let here = self.config.node;
        if directory.cluster().is_none() || !self.config.roles.storage {
            return;
        }
        let Returned { knows_cluster, replicas } = &mut self.returned;
        if !std::mem::replace(knows_cluster, true) {
            for (partition, _) in directory.partitions() {
                replicas.entry(partition).or_insert(CatchUp::UNKNOWN);
            }
        }
        replicas.retain(|partition, _| {
            let meta = directory.partition(*partition);
            meta.is_some_and(|meta| meta.replicas.nodes().any(|node| node == here))
        });
    }

    /// The replicas that have not caught up since the node started, but can.
    pub(super) fn catching_up(&self) -> Vec<PartitionId> {
        let behind = self.returned.replicas.iter().filter(|(partition, progress)| {
            !progress.is_done(&self.storage, **partition) && self.can_catch_up(**partition)
        });
        behind.map(|(partition, _)| *partition).collect()
    }

    /// Whether a partition has a majority of its replicas, and a live node that serves it or can take it over.
    fn can_catch_up(&self, partition: PartitionId) -> bool {
        let directory = self.agent.directory();
        let has_majority = directory.partition(partition).is_some_and(|meta| {
            let there = meta.replicas.0.iter().filter(|member| directory.is_there(**member));
            there.count() >= meta.replicas.quorum()
        });
        has_majority && directory.nodes().any(|(_, node)| node.server)
    }
}
