//! The status reports of nodes that `waltz-client` re-exports.

use std::collections::BTreeSet;
use std::time::Duration;

use waltz_client::{
    Address, ArchiveId, Cluster, ClusterView, ConsumerLag, ConsumerStatus, CreationId, Generation,
    HotLock, Lineage, Lineages, Locality, LockId, Mark, NodeId, NodeInfo, NodeInspection,
    NodeRegistration, NodeStatus, NodeTrend, Operations, PartitionId, PartitionStatus,
    ReplicaInspection, ReplicaSet, ReplicaStatus, SessionId, SetVersion, StorageId, TransactionId,
    TrendStep,
};
use waltz_core::time::WallTime;

released! {
    struct TrendStep { end: WallTime, committed: u64, waited: u64, conflicts: u64, lag: u64 };
    struct HotLock { lock: LockId, conflicts: u64, over: u64, id: TransactionId };
    struct NodeInspection {
        node: NodeId, storage: Option<StorageId>, suspect: bool, coordinator: bool,
        cluster: Option<Cluster>, controller: Option<NodeId>, nodes: Vec<NodeRegistration>,
        regions: Vec<(PartitionId, String)>, generations: Vec<(PartitionId, Generation)>,
        replicas: Vec<ReplicaInspection>,
    };
    struct NodeInfo {
        release: String, keepers: BTreeSet<NodeId>, next_keepers: Option<BTreeSet<NodeId>>,
    };
    struct NodeRegistration {
        node: NodeId, address: Option<Address>, live: bool, server: bool,
        storage: Option<StorageId>, used: bool, locality: Locality, operations: Operations,
        preferred: BTreeSet<PartitionId>,
    };
    struct ReplicaInspection {
        partition: PartitionId, creation: CreationId, promise: Option<SessionId>,
        normal: Option<SessionId>, start: Mark, last: Mark, low_water: Mark, version: SetVersion,
        members: ReplicaSet, damaged: u64,
    };
    struct NodeStatus {
        node: NodeId, cluster: ClusterView, partitions: Vec<PartitionStatus>, coordinator: bool,
    };
    struct PartitionStatus {
        partition: PartitionId, session: Option<SessionId>, open: bool, committed: Mark,
        start: Mark, version: SetVersion, members: ReplicaSet, target: Option<ReplicaSet>,
        replicas: Vec<ReplicaStatus>, consumers: Vec<(String, Mark)>,
    };
    struct ReplicaStatus {
        node: NodeId, storage: Option<StorageId>, counts: bool, state: String, last: Mark,
        low_water: Mark, damaged: u64, wiped: bool,
    };
    struct ConsumerStatus {
        partition: PartitionId, name: String, applied: Mark, other_log: Option<CreationId>,
        lag: ConsumerLag,
    };
    struct ConsumerLag { transactions: u64, age: Option<Duration> };
    struct NodeTrend { steps: Vec<TrendStep>, console: Option<String> };
    struct Lineages { source: Option<ArchiveId>, partitions: Vec<(PartitionId, Lineage)> };
}
