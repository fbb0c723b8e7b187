//! The protocol of Waltz, shared by clients and nodes: ids, records, lock keys, queries, access rules and messages.
//!
//! Applications use `waltz-client`, which re-exports the types that they need.

#![allow(missing_docs, reason = "only this workspace reads it, but for what waltz-client exports")]

pub mod access;
pub mod cluster;
pub mod codec;
pub mod coordinator;
pub mod id;
pub mod limits;
pub mod locks;
pub mod log;
pub mod net;
pub mod planted;
pub mod query;
pub mod record;
pub mod report;
pub mod search;
pub mod text;
pub mod time;
pub mod version;
pub mod wire;
