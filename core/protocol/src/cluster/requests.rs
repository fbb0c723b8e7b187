//! Admin requests: the changes that operators, consumers and restores can ask of a cluster.

mod display;

use serde::{Deserialize, Serialize};

use crate::cluster::{
    CopyStep, ENTITY_HOLD, HoldsChange, Log, LogChange, MetadataCopy, PartitionMeta, Scope,
};
use crate::id::{ArchiveId, CreationId, Generation, LogId, Mark, NodeId, PartitionId, SetVersion};
use crate::version::Version;

/// An admin request. Any node can handle it, except that trims, [`Self::SetConsumer`] and
/// [`CopyStep::Records`] must go to the partition's server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperatorRequest {
    /// Moves a partition's replicas to exactly these nodes, on their current disks. The reply confirms only that the
    /// target is stored. The partition's server then moves one replica at a time.
    SetReplicas {
        /// The partition.
        partition: PartitionId,
        /// The nodes.
        nodes: Vec<NodeId>,
    },
    /// Unsafe recovery, for when a majority is permanently lost: continues with only these replicas, although they may
    /// lack committed transactions.
    Recover {
        /// The partition.
        partition: PartitionId,
        /// The nodes whose replicas are left.
        survivors: Vec<NodeId>,
        /// The newest replica set version that the operator has seen. No recovery is forced if a newer one exists.
        version: SetVersion,
    },
    /// Removes a partition's oldest transactions. The server refuses if a registered consumer still needs one of them, and
    /// could not read it from an archive.
    Trim {
        /// The partition.
        partition: PartitionId,
        /// Transactions up to and including this mark are removed.
        start: Mark,
    },
    /// Advances a consumer's mark, and registers the consumer if it is new. Trimming by age or size does not remove
    /// transactions after that mark.
    AdvanceConsumer {
        /// The partition.
        partition: PartitionId,
        /// The consumer's name.
        consumer: String,
        /// The mark up to which the consumer has applied the log.
        mark: Mark,
    },
    /// Unregisters a consumer, so that it no longer blocks trimming.
    RemoveConsumer {
        /// The partition.
        partition: PartitionId,
        /// The consumer's name.
        consumer: String,
    },
    /// Increases the partition count. Existing data does not move, so an application that hashes keys by the partition
    /// count will map them to different partitions.
    AddPartitions {
        /// The new total, which must exceed the current count.
        partitions: u32,
    },
    /// Starts or stops draining a server. A drained node serves no partitions while another live node can.
    DrainServer {
        /// The node.
        node: NodeId,
        /// Whether to drain the node.
        drained: bool,
    },
    /// Starts or stops draining a storage node. A drained node gets no new replicas; its existing replicas stay until
    /// they are moved.
    DrainStorage {
        /// The node.
        node: NodeId,
        /// Whether to drain the node.
        drained: bool,
    },
    /// Sets or clears a node as the preferred server of partitions, in addition to those in its own configuration.
    Prefer {
        /// The node.
        node: NodeId,
        /// The partitions.
        partitions: Vec<PartitionId>,
        /// `true` sets the preference, `false` clears it.
        preferred: bool,
    },
    /// Serves a partition in a region while a live server is available there. A preferred node takes precedence,
    /// whatever its region.
    PreferRegion {
        /// The partition.
        partition: PartitionId,
        /// The region; `None`: any.
        region: Option<String>,
    },
    /// Creates the cluster, if no node is configured to bootstrap it. The disks must be empty.
    CreateCluster {
        /// How many partitions.
        partitions: u32,
        /// The replication factor.
        replicas: u32,
    },
    /// Removes a stopped node from the cluster metadata. If it returns, it registers as a new node.
    ForgetNode {
        /// The node.
        node: NodeId,
    },
    /// Rebuilds lost cluster metadata from the replicas found on the nodes' disks.
    RestoreCluster {
        /// The replication factor of new partitions.
        replicas: u32,
        /// All partitions.
        partitions: Vec<KnownPartition>,
    },
    /// Replaces the partition loads by which servers are balanced. Omitted partitions count as idle. With an empty
    /// list, servers are balanced by partition count alone.
    SetLoads {
        /// Each partition's load, in any unit.
        loads: Vec<(PartitionId, u32)>,
    },
    /// Deletes the cluster, its partitions and the admin settings of its nodes from the metadata. The data stays on the
    /// disks, which must be emptied before they can form a new cluster.
    DeleteCluster,
    /// Like [`Self::AdvanceConsumer`], but checks that the mark is committed and refers to this log. It can also move
    /// the consumer back.
    SetConsumer {
        /// The partition.
        partition: PartitionId,
        /// The consumer's name.
        consumer: String,
        /// The mark up to which the consumer has applied the log.
        mark: Mark,
        /// The identity of the log that `mark` refers to, if known.
        log: Option<CreationId>,
        /// To move the consumer back, its current mark. With `None`, the consumer can only advance.
        back_from: Option<Mark>,
    },
    /// Recovers the cluster metadata by force after a majority of the voters is permanently lost. Send it to one of the
    /// survivors.
    RecoverCluster {
        /// The surviving voters.
        survivors: Vec<NodeId>,
    },
    /// Creates a named log.
    CreateLog {
        /// The log.
        log: Log,
    },
    /// Changes a log's name, partition count or settings.
    AlterLog {
        /// Its name.
        name: String,
        /// The change.
        change: LogChange,
    },
    /// Permanently deletes a log and all its transactions.
    DeleteLog {
        /// Its name.
        name: String,
        /// The log's id, which protects a newer log of the same name.
        id: LogId,
    },
    /// Adds missing logs and partitions from the nodes' disks to metadata that was restored or recovered by force.
    Recall {
        /// The nodes' on-disk copy of the metadata.
        recollection: MetadataCopy,
        /// Partitions that the metadata lacks, or has with an outdated replica set.
        partitions: Vec<KnownPartition>,
    },
    /// Changes the retention holds.
    ChangeTerms {
        /// The change.
        change: HoldsChange,
    },
    /// Performs one step of restoring an archive into the cluster.
    Copy {
        /// The step.
        step: CopyStep,
    },
    /// Refuses all appends from now on, or admits them again. Reads and archiving continue.
    Seal {
        /// Whether appends are refused.
        sealed: bool,
    },
    /// Finishes a rolling upgrade: all nodes refuse older protocol versions from then on. A node that already does
    /// answers [`Unchanged`](crate::cluster::OperatorRefusal::Unchanged). A node refuses the request if it does not
    /// speak that version, or is connected to a peer that does not.
    Upgrade {
        /// The node, which answers this itself.
        node: NodeId,
        /// The oldest protocol version to accept.
        to: Version,
        /// If `false`, the node only checks whether it would agree.
        finish: bool,
    },
    /// Writes the offsets of a Kafka consumer group. The Kafka listener sends it on behalf of a reader of the topic.
    #[doc(hidden)]
    ChangeGroup {
        /// The write.
        change: crate::cluster::kafka::GroupChange,
    },
    /// As [`Self::Trim`], with options.
    TrimWith {
        /// The partition.
        partition: PartitionId,
        /// Transactions up to and including this mark are removed.
        start: Mark,
        /// The options.
        options: TrimOptions,
    },
}

