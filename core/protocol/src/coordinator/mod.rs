//! The messages and values of a coordinator, the key-value store that holds the cluster metadata. The embedded
//! coordinator's state machine is `waltz_cluster::coordinator`.

mod change;
mod messages;

pub use change::{Change, Key, LeaseId, Revision, Snapshot, SnapshotSource, Versioned};
pub use messages::{CoordinatorRefusal, FromCoordinator, ToCoordinator};
