//! Classic consumer groups.
//!
//! A hash of its name assigns each group to one live listener, its coordinator. Members exist only in that listener's
//! memory, so they join again after a failover. Offsets are in the cluster metadata (`waltz_core::cluster::kafka`).
//!
//! | module | job |
//! |---|---|
//! | `rebalance` | the state machine of one group's members: join, sync, heartbeat and leave |
//! | `coordinator` | the state machine of all groups of a listener: limits, and who may write offsets |
//! | `history` | whether an offset belongs to a partition's current log |
//! | `service`, `offsets` | run these against the cluster, on any runtime |
//! | `expiry` | deletes the offsets of unused groups |

mod coordinator;
mod expiry;
mod history;
mod messages;
mod offsets;
mod rebalance;
mod service;
#[cfg(test)]
mod tests;

pub use messages::{Join, JoinOutcome, Joined, MemberName, Membership, Offset};
pub use service::{GroupHandle, Groups};
