//! Types for admin tools: requests that change a cluster, and what nodes report about it.
//!
//! [`Client::operate`](crate::Client::operate) sends an [`OperatorRequest`]. [`Client::status`](crate::Client::status)
//! and [`Client::inspect`](crate::Client::inspect) show its progress. The `waltz` command is built on these calls.

mod deletion;
mod kafka;
mod requests;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod tools;

/// Reads, changes and repairs entities without the application's code. `waltz entity` and HTTP are built on it.
#[cfg(feature = "json")]
pub mod entities {
    pub use crate::entities::inspect::{
        Appended, ChangeCursor, ChangeEntry, ChangePage, EntityId, InspectError, Inspector,
        KeyCursor, KeyOptions, KeyPage, MAX_PAGE, PageOptions, RecordedLayout, Repair, Write,
    };
    #[cfg(feature = "workers")]
    pub use crate::workers::entity_jobs::EntityJobs;
}

pub use waltz_protocol::access::Role;
pub use waltz_protocol::cluster::{
    ArchiveHold, Cluster, CopyStep, HoldsChange, Locality, Log, LogChange, LogHolds, LogSettings,
    Operations, PartitionMeta, PlacementStorage, RetentionHolds,
};
pub use waltz_protocol::id::{
    ArchiveId, Epoch, Generation, LogId, Member, NodeId, ReplicaSet, SessionId, SetVersion,
    StorageId,
};
pub use waltz_protocol::limits::Limits;
pub use waltz_protocol::locks::HotLock;
pub use waltz_protocol::log::lineage::Lineage;
pub use waltz_protocol::wire::{
    ClusterView, ConsumerLag, ConsumerStatus, KnownPartition, Lineages, NodeInfo, NodeInspection,
    NodeRegistration, NodeStatus, NodeTrend, NodeView, OperatorRefusal, OperatorRequest,
    PartitionStatus, PartitionView, ReplicaInspection, ReplicaStage, ReplicaStatus, Shortage,
    TrendStep, TrimOptions, Version,
};

pub use crate::values::error::OperateError;
