//! The embedded coordinator: versioned values with compare-and-set, leases, watches.
//!
//! Its state is a fold over the [`Change`]s in the log of the cluster's record, which the node that
//! coordinates writes ([`council`](crate::metadata_quorum)). A request is decided at once
//! against everything decided before it; its answer and the events for watchers leave only when all
//! of that is durable. So nobody ever sees a value that a crash could take back.
//!
//! Leases are not recorded: only the keys tied to them are. The next node that coordinates does not
//! know who is alive, so it gives every lease that its state names a full grace period. Only time or its
//! holder ends a lease; a lost connection never does.
//!
//! No safety rests on it: a wiped, forked or set-back coordinator costs liveness only.

mod change;
mod leases;
mod limits;
mod machine;
mod messages;

#[cfg(test)]
mod tests;

pub use change::{Change, Key, LeaseId, Revision, Snapshot, Versioned};
pub use leases::{LEASE_GRACE, LONGEST_LEASE};
pub use limits::check_request;
pub use machine::{Coordinator, ReplayError};
pub use messages::{CoordinatorRefusal, FromCoordinator, ToCoordinator};
