//! Cluster management: which nodes and logs exist, where replicas are stored, and which node serves each partition.
//! This cluster metadata is stored in the coordinator, a key-value store with leases and watches.
//!
//! - `metadata/`: the schema of the keys, each node's cached copy ([`Directory`]), and changes to one key ([`Edit`]).
//! - `agent/`: the [`Agent`] of each node, which registers the node, renews its lease, updates the cache, chooses
//!   the epochs (like Raft terms) in which it leads partitions, and retries edits until they are written.
//! - `controller.rs`: creates partitions and assigns them to servers. It runs in one agent: that of the node that hosts
//!   the coordinator or, with etcd or ZooKeeper, that of the node that holds the leased controller key.
//! - `placement/`: the policies that choose servers ([`assign`]), disks for replicas, and the voters that
//!   replicate the metadata.
//! - `admin/`: admin requests, their validation, and their translation into edits.
//! - `retention/`: the consumers and retention holds that block trimming.
//! - `kafka/`: the addresses of Kafka listeners, and the offsets of consumer groups.
//!
//! Every write is a compare-and-set, so two concurrent controllers, or a delayed request from before a restart, do no
//! harm. While the coordinator is unavailable, nodes continue with their stale cache. The safety of replication does
//! not depend on the metadata: its replica sets are hints, and the authoritative set is in the partition's log.

mod admin;
mod agent;
mod controller;
pub mod kafka;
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
pub use retention::entities::ENTITY_HOLD;
pub use retention::holds::{ArchiveHold, HoldsChange, LogHolds, RetentionHolds};
pub use retention::system_consumers::{SYSTEM_PREFIX, is_system_consumer, listed_archive_hold};
