//! The replies to inspection requests from admin tools: a node's view of the cluster metadata, and its replicas.
//!
//! An inspection fits one long message, even with the maximum numbers of partitions and replicas and over a hundred
//! nodes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, Locality, Operations, PlacementStorage};
use crate::id::{
    CreationId, Generation, Mark, Member, NodeId, PartitionId, ReplicaSet, SessionId, SetVersion,
    StorageId,
};
use crate::net::Address;
use crate::wire::HealthMeasurements;
use crate::wire::stalls::StalledClient;

/// A node's view of the cluster metadata, and the state of its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInspection {
    /// The node.
    pub node: NodeId,
    /// The node's disk, if it stores replicas.
    pub storage: Option<StorageId>,
    /// Whether the node's journal has lost entries. Its replicas then serve valid records, but do not vote.
    pub suspect: bool,
    /// Whether it reaches the coordinator now.
    pub coordinator: bool,
    /// The partition count and replication factor. `None` if the coordinator has no cluster or was never reached.
    pub cluster: Option<Cluster>,
    /// The node that assigns partitions, if this one knows it.
    pub controller: Option<NodeId>,
    /// All nodes that are registered, or were, ascending.
    pub nodes: Vec<NodeRegistration>,
    /// The partitions that an operator wants served in a region, ascending.
    pub regions: Vec<(PartitionId, String)>,
    /// The highest generation of each partition that this node has seen since it started, ascending by partition. It
    /// survives a loss of the cluster metadata.
    pub generations: Vec<(PartitionId, Generation)>,
    /// The replicas on its disk, ascending by partition.
    pub replicas: Vec<ReplicaInspection>,
}

/// A node's release, and what it knows of the voters and of the health of nodes and services.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The version of its program, such as `0.2.0`.
    pub release: String,
    /// The voters. Empty if etcd or ZooKeeper stores the metadata.
    pub keepers: BTreeSet<NodeId>,
    /// The target voters during a membership change, which may also just replace the disk of one node.
    pub next_keepers: Option<BTreeSet<NodeId>>,
    /// The sick nodes, and the lagging replicas of the partitions that the asking client sees.
    pub health: HealthMeasurements,
    /// The node's clients that report a stall in a log that the asking client sees.
    pub stalled_clients: Vec<StalledClient>,
}

/// One node, as the coordinator knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRegistration {
    /// The node.
    pub node: NodeId,
    /// The node's current or last known address.
    pub address: Option<Address>,
    /// Whether its lease is alive.
    pub live: bool,
    /// Whether it serves partitions; false while it is not live.
    pub server: bool,
    /// The disk that the node registered, if it stores replicas.
    pub storage: Option<StorageId>,
    /// Whether that disk belongs to a cluster that was formed.
    pub used: bool,
    /// The node's region, zone and disk capacity.
    pub locality: Locality,
    /// The node's admin settings.
    pub operations: Operations,
    /// The preferred partitions in the node's own configuration. Empty while it is not live.
    pub preferred: BTreeSet<PartitionId>,
}

impl NodeRegistration {
    /// Returns the node as an input for replica placement, if it has a disk.
    pub fn placement(&self) -> Option<PlacementStorage> {
        let member = Member { node: self.node, storage: self.storage? };
        let locality = self.locality.clone();
        let drained = self.operations.storage_drained;
        Some(PlacementStorage::registered(member, locality, self.live, drained))
    }
}

/// One replica, as its own node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaInspection {
    /// The partition.
    pub partition: PartitionId,
    /// The creation id of the partition that the replica belongs to.
    pub creation: CreationId,
    /// The highest session that the replica has promised, if any. It refuses all lower sessions.
    pub promise: Option<SessionId>,
    /// The last session that it joined.
    pub normal: Option<SessionId>,
    /// Everything up to here was trimmed.
    pub start: Mark,
    /// The last id of its log.
    pub last: Mark,
    /// Everything up to here is known to be committed.
    pub low_water: Mark,
    /// The version of the newest replica set in its log, committed or not.
    pub version: SetVersion,
    /// The members of that replica set.
    pub members: ReplicaSet,
    /// The number of records known to be unreadable.
    pub damaged: u64,
}

#[cfg(test)]
mod tests;
