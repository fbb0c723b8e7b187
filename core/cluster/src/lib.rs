//! Cluster management: which nodes and logs exist, where replicas are stored, and which node serves each partition.
//! This cluster metadata is stored in the coordinator, a key-value store with leases and watches.
//!
//! Each module imports only those above it:
//!
//! - [`coordinator`]: the state machine of the embedded coordinator.
//! - [`metadata`]: the schema of the keys, each node's cached copy, changes to one key, and the consumers and retention
//!   holds that block trimming.
//! - [`health`]: decides whether a live node fails at its work, and how long its probation lasts.
//! - [`placement`]: the policies that choose servers, disks for replicas, and the voters that replicate the metadata.
//! - [`admin`]: validates admin requests, and translates them into edits.
//! - [`controller`]: creates partitions and assigns them to servers. It runs in one agent: that of the node that hosts
//!   the coordinator or, with etcd or ZooKeeper, that of the node that holds the leased controller key.
//! - [`agent`]: each node's agent, which registers the node, renews its lease, updates the cache, chooses the epochs
//!   (like Raft terms) in which it leads partitions, and retries edits until they are written.
//!
//! Every write is a compare-and-set, so two concurrent controllers, or a delayed request from before a restart, do no
//! harm. While the coordinator is unavailable, nodes continue with their stale cache. The safety of replication does
//! not depend on the metadata: its replica sets are hints, and the authoritative set is in the partition's log.

#![allow(missing_docs, reason = "only this workspace reads it")]

pub mod admin;
pub mod agent;
pub mod controller;
pub mod coordinator;
pub mod health;
pub mod metadata;
pub mod placement;
pub mod planted;
#[cfg(test)]
mod tests;