/// The options of [`OperatorRequest::TrimWith`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TrimOptions {
    /// Whether to remove transactions that registered consumers still need.
    pub force: bool,
    /// An archive to which the caller has written the transactions, so that the trim need not wait for it.
    pub archived_in: Option<ArchiveId>,
    /// Whether the server only answers as it would, and removes nothing.
    pub dry_run: bool,
}

/// A partition's metadata as reconstructed from its replicas, after the cluster metadata was lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownPartition {
    /// The partition.
    pub partition: PartitionId,
    /// The newest generation that any node remembers, or the highest promised epoch if that is greater. New generations
    /// and epochs start far above it.
    pub generation: Generation,
    /// The partition's creation id and newest replica set.
    pub meta: PartitionMeta,
}

impl OperatorRequest {
    /// A trim that also removes transactions which registered consumers still need.
    pub fn trim_by_force(partition: PartitionId, start: Mark) -> Self {
        Self::TrimWith {
            partition,
            start,
            options: TrimOptions { force: true, ..TrimOptions::default() },
        }
    }

    /// Returns the new start of the log and the options, if this is a trim.
    #[doc(hidden)]
    pub fn as_trim(&self) -> Option<(Mark, TrimOptions)> {
        match *self {
            Self::Trim { start, .. } => Some((start, TrimOptions::default())),
            Self::TrimWith { start, options, .. } => Some((start, options)),
            _ => None,
        }
    }

    /// Whether the request does nothing but register [`ENTITY_HOLD`].
    #[doc(hidden)]
    pub fn registers_entity_hold(&self) -> bool {
        matches!(self, Self::SetConsumer { consumer, mark: Mark::NONE, back_from: None, .. }
            if consumer == ENTITY_HOLD)
    }

    /// Returns the affected partition, if this applies to a single partition.
    pub fn partition(&self) -> Option<PartitionId> {
        match self {
            Self::SetReplicas { partition, .. }
            | Self::Recover { partition, .. }
            | Self::Trim { partition, .. }
            | Self::TrimWith { partition, .. }
            | Self::AdvanceConsumer { partition, .. }
            | Self::RemoveConsumer { partition, .. }
            | Self::SetConsumer { partition, .. }
            | Self::PreferRegion { partition, .. } => Some(*partition),
            Self::Copy { step } => step.partition(),
            Self::AddPartitions { .. }
            | Self::DrainServer { .. }
            | Self::DrainStorage { .. }
            | Self::Prefer { .. }
            | Self::CreateCluster { .. }
            | Self::ForgetNode { .. }
            | Self::RestoreCluster { .. }
            | Self::SetLoads { .. }
            | Self::DeleteCluster
            | Self::RecoverCluster { .. }
            | Self::Seal { .. }
            | Self::Upgrade { .. }
            | Self::ChangeGroup { .. }
            | Self::CreateLog { .. }
            | Self::AlterLog { .. }
            | Self::DeleteLog { .. }
            | Self::Recall { .. }
            | Self::ChangeTerms { .. } => None,
        }
    }

