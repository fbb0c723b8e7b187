//! The errors with which a cluster refuses an admin request.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::id::{ArchiveId, CreationId, LogId, Mark, NodeId, PartitionId, SetVersion};
use crate::text::lists::number;

fn too_many_logs(most: u32) -> String {
    match LogId(most) {
        LogId::LAST => format!(
            "the cluster has used all {most} log ids, and the ids of deleted logs are not \
             reused: trim and rename an existing log, or create another cluster"
        ),
        _ => format!(
            "the cluster has reached its limit of {most} logs: delete one that is not needed"
        ),
    }
}

/// Why an admin request was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum OperatorRefusal {
    /// There is no such partition.
    #[error("the cluster has no partition {partition}", partition = number(*partition))]
    UnknownPartition {
        /// The requested partition.
        partition: PartitionId,
    },
    /// There is no such node.
    #[error("the cluster has no {node}")]
    UnknownNode {
        /// The requested node.
        node: NodeId,
    },
    /// The node does not have the storage role.
    #[error("{node} has no disk for replicas; choose a node with the storage role")]
    NoDisk {
        /// The node.
        node: NodeId,
    },
    /// A node chosen for a new replica, or as a survivor, is down.
    #[error("{node} is not running")]
    NotLive {
        /// The node.
        node: NodeId,
    },
    /// A node was named twice.
    #[error("{node} is named twice; a node stores at most one replica of a partition")]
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
        /// The requested number of replicas.
        count: u32,
        /// The maximum.
        most: u32,
    },
    /// The request would change nothing.
    #[error("the partition's replicas are on these nodes already")]
    Unchanged,
    /// A node named as a survivor has no replica on its current disk.
    #[error("{node} has no replica of the partition on its current disk")]
    NoReplica {
        /// The node.
        node: NodeId,
    },
    /// The replica set has changed since the operator looked.
    #[error("the replica set has changed to {newest} in the meantime; check it and try again")]
    Outdated {
        /// The newest known version of the replica set.
        newest: SetVersion,
    },
    /// This node does not serve the partition.
    #[error("this node does not serve the partition")]
    NotOwner,
    /// The mark to trim up to is not committed.
    #[error("the log ends at {committed}: nothing after that can be trimmed")]
    BeyondLog {
        /// The high-water mark.
        committed: Mark,
    },
    /// The name is empty or too long.
    #[error("a consumer's name must have 1 to {most} bytes")]
    ConsumerName {
        /// The maximum length in bytes.
        most: u32,
    },
    /// The limit of registered consumers is reached.
    #[error("{most} consumers are registered already; remove one that is no longer used")]
    TooManyConsumers {
        /// The maximum.
        most: u32,
    },
    /// There is no such consumer.
    #[error("no consumer {name:?} is registered")]
    UnknownConsumer {
        /// The requested name.
        name: String,
    },
    /// The coordinator did not confirm the write in time. The request may still have taken effect.
    #[error(
        "the coordinator did not answer in time; check whether the request took effect, or try again"
    )]
    NoCoordinator,
    /// The request was refused for a reason that has no variant of its own.
    #[error("the request was refused: {reason}")]
    Refused {
        /// A human-readable reason.
        reason: String,
    },
    /// Too many admin requests are waiting for the coordinator.
    #[error("too many requests wait for the coordinator; try again later")]
    Busy,
    /// There is no cluster yet.
    #[error(
        "the node knows no cluster: if it reaches no coordinator, start a majority of the voters; otherwise create \
         a cluster, or restore its lost metadata"
    )]
    NoCluster,
    /// There is a cluster already.
    #[error("a cluster with {partitions} partitions already exists")]
    ClusterExists {
        /// How many partitions it has.
        partitions: u32,
    },
    /// The partition count is out of range.
    #[error("a cluster can have 1 to {most} partitions, not {count}")]
    PartitionCount {
        /// The requested number of partitions.
        count: u32,
        /// The maximum.
        most: u32,
    },
    /// The partition count can only increase.
    #[error(
        "there are {now} partitions already, and none can be removed: ask for more than {now}, not {count}"
    )]
    NotMorePartitions {
        /// The requested number of partitions.
        count: u32,
        /// The current number of partitions.
        now: u32,
    },
    /// Too few storage nodes are running for the replication factor.
    #[error(
        "{needed} replicas need {needed} storage nodes, and {registered} are running: start more"
    )]
    TooFewStorages {
        /// The number of running storage nodes.
        registered: u32,
        /// The required number.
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
    /// The request omits or repeats a partition, or contains an invalid replica set.
    #[error(
        "partition {partition} is missing, is named twice, or has no valid replica set",
        partition = number(*partition)
    )]
    Incomplete {
        /// The first such partition.
        partition: PartitionId,
    },
    /// The node can't be forgotten because it is running.
    #[error("{node} is running; stop it first")]
    StillLive {
        /// The node.
        node: NodeId,
    },
    /// The node can't be forgotten because it is in a current or target replica set.
    #[error(
        "{node} is assigned a replica of partition {partition}; move that replica first",
        partition = number(*partition)
    )]
    StillNamed {
        /// The node.
        node: NodeId,
        /// The first such partition.
        partition: PartitionId,
    },
    /// A region's name is empty or too long.
    #[error("a region's name must have 1 to {most} bytes")]
    RegionName {
        /// The maximum length in bytes.
        most: u32,
    },
    /// Copied records were refused for lack of disk space or quota.
    #[error("too few of the partition's disks have room")]
    NoRoom,
    /// A consumer can't have applied what is not committed.
    #[error("the log ends at {committed}: no consumer can have applied more")]
    ConsumerBeyondLog {
        /// The high-water mark.
        committed: Mark,
    },
    /// The consumer's mark refers to a log with a different identity.
    #[error("the mark refers to log {client}, but this is log {log}")]
    OtherLog {
        /// The identity of the log that the mark refers to.
        client: CreationId,
        /// The identity of the partition's log.
        log: CreationId,
    },
    /// The request would move the consumer back, and `back_from` does not match its current mark.
    #[error(
        "the consumer is at {applied}{} already, and was not set back",
        of_log(.log)
    )]
    ConsumerAt {
        /// The consumer's current mark.
        applied: Mark,
        /// The log that `applied` refers to, if that is not the partition's log.
        log: Option<CreationId>,
    },
    /// The log name is invalid.
    #[error(
        "a log's name must have 1 to {most} letters, digits, dots, hyphens and underscores, \
         and must not be \"default\", \".\" or \"..\""
    )]
    LogName {
        /// The maximum length in bytes.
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
        "{name} was another log's name until recently, and some nodes may still use it: try \
         again in a few seconds"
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
    /// The limit of existing logs, or of log ids over the cluster's lifetime, is reached.
    #[error("{}", too_many_logs(*most))]
    TooManyLogs {
        /// The maximum.
        most: u32,
    },
    /// The offsets of a Kafka consumer group were written after another coordinator had taken the group over.
    #[error("another node coordinates this consumer group")]
    GroupFenced,
    /// The retention hold with this name belongs to a different archive.
    #[error(
        "the log's retention hold {consumer:?} belongs to archive {known}, but this is a \
         different archive: mount the right one, or use another consumer name"
    )]
    OtherArchive {
        /// The consumer name of the hold.
        consumer: String,
        /// The archive that the hold belongs to.
        known: ArchiveId,
    },
    /// The cluster is not being copied from an archive, as far as the node knows.
    #[error("the cluster is not a copy of an archive, or has taken over already")]
    NoCopy,
    /// The copied records do not start at the end of the log.
    #[error("the log ends at {end}, and the copied records do not continue from there")]
    CopyElsewhere {
        /// The end of the log.
        end: Mark,
    },
    /// The log's last record differs from the original.
    #[error(
        "transaction {end} of this cluster differs from the archive: a client has appended \
         here, or the original was recovered by force. Start again with empty nodes"
    )]
    CopyDiffers {
        /// That record.
        end: Mark,
    },
}

fn of_log(log: &Option<CreationId>) -> String {
    log.map_or_else(String::new, |log| format!(" of log {log}"))
}
