//! The cluster's record: who is in the cluster and who serves what, as a typed schema over the
//! coordinator's keys. `schema.rs` declares them all.
//!
//! Every node has an [`Agent`]: it registers the node, keeps its lease alive, mirrors the keys in a
//! [`Directory`] and numbers the node's sessions. One of them also controls: it creates the partitions and
//! assigns them by [`assign`]. Where a node coordinates, its own agent controls. With a coordinator
//! outside of the cluster, the nodes elect the controller, and its key lives by the lease of its
//! node.
//!
//! A change that operators or servers want recorded is an [`Edit`]: any agent takes it, and tries
//! until it is written. The recorded replica sets are hints: the set that counts is in the log.
//!
//! All of it is written by compare-and-set, so two controllers at once, or a request of a former
//! life that arrives late, can't do harm. While the coordinator is away the directory stays as it
//! was: stale, and used. No safety rests on any of it.

mod admin;
mod agent;
mod controller;
mod metadata;
mod placement;
mod retention;

#[cfg(test)]
mod tests;

pub use admin::refusal::OperatorRefusal;
pub use admin::requests::{KnownPartition, OperatorRequest};
pub(crate) use admin::translate::edits_of_restore;
pub use admin::translate::{CopyStep, edits_of};
pub use agent::{Agent, AgentConfig, AgentEvent, LEASE_TTL};
pub use controller::{Control, ControllerConfig, ControllerConfigError, USUAL_REPLICAS};
pub(crate) use metadata::counter_bump::leap;
pub use metadata::directory::Directory;
pub use metadata::disk_copy::MetadataCopy;
pub use metadata::edit::{Edit, Operation};
pub use metadata::edit_queue::EditId;
pub use metadata::logs::{
    ALL_LOGS, ALL_LOGS_OF_COPY, DEFAULT_LOG, Log, LogChange, LogRefusal, LogSettings, Logs,
    MAX_LOG_NAME, MAX_LOGS, STAGING_PREFIX, WHILE_NAMED, is_log_name,
};
pub use metadata::node_settings::{
    Locality, LocalityError, MAX_LOCALITY_NAME, Operations, is_locality_name,
};
pub use metadata::schema::{
    Assignment, Cluster, DiskGeneration, DiskRecord, MAX_PARTITIONS, MAX_REPLICAS, MetadataEntry,
    Name, NodeRecord, PartitionMeta, SchemaError, StorageRecord, Survived, Target,
};
pub use metadata::view::{ClusterView, NodeView, PartitionView, Scope};
pub use placement::assign::assign;
pub use placement::growth::replicas_beside;
pub use placement::healing::{HEAL_AFTER, MissingReplicas};
pub use placement::processes::Processes;
pub use placement::replicas::{
    Placed, PlacementError, PlacementRequest, PlacementStorage, place, relieve,
};
pub(crate) use placement::voters::seating;
pub use placement::voters::{Voter, Voters};
pub use retention::consumers::{ConsumerLogs, Consumers, MAX_CONSUMER_NAME, MAX_CONSUMERS};
pub use retention::holds::{ArchiveHold, HoldsChange, LogHolds, RetentionHolds};
pub use retention::system_consumers::{SYSTEM_PREFIX, is_system_consumer, listed_archive_hold};
