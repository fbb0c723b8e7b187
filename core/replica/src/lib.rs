//! The replica's side of replication: the journal's format, the stored index, and the state machine that stores a
//! node's replicas.
//!
//! A replica does not know which node leads a partition, nor how its entries reach the disk.

#![allow(missing_docs, reason = "only this workspace reads it")]

pub mod index;
pub mod journal;
pub mod planted;
pub mod storage;
