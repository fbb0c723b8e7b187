//! The reasons for which a cluster refuses an operator's request.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::id::{ArchiveId, CreationId, LogId, Mark, NodeId, PartitionId, SetVersion};
use crate::text::lists::number;
use crate::version::Version;

fn too_many_logs(most: u32) -> String {
    match LogId(most) {
        LogId::LAST => format!(
            "the cluster has used all {most} numbers of logs, and deleted logs keep theirs: \
             trim and rename a log that it has, or make another cluster"
        ),
        _ => format!(
            "the cluster has {most} logs, as many as it can have: delete one that is not needed"
        ),
    }
}

/// Why an operator's wish is not granted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum OperatorRefusal {
    /// There is no such partition.
    #[error("the cluster has no partition {partition}", partition = number(*partition))]
    UnknownPartition {
        /// What was named.
        partition: PartitionId,
    },
    /// There is no such node.
    #[error("the cluster has no {node}")]
    UnknownNode {
        /// What was named.
        node: NodeId,
    },
    /// The node keeps no logs.
    #[error("{node} has no disk for replicas; only nodes with the storage role have")]
    NoDisk {
        /// The node.
        node: NodeId,
    },
    /// A new replica, or one to recover with, would be on a node that is down.
    #[error("{node} is not running")]
    NotLive {
        /// The node.
        node: NodeId,
    },
    /// A node was named twice.
    #[error("{node} is named twice; a node keeps one replica of a partition")]
    Repeated {
        /// The node.
        node: NodeId,
    },
    /// No node was named.
    #[error("a partition needs at least one replica")]
    NoReplicas,
    /// More nodes were named than a partition may have replicas.
    #[error("a partition can have 1 to {most} replicas, not {count}")]
    TooManyReplicas {
        /// How many were named.
        count: u32,
        /// How many there may be.
        most: u32,
    },
    /// It is so already.
    #[error("the partition's replicas are on these nodes already")]
    Unchanged,
    /// A survivor has no replica to survive with.
    #[error("{node} keeps no replica of the partition, or not with the disk that it has now")]
    NoReplica {
        /// The node.
        node: NodeId,
    },
    /// The replica set has changed since the operator looked.
    #[error("the replica set has changed since, to {newest}; look again")]
    Outdated {
        /// The newest one known.
        newest: SetVersion,
    },
    /// Another node serves the partition, or nobody does now.
    #[error("this node does not serve the partition")]
    NotOwner,
    /// What is to be trimmed is not committed.
    #[error("the log ends at {committed}: nothing after that can be trimmed")]
    BeyondLog {
        /// The high-water mark.
        committed: Mark,
    },
    /// The name is empty or too long.
    #[error("a consumer's name has 1 to {most} bytes")]
    ConsumerName {
        /// The longest there may be, in bytes.
        most: u32,
    },
    /// As many consumers are registered as may be.
    #[error("{most} consumers are registered already; remove one that is gone")]
    TooManyConsumers {
        /// How many there may be.
        most: u32,
    },
    /// There is no such consumer.
    #[error("no consumer {name:?} is registered")]
    UnknownConsumer {
        /// What was named.
        name: String,
    },
    /// The coordinator did not record it in time; perhaps it did, and the answer got lost.
    #[error("the coordinator did not answer in time; look whether it was recorded, or try again")]
    NoCoordinator,
    /// Whoever had to record it, or to carry it out, did not.
    #[error("the request was refused: {reason}")]
    Refused {
        /// Why, for people.
        reason: String,
    },
    /// Too many wishes wait to be recorded.
    #[error("too many requests wait for the coordinator; try again later")]
    Busy,
    /// There is no cluster yet.
    #[error("the coordinator knows no cluster: create one, or restore the one it has lost")]
    NoCluster,
    /// There is a cluster already.
    #[error("the coordinator knows a cluster already, of {partitions} partitions")]
    ClusterExists {
        /// How many partitions it has.
        partitions: u32,
    },
    /// A cluster can't have so many partitions.
    #[error("a cluster can have 1 to {most} partitions, not {count}")]
    PartitionCount {
        /// How many were asked for.
        count: u32,
        /// How many there may be.
        most: u32,
    },
    /// Partitions are added, never taken away.
    #[error(
        "there are {now} partitions already, and none can be removed: ask for more than {now}, not {count}"
    )]
    NotMorePartitions {
        /// How many were asked for.
        count: u32,
        /// How many there are.
        now: u32,
    },
    /// There are too few disks for a cluster.
    #[error(
        "{needed} replicas need {needed} storage nodes, and {registered} are running: start more"
    )]
    TooFewStorages {
        /// How many run.
        registered: u32,
        /// How many are needed.
        needed: u32,
    },
    /// A disk that would be part of a new cluster belongs to another one.
    #[error(
        "the disk of {node} belongs to a cluster that the coordinator does not know: restore that \
         cluster, or start the node with an empty data directory"
    )]
    DiskInUse {
        /// The node.
        node: NodeId,
    },
    /// No node can serve.
    #[error("no node with the server role is running")]
    NoServer,
    /// The partitions told are not all there are, each once, with sound replica sets.
    #[error(
        "partition {partition} is missing, is named twice, or has no valid replica set",
        partition = number(*partition)
    )]
    Incomplete {
        /// The first such partition.
        partition: PartitionId,
    },
    /// A node that is to be forgotten runs.
    #[error("{node} is running; stop it first")]
    StillLive {
        /// The node.
        node: NodeId,
    },
    /// A node that is to be forgotten has, or is to have, a replica.
    #[error(
        "{node} is named for a replica of partition {partition}; move that away first",
        partition = number(*partition)
    )]
    StillNamed {
        /// The node.
        node: NodeId,
        /// The first such partition.
        partition: PartitionId,
    },
    /// A region's name is empty or too long.
    #[error("a region's name has 1 to {most} bytes")]
    RegionName {
        /// The longest there may be, in bytes.
        most: u32,
    },
    /// There would be more partitions than somebody who is connected can be told of.
    #[error(
        "{count} partitions take version {needed} of the protocol, and a node or client that is \
         connected speaks {spoken}: upgrade it first"
    )]
    TooOld {
        /// How many partitions there would be.
        count: u32,
        /// What that takes.
        needed: Version,
        /// What is spoken.
        spoken: Version,
    },
    /// A consumer can't have applied what is not committed.
    #[error("the log ends at {committed}: no consumer can have applied more")]
    ConsumerBeyondLog {
        /// The high-water mark.
        committed: Mark,
    },
    /// A consumer's mark is of another log than the partition's.
    #[error("the mark is of log {client}, and this is log {log}")]
    OtherLog {
        /// The log that the mark is of.
        client: CreationId,
        /// The partition's.
        log: CreationId,
    },
    /// A consumer is elsewhere, and was not to be set back from there.
    #[error(
        "the consumer is at {applied}{} already, and was not set back",
        of_log(.log)
    )]
    ConsumerAt {
        /// What it has applied.
        applied: Mark,
        /// The log that this is a mark of, if it is another one than the partition's.
        log: Option<CreationId>,
    },
    /// No log can be called that.
    #[error(
        "a log's name has 1 to {most} letters, digits, dots, hyphens and underscores, and is not \"default\", \".\" or \"..\": no path can name those two"
    )]
    LogName {
        /// The longest there may be, in bytes.
        most: u32,
    },
    /// There is a log of this name.
    #[error("there is a log {name} already")]
    LogExists {
        /// The name.
        name: String,
    },
    /// Some node may still serve another log under this name.
    #[error(
        "{name} was another log's name until now, and some node may not know yet: ask again in a few seconds"
    )]
    FormerLogName {
        /// The name.
        name: String,
    },
    /// There is no log of this name.
    #[error("the cluster has no log {name}")]
    UnknownLog {
        /// The name.
        name: String,
    },
    /// There are as many logs as may be at a time, or in a cluster's life.
    #[error("{}", too_many_logs(*most))]
    TooManyLogs {
        /// How many there may be.
        most: u32,
    },
    /// Some node would take the partitions of named logs for those of the log `default`.
    #[error(
        "named logs take version {needed} of the protocol, and some node speaks {spoken}: upgrade it first"
    )]
    NodeTooOld {
        /// What they take.
        needed: Version,
        /// What is spoken.
        spoken: Version,
    },
    /// The log is kept for another archive under this name.
    #[error(
        "the log is kept for archive {known} under the name {consumer:?}, and this is another one: mount the \
         right one, or give this one a name of its own"
    )]
    OtherArchive {
        /// The name that the archives are registered by as consumers.
        consumer: String,
        /// The one that is known.
        known: ArchiveId,
    },
    /// The cluster is not being copied from an archive, as far as the node knows.
    #[error("the cluster is no copy of an archive, or has taken over already")]
    NoCopy,
    /// Copied records don't follow the log's last one.
    #[error("the log ends at {end}, and the copied records don't follow there")]
    CopyElsewhere {
        /// Where it ends.
        end: Mark,
    },
    /// The log's last record is not the original's.
    #[error(
        "transaction {end} of this cluster is not the archive's: somebody has appended here, or the \
         original was recovered by force. Begin again with empty nodes"
    )]
    CopyDiffers {
        /// That record.
        end: Mark,
    },
}

fn of_log(log: &Option<CreationId>) -> String {
    log.map_or_else(String::new, |log| format!(" of log {log}"))
}
