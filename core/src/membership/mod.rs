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

mod agent;
mod assign;
mod consumers;
mod controller;
mod directory;
mod edit;
mod edits;
mod growth;
mod healing;
mod heirs;
mod holds;
mod leap;
mod leveling;
mod logs;
mod mirror;
mod operations;
mod orders;
mod placement;
mod processes;
mod recollection;
mod refusal;
mod requests;
mod restoration;
mod schema;
mod seats;
mod shares;
mod terms;
mod view;

#[cfg(test)]
mod tests;

pub use agent::{Agent, AgentConfig, AgentEvent, LEASE_TTL};
pub use assign::assign;
pub use consumers::{ConsumerLogs, Consumers, MAX_CONSUMER_NAME, MAX_CONSUMERS};
pub use controller::{Control, ControllerConfig, ControllerConfigError, USUAL_REPLICAS};
pub use directory::Directory;
pub use edit::{Edit, Operation};
pub use edits::EditId;
pub use growth::replicas_beside;
pub use healing::{HEAL_AFTER, MissingReplicas};
pub use holds::{SYSTEM_PREFIX, is_system_consumer, listed_archive_hold};
pub(crate) use leap::leap;
pub use logs::{
    ALL_LOGS, ALL_LOGS_OF_COPY, DEFAULT_LOG, Log, LogChange, LogRefusal, LogSettings, Logs,
    MAX_LOG_NAME, MAX_LOGS, STAGING_PREFIX, WHILE_NAMED, is_log_name,
};
pub use operations::{Locality, LocalityError, MAX_LOCALITY_NAME, Operations, is_locality_name};
pub(crate) use orders::edits_of_restore;
pub use orders::{CopyStep, edits_of};
pub use placement::{Placed, PlacementError, PlacementStorage, PlacementWish, place, relieve};
pub use processes::Processes;
pub use recollection::Recollection;
pub use refusal::OperatorRefusal;
pub use requests::{KnownPartition, OperatorRequest};
pub use restoration::{Restoration, RestorationError, lacking, restoration};
pub use schema::{
    Assignment, Cluster, DiskRecord, DiskStamp, Fact, MAX_PARTITIONS, MAX_REPLICAS, Name,
    NodeRecord, PartitionMeta, SchemaError, StorageRecord, Survived, Target,
};
pub(crate) use seats::seating;
pub use seats::{Seat, Seats};
pub use terms::{ArchiveTerms, LogTerms, Terms, TermsChange};
pub use view::{ClusterView, NodeView, PartitionView, Scope};
