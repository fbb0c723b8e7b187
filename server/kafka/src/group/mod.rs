//! Classic consumer groups.
//!
//! A hash of its name assigns each group to one live listener, its coordinator. Members exist only in that listener's
//! memory, so they join again after a failover. Offsets are in the cluster metadata (`waltz_core::cluster::kafka`).
//!
//! Tokens share a group's name only where their members read a common topic. Otherwise the name stands for a separate
//! group of each token, so that tokens for different logs can't disturb each other.
//!
//! | module | job |
//! |---|---|
//! | `rebalance` | the state machine of one group's members: join, sync, heartbeat and leave |
//! | `coordinator` | the state machine of all groups of a listener: limits, and who may write offsets |
//! | `scope` | which of the groups with one name a request is about, and whether its caller may see that group |
//! | `history` | whether an offset belongs to a partition's current log |
//! | `service`, `offsets` | run these against the cluster, on any runtime |
//! | `expiry` | deletes the offsets of unused groups |

mod coordinator;
mod expiry;
mod history;
mod offsets;
mod rebalance;
mod scope;
mod service;
#[cfg(test)]
mod tests;

pub use crate::wire::groups::{Join, JoinOutcome, Joined, MemberName, Membership, Offset};
pub(crate) use service::choose;
pub use service::{GroupHandle, Groups};
