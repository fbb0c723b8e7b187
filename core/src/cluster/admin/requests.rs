//! The requests of operators, and of a log's consumers, to a cluster.

mod display;

use serde::{Deserialize, Serialize};

use crate::cluster::{CopyStep, HoldsChange, Log, LogChange, MetadataCopy, PartitionMeta, Scope};
use crate::id::{CreationId, Generation, LogId, Mark, NodeId, PartitionId, SetVersion};
use crate::version::Version;

/// Something an operator wants. Any node answers but for [`Self::Trim`], [`Self::SetConsumer`] and
/// [`CopyStep::Records`], which the partition's server does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperatorRequest {
    /// Keep a partition's replicas on exactly these nodes, on the disks that they have now. The
    /// answer says that the wish is recorded; the partition's server then fulfils it, one replica
    /// at a time.
    SetReplicas {
        /// The partition.
        partition: PartitionId,
        /// The nodes.
        nodes: Vec<NodeId>,
    },
    /// Go on with these replicas alone, although they may lack committed transactions. For when a
    /// majority is lost for good.
    Recover {
        /// The partition.
        partition: PartitionId,
        /// The nodes whose replicas are left.
        survivors: Vec<NodeId>,
        /// The newest replica set that the operator has seen: nothing is forced once there is a
        /// newer one.
        version: SetVersion,
    },
    /// Forget a partition's oldest transactions.
    Trim {
        /// The partition.
        partition: PartitionId,
        /// Everything up to here.
        start: Mark,
    },
    /// A consumer has applied a partition's log up to here; a new one is registered. What a
    /// registered consumer has not applied is not trimmed by age or size.
    AdvanceConsumer {
        /// The partition.
        partition: PartitionId,
        /// The consumer's name.
        consumer: String,
        /// What it has applied.
        mark: Mark,
    },
    /// Wait for a consumer no more.
    RemoveConsumer {
        /// The partition.
        partition: PartitionId,
        /// The consumer's name.
        consumer: String,
    },
    /// Have so many partitions. Those that are there keep their logs; an application that spreads
    /// its keys over the number of partitions finds them elsewhere from then on.
    AddPartitions {
        /// How many there are to be in all; more than now.
        partitions: u32,
    },
    /// Have a node serve no partitions while another live one can, or as usual again.
    DrainServer {
        /// The node.
        node: NodeId,
        /// Whether it is to be drained.
        drained: bool,
    },
    /// Place no new replicas on a node, or as usual again. Those that are there stay until they
    /// are moved.
    DrainStorage {
        /// The node.
        node: NodeId,
        /// Whether it is to be drained.
        drained: bool,
    },
    /// Have partitions served by a node rather than by others, beside those that it prefers by
    /// itself; or no longer.
    Prefer {
        /// The node.
        node: NodeId,
        /// Which.
        partitions: Vec<PartitionId>,
        /// Whether it is to be preferred.
        preferred: bool,
    },
    /// Have a partition served in a region while a live node there can; a node that prefers the
    /// partition comes first, wherever it is.
    PreferRegion {
        /// The partition.
        partition: PartitionId,
        /// The region; `None`: any.
        region: Option<String>,
    },
    /// Make a cluster, where no node was told to make one. Its disks have to be empty.
    CreateCluster {
        /// How many partitions.
        partitions: u32,
        /// How many replicas each has.
        replicas: u32,
    },
    /// Forget a dead node for good, with all that is recorded of it. It is new when it comes back.
    ForgetNode {
        /// The node.
        node: NodeId,
    },
    /// Give a coordinator that lost everything its cluster back, from what disks know.
    RestoreCluster {
        /// How many replicas each partition has when it is created.
        replicas: u32,
        /// All partitions.
        partitions: Vec<KnownPartition>,
    },
    /// Say how busy partitions are, instead of what was said before: servers then serve about
    /// equally much. Partitions that are not named count as idle; with none at all only their number
    /// counts.
    SetLoads {
        /// Each partition's load, in any unit.
        loads: Vec<(PartitionId, u32)>,
    },
    /// Forget the cluster with all partitions and all that was wanted of nodes. What is on disks stays
    /// there, and no new cluster is made of them until they are emptied.
    DeleteCluster,
    /// As [`Self::AdvanceConsumer`], held against the log that the mark is to be of: nobody can have
    /// applied what is not committed, or what another log has.
    SetConsumer {
        /// The partition.
        partition: PartitionId,
        /// The consumer's name.
        consumer: String,
        /// What it has applied.
        mark: Mark,
        /// The log that `mark` is of; `None`: whoever asks does not know.
        log: Option<CreationId>,
        /// Where it is to be set back from; `None`: it only advances.
        back_from: Option<Mark>,
    },
    /// Go on with the cluster's record as these nodes have it, when a majority of those that keep it is
    /// lost for good. Asked of one of them.
    RecoverCluster {
        /// The nodes whose replicas of the record are left.
        survivors: Vec<NodeId>,
    },
    /// Make a log.
    CreateLog {
        /// The log.
        log: Log,
    },
    /// Change a log.
    AlterLog {
        /// Its name.
        name: String,
        /// What is to be changed.
        change: LogChange,
    },
    /// Delete a log with all its transactions, for good.
    DeleteLog {
        /// Its name.
        name: String,
        /// Its number: another one of that name is left alone.
        id: LogId,
    },
    /// Give the record back what it lacks and disks know, after it was restored or recovered by force.
    Recall {
        /// What disks remember of its logs.
        recollection: MetadataCopy,
        /// Partitions that it does not know, or not with their newest replicas.
        partitions: Vec<KnownPartition>,
    },
    /// Keep logs on other terms.
    ChangeTerms {
        /// What is to be changed.
        change: HoldsChange,
    },
    /// Copy an archive into the cluster.
    Copy {
        /// The next step of that.
        step: CopyStep,
    },
    /// Refuses all appends from now on, or admits them again. Reads and archiving go on.
    Seal {
        /// Whether appends are refused.
        sealed: bool,
    },
    /// Restarts a node that still speaks the protocol version of an older release. A node that speaks `to` already
    /// answers [`Unchanged`](crate::cluster::OperatorRefusal::Unchanged). Releases before 0.2.0 close the connection.
    Upgrade {
        /// The node, which answers this itself.
        node: NodeId,
        /// The version that it is to speak at least.
        to: Version,
        /// Without this, the node only says whether it would restart.
        restart: bool,
    },
}

