//! The status of nodes, partitions, replicas and consumers, for people.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::diagnostics::measure::TrendStep;
use crate::id::{
    ArchiveId, CreationId, Mark, NodeId, PartitionId, ReplicaSet, SessionId, SetVersion, StorageId,
};
use crate::log::lineage::Lineage;
use crate::wire::ClusterView;

/// How one node is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node.
    pub node: NodeId,
    /// The cluster as it knows it.
    pub cluster: ClusterView,
    /// The partitions it serves.
    pub partitions: Vec<PartitionStatus>,
    /// Whether it reaches the coordinator now.
    pub coordinator: bool,
}

/// One partition, as its server sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStatus {
    /// The partition.
    pub partition: PartitionId,
    /// The session, if one was begun.
    pub session: Option<SessionId>,
    /// Whether appends are accepted.
    pub open: bool,
    /// The high-water mark.
    pub committed: Mark,
    /// Everything up to here was trimmed.
    pub start: Mark,
    /// The version of the newest replica set, committed or not.
    pub version: SetVersion,
    /// That set.
    pub members: ReplicaSet,
    /// The replicas that an operator wants, if one has said so.
    pub target: Option<ReplicaSet>,
    /// The replicas that the session deals with: of the set, and those that are to be added.
    pub replicas: Vec<ReplicaStatus>,
    /// The registered consumers and what each has applied, ascending by name.
    pub consumers: Vec<(String, Mark)>,
}

/// One replica, as the partition's server sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// The node.
    pub node: NodeId,
    /// The disk that answered, if one did.
    pub storage: Option<StorageId>,
    /// Whether it counts for a majority: the newest replica set names it with this disk.
    pub counts: bool,
    /// In a word: unreachable, opening, copying, joined and so on.
    pub state: String,
    /// Its last durable id, as far as the server knows.
    pub last: Mark,
    /// Up to here it knows its log to be committed, as far as the server knows.
    pub low_water: Mark,
    /// How many records it is known to be unable to read.
    pub damaged: u64,
    /// Whether its node has registered with another disk than the newest replica set names.
    pub wiped: bool,
}

/// A registered consumer, as the partition's server sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerStatus {
    /// The partition.
    pub partition: PartitionId,
    /// The consumer's name.
    pub name: String,
    /// What it has applied.
    pub applied: Mark,
    /// The log that it follows, if that is not the partition's. It has applied nothing of this one, unless this is
    /// what that log was recovered as: then it has applied what both have in common.
    pub other_log: Option<CreationId>,
    /// How far it is behind.
    pub lag: ConsumerLag,
}

/// How far a consumer is behind a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerLag {
    /// How many committed transactions it has not applied.
    pub transactions: u64,
    /// How long ago the oldest of them was committed, of those that the log still has; zero when there
    /// is none. `None`: nobody knows, as with transactions from before there were times.
    pub age: Option<Duration>,
}

/// What a console shows of a node beside its status.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeTrend {
    /// What its partitions did in the last hour, the oldest step first. A client of one log gets none.
    pub steps: Vec<TrendStep>,
    /// Where its own console is, if it has one: host and port.
    pub console: Option<String>,
}

/// The names that the logs of partitions have had, as one node knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Lineages {
    /// The archive that the cluster is being copied from. Meanwhile it takes no appends.
    pub source: Option<ArchiveId>,
    /// The partitions that were asked for, ascending.
    pub partitions: Vec<(PartitionId, Lineage)>,
}
