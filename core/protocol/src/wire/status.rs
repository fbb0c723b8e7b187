//! The status of nodes, partitions, replicas and consumers, as nodes report it to clients and admin tools.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cluster::{RetentionHolds, SYSTEM_PREFIX};
use crate::id::{
    ArchiveId, CreationId, Mark, NodeId, PartitionId, ReplicaSet, SessionId, SetVersion, StorageId,
};
use crate::log::archiving::ARCHIVE_HOLD;
use crate::log::lineage::Lineage;
use crate::wire::{ClusterView, TrendStep, Version};

/// The status of one node.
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
    /// The protocol version to which it knows the cluster's upgrade to be finished. It accepts no older one.
    pub protocol: Version,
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
    /// The members of that replica set.
    pub members: ReplicaSet,
    /// The replica set that the partition should move to, if one was requested.
    pub target: Option<ReplicaSet>,
    /// The members of the replica set, and the replicas that are being added.
    pub replicas: Vec<ReplicaStatus>,
    /// The registered consumers and what each has applied, ascending by name.
    pub consumers: Vec<(String, Mark)>,
    /// Whether the server refuses appends, because the cluster is sealed.
    pub is_sealed: bool,
    /// Whether the server refuses appends, because the log is being deleted.
    pub is_being_deleted: bool,
    /// Whether a recovery by force waits for the archive or for an operator. The server's log says why.
    pub is_recovery_blocked: bool,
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
    /// How far it has come in joining the server's session.
    pub stage: ReplicaStage,
    /// Why it has no room for records, if it is reachable and has none.
    pub shortage: Option<Shortage>,
    /// Its last durable id, as far as the server knows.
    pub last: Mark,
    /// Up to here it knows its log to be committed, as far as the server knows.
    pub low_water: Mark,
    /// The number of records known to be unreadable.
    pub damaged: u64,
    /// Whether its node has registered with another disk than the newest replica set names.
    pub wiped: bool,
}

/// A replica's progress in a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaStage {
    /// The server has no connection to its node.
    Unreachable,
    /// It was asked to promise the session.
    Opening,
    /// It has promised, and waits for the server to choose a log.
    Answered,
    /// It truncates the records that differ from the chosen log.
    Adopting,
    /// It gets copies of its unreadable records.
    Repairing,
    /// It gets the rest of the chosen log.
    Copying,
    /// It was asked to join.
    Joining,
    /// It has joined the session.
    Joined,
    /// It was asked for its log position, after a reconnect or a backoff.
    Resuming,
    /// The server waits before it contacts the replica again.
    Resting,
    /// Its node has no replica of the partition on its current disk.
    Foreign,
    /// Its journal has lost entries, so it does not vote.
    Suspect,
}

impl ReplicaStage {
    /// The stage's name in status output.
    pub fn word(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Opening => "opening",
            Self::Answered => "answered",
            Self::Adopting => "adopting",
            Self::Repairing => "repairing",
            Self::Copying => "copying",
            Self::Joining => "joining",
            Self::Joined => "joined",
            Self::Resuming => "resuming",
            Self::Resting => "resting",
            Self::Foreign => "foreign",
            Self::Suspect => "suspect",
        }
    }
}

/// Why a replica has no room for records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortage {
    /// Its disk is full.
    DiskFull,
    /// It has reached its log's quota.
    AtQuota,
}

impl ReplicaStatus {
    /// Whether the replica has joined the server's session.
    pub fn has_joined(&self) -> bool {
        self.stage == ReplicaStage::Joined
    }
}

/// The replica's stage and shortage, such as `joined, disk full`.
impl fmt::Display for ReplicaStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shortage = match self.shortage {
            None => "",
            Some(Shortage::DiskFull) => ", disk full",
            Some(Shortage::AtQuota) => ", at its quota",
        };
        write!(f, "{}{shortage}", self.stage.word())
    }
}

impl PartitionStatus {
    /// Describes one of the replicas for status output, with the conditions of the partition: `joined, sealed`.
    pub fn describe(&self, replica: &ReplicaStatus) -> String {
        let conditions = [
            (self.is_sealed, ", sealed"),
            (self.is_being_deleted, ", being deleted"),
            (self.is_recovery_blocked, ", recovery blocked"),
        ];
        let conditions = conditions.into_iter().filter(|(applies, _)| *applies);
        conditions.fold(replica.to_string(), |text, (_, condition)| text + condition)
    }

    /// The listed name and the mark of the archive that is claimed under `name`, if it is registered here. A system
    /// consumer is listed without its prefix, unless an application has taken that name.
    #[doc(hidden)]
    pub fn archive_progress(&self, name: &str) -> Option<&(String, Mark)> {
        let find = |name: &str| self.consumers.iter().find(|(listed, _)| listed == name);
        find(name).or_else(|| find(name.strip_prefix(SYSTEM_PREFIX)?))
    }

    /// Whether the server is configured with an archive that the cluster has not claimed, for example because the
    /// store has never been reachable. `holds` must be at least as recent as this status.
    #[doc(hidden)]
    pub fn awaits_claim(&self, holds: &RetentionHolds) -> bool {
        !holds.archives(self.partition.log()).contains_key(holds.archive_hold())
            && !holds.is_exempt(self.partition.log())
            && self.consumers.iter().any(|(name, _)| name == ARCHIVE_HOLD)
    }
}

/// A registered consumer, as the partition's server sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerStatus {
    /// The partition.
    pub partition: PartitionId,
    /// The consumer's name.
    pub name: String,
    /// The mark up to which the consumer has applied the log.
    pub applied: Mark,
    /// The log that the consumer's mark refers to, if that is not the partition's log. If the partition's log was
    /// recovered from it, the mark counts for their common prefix. Otherwise the consumer has applied nothing.
    pub other_log: Option<CreationId>,
    /// How far it is behind.
    pub lag: ConsumerLag,
}

/// How far a consumer is behind a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerLag {
    /// How many committed transactions it has not applied.
    pub transactions: u64,
    /// The age of the oldest retained transaction that the consumer has not applied, or zero if there is none. `None`
    /// if unknown, as for transactions without timestamps.
    pub age: Option<Duration>,
}

/// A node's recent activity and console address, for the browser console.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeTrend {
    /// The activity of the node's partitions in the last hour, oldest first. Empty for a client that is bound to one
    /// log.
    pub steps: Vec<TrendStep>,
    /// The host and port of the node's console, if it has one.
    pub console: Option<String>,
}

/// The current and earlier identities of the partitions' logs, as one node knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Lineages {
    /// The archive that the cluster is being copied from. Meanwhile it takes no appends.
    pub source: Option<ArchiveId>,
    /// The partitions that were asked for, ascending.
    pub partitions: Vec<(PartitionId, Lineage)>,
    /// Whether retention will make request names fail, if a single partition was asked for.
    pub are_names_at_risk: bool,
}