/// A partition as disks know it, when the coordinator lost its record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownPartition {
    /// The partition.
    pub partition: PartitionId,
    /// The newest generation that anyone remembers, or the epoch of the highest session promised
    /// if that is more. Generations and epochs go on far above it.
    pub generation: Generation,
    /// Its creation and newest replica set.
    pub meta: PartitionMeta,
}

impl OperatorRequest {
    /// The one partition that it is about, if it is about one.
    pub fn partition(&self) -> Option<PartitionId> {
        match self {
            Self::SetReplicas { partition, .. }
            | Self::Recover { partition, .. }
            | Self::Trim { partition, .. }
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
            | Self::CreateLog { .. }
            | Self::AlterLog { .. }
            | Self::DeleteLog { .. }
            | Self::Recall { .. }
            | Self::ChangeTerms { .. } => None,
        }
    }

    /// The logs that it names by their numbers, or by those of their partitions.
    pub fn logs(&self) -> Vec<LogId> {
        match self {
            Self::Prefer { partitions, .. } => partitions.iter().map(|one| one.log()).collect(),
            Self::ChangeTerms {
                change:
                    HoldsChange::Archive { log, .. }
                    | HoldsChange::NoArchive { log, .. }
                    | HoldsChange::Confirm { log }
                    | HoldsChange::Exempt { log, .. }
                    | HoldsChange::Forget { log },
            } => vec![*log],
            _ => self.partition().into_iter().map(PartitionId::log).collect(),
        }
    }

    /// The consumer that it changes, if it changes one.
    pub(crate) fn consumer(&self) -> Option<&str> {
        match self {
            Self::AdvanceConsumer { consumer, .. }
            | Self::RemoveConsumer { consumer, .. }
            | Self::SetConsumer { consumer, .. }
            | Self::ChangeTerms {
                change:
                    HoldsChange::Archive { consumer, .. }
                    | HoldsChange::ArchiveNewLogs { consumer, .. }
                    | HoldsChange::NoArchive { consumer, .. },
            } => Some(consumer),
            _ => None,
        }
    }

    /// How many partitions the cluster would have, if that would be another number.
    pub fn partitions(&self) -> Option<u32> {
        match self {
            Self::AddPartitions { partitions } | Self::CreateCluster { partitions, .. } => {
                Some(*partitions)
            }
            Self::RestoreCluster { partitions, .. } => u32::try_from(partitions.len()).ok(),
            _ => None,
        }
    }

    /// The partition whose server alone can answer it, if that is so.
    pub fn served(&self) -> Option<PartitionId> {
        match self {
            Self::Trim { partition, .. }
            | Self::SetConsumer { partition, .. }
            | Self::Copy { step: CopyStep::Records { partition, .. } } => Some(*partition),
            _ => None,
        }
    }

    /// The request of a client that sees these partitions, with their ids.
    #[must_use]
    pub fn within(mut self, scope: Scope) -> Self {
        match &mut self {
            Self::SetReplicas { partition, .. }
            | Self::Recover { partition, .. }
            | Self::Trim { partition, .. }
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
            Self::ChangeTerms { change: HoldsChange::Archive { log, .. } } => {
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
            let terms = ArchiveHold { archive: ArchiveId(7), is_whole: true };
            let change = HoldsChange::Archive { log, consumer: "archive".to_owned(), terms };
            OperatorRequest::ChangeTerms { change }
        };
        let (own, other) = (LogId(2), LogId(3));
        assert_eq!(archived(other).within(Scope::Log(own)), archived(own));
        assert_eq!(archived(other).within(Scope::default()), archived(LogId::DEFAULT));
        assert_eq!(archived(other).within(Scope::All), archived(other));
        assert_eq!(archived(other).within(Scope::Nothing), archived(LogId::LAST));
    }
}
