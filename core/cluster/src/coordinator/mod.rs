//! The embedded coordinator: a key-value store like etcd, with revisions, compare-and-set, leases and watches.
//!
//! Its state is built by replaying the changes in the metadata log, which the metadata
//! quorum replicates. A request is executed immediately against the newest state, but its
//! reply and watch events are sent only when that state is durable. So no caller sees a value that a crash could undo.
//!
//! Leases are not persisted, only the keys attached to them. A new coordinator does not know which nodes are alive, so
//! it gives the lease of every such key a full grace period. A lease ends when it expires or is released, never because
//! a connection broke.
//!
//! The safety of replication does not depend on the coordinator: wiping, forking or rolling it back affects only
//! liveness.

mod leases;
mod limits;
mod machine;

#[cfg(test)]
mod tests;

pub use leases::{LEASE_GRACE, LONGEST_LEASE};
pub use limits::check_request;
pub use machine::{Coordinator, ReplayError};