    /// Returns the logs that the request refers to by log id or partition id.
    pub fn logs(&self) -> Vec<LogId> {
        match self {
            Self::Prefer { partitions, .. } => partitions.iter().map(|one| one.log()).collect(),
            Self::ChangeTerms {
                change:
                    HoldsChange::Archive { log, .. }
                    | HoldsChange::RemoveArchive { log, .. }
                    | HoldsChange::Confirm { log }
                    | HoldsChange::Exempt { log, .. }
                    | HoldsChange::Forget { log }
                    | HoldsChange::BeginDeletion { log, .. }
                    | HoldsChange::CancelDeletion { log, .. },
            } => vec![*log],
            _ => self.partition().into_iter().map(PartitionId::log).collect(),
        }
    }

    /// The consumer that it changes, if it changes one.
    #[doc(hidden)]
    pub fn consumer(&self) -> Option<&str> {
        match self {
            Self::AdvanceConsumer { consumer, .. }
            | Self::RemoveConsumer { consumer, .. }
            | Self::SetConsumer { consumer, .. }
            | Self::ChangeTerms {
                change:
                    HoldsChange::Archive { consumer, .. }
                    | HoldsChange::ArchiveNewLogs { consumer, .. }
                    | HoldsChange::RemoveArchive { consumer, .. },
            } => Some(consumer),
            _ => None,
        }
    }

    /// Returns the partition count that the request sets for the cluster, if any.
    pub fn partitions(&self) -> Option<u32> {
        match self {
            Self::AddPartitions { partitions } | Self::CreateCluster { partitions, .. } => {
                Some(*partitions)
            }
            Self::RestoreCluster { partitions, .. } => u32::try_from(partitions.len()).ok(),
            _ => None,
        }
    }

    /// Returns the partition whose server must handle the request, if any.
    pub fn served(&self) -> Option<PartitionId> {
        match self {
            Self::Trim { partition, .. }
            | Self::TrimWith { partition, .. }
            | Self::SetConsumer { partition, .. }
            | Self::Copy { step: CopyStep::Records { partition, .. } } => Some(*partition),
            _ => None,
        }
    }

    /// Translates the partition numbers of a client with this scope into cluster-wide ids.
    #[must_use]
    pub fn within(mut self, scope: Scope) -> Self {
        match &mut self {
            Self::SetReplicas { partition, .. }
            | Self::Recover { partition, .. }
            | Self::Trim { partition, .. }
            | Self::TrimWith { partition, .. }
            | Self::AdvanceConsumer { partition, .. }
            | Self::RemoveConsumer { partition, .. }
            | Self::SetConsumer { partition, .. }
            | Self::PreferRegion { partition, .. } => *partition = scope.id(*partition),
            Self::Prefer { partitions, .. } => {
                partitions.iter_mut().for_each(|partition| *partition = scope.id(*partition));
            }
            Self::Copy { step } => {
                step.partitions_mut().into_iter().for_each(|one| *one = scope.id(*one));
            }
            Self::SetLoads { loads } => {
                loads.iter_mut().for_each(|(partition, _)| *partition = scope.id(*partition));
            }
            Self::ChangeTerms {
                change: HoldsChange::Archive { log, .. } | HoldsChange::BeginDeletion { log, .. },
            } => {
                *log = scope.log().unwrap_or(*log);
            }
            Self::AddPartitions { .. }
            | Self::DrainServer { .. }
            | Self::DrainStorage { .. }
            | Self::CreateCluster { .. }
            | Self::ForgetNode { .. }
            | Self::RestoreCluster { .. }
            | Self::DeleteCluster
            | Self::RecoverCluster { .. }
            | Self::Seal { .. }
            | Self::Upgrade { .. }
            | Self::ChangeGroup { .. }
            | Self::CreateLog { .. }
            | Self::AlterLog { .. }
            | Self::DeleteLog { .. }
            | Self::Recall { .. }
            | Self::ChangeTerms { .. } => {}
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::ArchiveHold;
    use crate::id::ArchiveId;

    #[test]
    fn a_client_of_one_log_has_no_other_one_archived() {
        let archived = |log| {
            let hold = ArchiveHold { archive: ArchiveId(7), all_partitions: true };
            let change = HoldsChange::Archive { log, consumer: "archive".to_owned(), hold };
            OperatorRequest::ChangeTerms { change }
        };
        let own = LogId(2);
        let other = LogId(3);
        assert_eq!(archived(other).within(Scope::Log(own)), archived(own));
        assert_eq!(archived(other).within(Scope::default()), archived(LogId::DEFAULT));
        assert_eq!(archived(other).within(Scope::All), archived(other));
        assert_eq!(archived(other).within(Scope::Nothing), archived(LogId::LAST));
    }
}
