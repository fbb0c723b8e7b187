//! A node's status in protocol 14. Each replica has one string with its stage, its shortage and the conditions of its
//! partition, such as `joined, disk full, sealed`.

use serde::{Deserialize, Serialize};

use crate::id::{Mark, NodeId, PartitionId, ReplicaSet, SessionId, SetVersion, StorageId};
use crate::wire::{
    ClusterView, NodeStatus, PartitionStatus, ReplicaStage, ReplicaStatus, Shortage, Version,
};

const STAGES: [ReplicaStage; 12] = [
    ReplicaStage::Unreachable,
    ReplicaStage::Opening,
    ReplicaStage::Answered,
    ReplicaStage::Adopting,
    ReplicaStage::Repairing,
    ReplicaStage::Copying,
    ReplicaStage::Joining,
    ReplicaStage::Joined,
    ReplicaStage::Resuming,
    ReplicaStage::Resting,
    ReplicaStage::Foreign,
    ReplicaStage::Suspect,
];

#[derive(Serialize, Deserialize)]
pub(super) struct OldNodeStatus {
    node: NodeId,
    cluster: ClusterView,
    partitions: Vec<OldPartitionStatus>,
    coordinator: bool,
}

#[derive(Serialize, Deserialize)]
struct OldPartitionStatus {
    partition: PartitionId,
    session: Option<SessionId>,
    open: bool,
    committed: Mark,
    start: Mark,
    version: SetVersion,
    members: ReplicaSet,
    target: Option<ReplicaSet>,
    replicas: Vec<OldReplicaStatus>,
    consumers: Vec<(String, Mark)>,
}

#[derive(Serialize, Deserialize)]
struct OldReplicaStatus {
    node: NodeId,
    storage: Option<StorageId>,
    counts: bool,
    state: String,
    last: Mark,
    low_water: Mark,
    damaged: u64,
    wiped: bool,
}

impl From<&NodeStatus> for OldNodeStatus {
    fn from(status: &NodeStatus) -> Self {
        Self {
            node: status.node,
            cluster: status.cluster.clone(),
            partitions: status.partitions.iter().map(OldPartitionStatus::from).collect(),
            coordinator: status.coordinator,
        }
    }
}

impl From<&PartitionStatus> for OldPartitionStatus {
    fn from(status: &PartitionStatus) -> Self {
        let replica = |replica: &ReplicaStatus| OldReplicaStatus {
            node: replica.node,
            storage: replica.storage,
            counts: replica.counts,
            state: status.describe(replica),
            last: replica.last,
            low_water: replica.low_water,
            damaged: replica.damaged,
            wiped: replica.wiped,
        };
        Self {
            partition: status.partition,
            session: status.session,
            open: status.open,
            committed: status.committed,
            start: status.start,
            version: status.version,
            members: status.members.clone(),
            target: status.target.clone(),
            replicas: status.replicas.iter().map(replica).collect(),
            consumers: status.consumers.clone(),
        }
    }
}

impl TryFrom<OldNodeStatus> for NodeStatus {
    type Error = String;

    fn try_from(old: OldNodeStatus) -> Result<Self, String> {
        let partitions = old.partitions.into_iter().map(PartitionStatus::try_from);
        Ok(Self {
            node: old.node,
            cluster: old.cluster,
            partitions: partitions.collect::<Result<_, _>>()?,
            coordinator: old.coordinator,
            protocol: Version::PREVIOUS,
        })
    }
}

impl TryFrom<OldPartitionStatus> for PartitionStatus {
    type Error = String;

    fn try_from(old: OldPartitionStatus) -> Result<Self, String> {
        let has = |word| old.replicas.iter().any(|replica| replica.has(word));
        Ok(Self {
            is_sealed: has("sealed"),
            is_being_deleted: has("being deleted"),
            is_recovery_blocked: has("recovery blocked"),
            replicas: old.replicas.iter().map(OldReplicaStatus::typed).collect::<Result<_, _>>()?,
            partition: old.partition,
            session: old.session,
            open: old.open,
            committed: old.committed,
            start: old.start,
            version: old.version,
            members: old.members,
            target: old.target,
            consumers: old.consumers,
        })
    }
}

impl OldReplicaStatus {
    fn has(&self, word: &str) -> bool {
        self.state.split(", ").any(|one| one == word)
    }

    fn typed(&self) -> Result<ReplicaStatus, String> {
        let stage = STAGES.into_iter().find(|stage| self.has(stage.word()));
        let shortages = [("disk full", Shortage::DiskFull), ("at its quota", Shortage::AtQuota)];
        let shortage = shortages.into_iter().find(|(word, _)| self.has(word));
        Ok(ReplicaStatus {
            node: self.node,
            storage: self.storage,
            counts: self.counts,
            stage: stage.ok_or("a replica has an unknown state")?,
            shortage: shortage.map(|(_, shortage)| shortage),
            last: self.last,
            low_water: self.low_water,
            damaged: self.damaged,
            wiped: self.wiped,
        })
    }
}
