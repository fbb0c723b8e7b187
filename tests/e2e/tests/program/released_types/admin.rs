//! The admin requests and the cluster metadata that `waltz-client` re-exports, with the types in their fields.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use waltz_client::{
    Address, ArchiveHold, ArchiveId, Cluster, ClusterView, CopyStep, CreationId, Generation,
    HoldsChange, KnownPartition, Lineage, Locality, Log, LogChange, LogHolds, LogId, LogSettings,
    Mark, NodeId, NodeView, Operations, OperatorRefusal, OperatorRequest, PartitionId,
    PartitionMeta, PartitionView, PlacementStorage, ReplicaSet, ReqId, RetentionHolds, SetVersion,
    StorageId, Version,
};
use waltz_core::cluster::kafka::{CommittedOffset, FencingToken, GroupAction, GroupChange};
use waltz_core::cluster::{ControllerConfigError, Logs, MetadataCopy};
use waltz_core::coordinator::Revision;

released! {
    enum OperatorRefusal {
        UnknownPartition { partition: PartitionId },
        UnknownNode { node: NodeId },
        NoDisk { node: NodeId },
        NotLive { node: NodeId },
        Repeated { node: NodeId },
        NoReplicas,
        TooManyReplicas { count: u32, most: u32 },
        Unchanged,
        NoReplica { node: NodeId },
        Outdated { newest: SetVersion },
        NotOwner,
        BeyondLog { committed: Mark },
        ConsumerName { most: u32 },
        TooManyConsumers { most: u32 },
        UnknownConsumer { name: String },
        NoCoordinator,
        Refused { reason: String },
        Busy,
        NoCluster,
        ClusterExists { partitions: u32 },
        PartitionCount { count: u32, most: u32 },
        NotMorePartitions { count: u32, now: u32 },
        TooFewStorages { registered: u32, needed: u32 },
        DiskInUse { node: NodeId },
        NoServer,
        Incomplete { partition: PartitionId },
        StillLive { node: NodeId },
        StillNamed { node: NodeId, partition: PartitionId },
        RegionName { most: u32 },
        TooOld { count: u32, needed: Version, spoken: Version },
        ConsumerBeyondLog { committed: Mark },
        OtherLog { client: CreationId, log: CreationId },
        ConsumerAt { applied: Mark, log: Option<CreationId> },
        LogName { most: u32 },
        LogExists { name: String },
        FormerLogName { name: String },
        UnknownLog { name: String },
        TooManyLogs { most: u32 },
        NodeTooOld { needed: Version, spoken: Version },
        OtherArchive { consumer: String, known: ArchiveId },
        NoCopy,
        CopyElsewhere { end: Mark },
        CopyDiffers { end: Mark },
    };
    enum OperatorRequest {
        SetReplicas { partition: PartitionId, nodes: Vec<NodeId> },
        Recover { partition: PartitionId, survivors: Vec<NodeId>, version: SetVersion },
        Trim { partition: PartitionId, start: Mark },
        AdvanceConsumer { partition: PartitionId, consumer: String, mark: Mark },
        RemoveConsumer { partition: PartitionId, consumer: String },
        AddPartitions { partitions: u32 },
        DrainServer { node: NodeId, drained: bool },
        DrainStorage { node: NodeId, drained: bool },
        Prefer { node: NodeId, partitions: Vec<PartitionId>, preferred: bool },
        PreferRegion { partition: PartitionId, region: Option<String> },
        CreateCluster { partitions: u32, replicas: u32 },
        ForgetNode { node: NodeId },
        RestoreCluster { replicas: u32, partitions: Vec<KnownPartition> },
        SetLoads { loads: Vec<(PartitionId, u32)> },
        DeleteCluster,
        SetConsumer {
            partition: PartitionId, consumer: String, mark: Mark, log: Option<CreationId>,
            back_from: Option<Mark>,
        },
        RecoverCluster { survivors: Vec<NodeId> },
        CreateLog { log: Log },
        AlterLog { name: String, change: LogChange },
        DeleteLog { name: String, id: LogId },
        Recall { recollection: MetadataCopy, partitions: Vec<KnownPartition> },
        ChangeTerms { change: HoldsChange },
        Copy { step: CopyStep },
        Seal { sealed: bool },
        Upgrade { node: NodeId, to: Version, restart: bool },
        ChangeGroup { change: GroupChange },
    };
    struct KnownPartition { partition: PartitionId, generation: Generation, meta: PartitionMeta };
    enum CopyStep {
        Begin { archive: ArchiveId },
        Log { id: LogId, name: String, partitions: u32 },
        Partition { partition: PartitionId, original: Lineage, start: Mark },
        Records { partition: PartitionId, after: Mark, previous: Option<ReqId>, records: Bytes },
        End { ends: Vec<(PartitionId, Mark)> },
        Stage { name: String, partitions: u32 },
        Publish { log: LogId, name: String, settings: LogSettings, ends: Vec<Mark> },
    };
    enum ControllerConfigError { Partitions(u32), Replicas(u32) };
    struct FencingToken { term: u64, sequence: u64 };
    struct CommittedOffset { mark: Mark, log: CreationId, metadata: String };
    struct GroupChange { group: String, topic: String, token: FencingToken, action: GroupAction };
    enum GroupAction { TakeOver(Option<FencingToken>), Set(Vec<(u32, Option<CommittedOffset>)>) };
    struct MetadataCopy { age: (u32, Revision, Revision), logs: Logs, terms: RetentionHolds };
    struct Log { name: String, partitions: u32, replicas: u32, settings: LogSettings };
    struct LogSettings {
        retain_bytes: Option<u64>, retain_age: Option<Duration>, quota_bytes: Option<u64>,
        region: Option<String>,
    };
    struct LogChange {
        name: Option<String>, partitions: Option<u32>, settings: Option<LogSettings>,
    };
    struct Operations {
        server_drained: bool, storage_drained: bool, preferred: BTreeSet<PartitionId>,
    };
    struct Locality { region: Option<String>, zone: Option<String>, capacity: Option<u64> };
    struct Cluster { partitions: u32, replicas: u32 };
    struct PartitionMeta { creation: CreationId, version: SetVersion, replicas: ReplicaSet };
    struct ClusterView { partitions: Vec<PartitionView>, nodes: Vec<NodeView> };
    struct PartitionView {
        partition: PartitionId, generation: Generation, owner: Option<NodeId>, version: SetVersion,
        replicas: ReplicaSet,
    };
    struct NodeView { node: NodeId, address: Address, live: bool, storage: Option<StorageId> };
    struct PlacementStorage {
        node: NodeId, storage: StorageId, locality: Locality, takes: bool, keeps: bool,
    };
    struct LogHolds { is_held: bool, archives: BTreeMap<String, ArchiveHold> };
    struct ArchiveHold { archive: ArchiveId, is_whole: bool };
    enum HoldsChange {
        GiveUpName { name: String, log: LogId },
        Archive { log: LogId, consumer: String, terms: ArchiveHold },
        ArchiveNewLogs { consumer: String, archive: ArchiveId },
        NoArchive { log: LogId, consumer: String, is_registered: bool },
        Hold { logs: BTreeSet<LogId> },
        Recall { terms: RetentionHolds },
        Confirm { log: LogId },
        Forget { log: LogId },
        Exempt { log: LogId, is_exempt: bool },
    };
    struct Revision(u64);
}
