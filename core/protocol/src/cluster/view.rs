//! The cluster topology that nodes send to clients, and the scope that limits a client to the partitions of its log.

use serde::{Deserialize, Serialize};

use crate::id::{Generation, LogId, NodeId, PartitionId, ReplicaSet, SetVersion, StorageId};
use crate::net::Address;

/// The partitions that a client sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    /// Those of a log, by their numbers within it.
    Log(LogId),
    /// All there are, by their ids: for operators' tools.
    All,
    /// None: its log does not exist.
    Nothing,
}

impl Default for Scope {
    fn default() -> Self {
        Self::Log(LogId::DEFAULT)
    }
}

impl Scope {
    /// Whether a partition is among them.
    pub fn has(self, partition: PartitionId) -> bool {
        match self {
            Self::Log(log) => partition.log() == log,
            Self::All => true,
            Self::Nothing => false,
        }
    }

    /// The partition that the client means. Outside of what it sees there is none.
    #[must_use]
    pub fn id(self, partition: PartitionId) -> PartitionId {
        match self {
            Self::Log(log) => PartitionId::of(log, partition.0),
            Self::All => partition,
            Self::Nothing => PartitionId::of(LogId::LAST, u32::MAX),
        }
    }

    /// The log that they are of, if it is one.
    pub fn log(self) -> Option<LogId> {
        match self {
            Self::Log(log) => Some(log),
            Self::All => None,
            // A client without a log can mean none that there is.
            Self::Nothing => Some(LogId::LAST),
        }
    }

    /// What the client calls one of them.
    #[must_use]
    pub fn name(self, partition: PartitionId) -> PartitionId {
        match self {
            Self::Log(_) => partition.within_log(),
            Self::All | Self::Nothing => partition,
        }
    }
}

/// The cluster as one node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterView {
    /// All partitions, ascending.
    pub partitions: Vec<PartitionView>,
    /// All nodes, ascending.
    pub nodes: Vec<NodeView>,
}

impl ClusterView {
    /// Whether the reporting node has received any cluster metadata since it started, at least its own registration.
    pub fn is_known(&self) -> bool {
        !self.nodes.is_empty()
    }
}

/// One partition's assignment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionView {
    /// The partition.
    pub partition: PartitionId,
    /// The version of its assignment.
    pub generation: Generation,
    /// The node that should serve it, if one is assigned.
    pub owner: Option<NodeId>,
    /// The version of `replicas`.
    pub version: SetVersion,
    /// The newest replica set that a server has reported.
    pub replicas: ReplicaSet,
}

/// One node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeView {
    /// The node.
    pub node: NodeId,
    /// The node's address.
    pub address: Address,
    /// Whether its lease is alive.
    pub live: bool,
    /// The disk that the node last registered, if it stores replicas.
    pub storage: Option<StorageId>,
}
