//! The leader's side of replication: sessions, the conflict check, and the clients that are attached to a partition.
//!
//! A leader keeps nothing on disk. It reaches all replicas, its own node's included, through messages.

#![allow(missing_docs, reason = "only this workspace reads it")]

pub mod locks;
pub mod measure;
pub mod partition;
pub mod planted;
pub mod sequencer;
