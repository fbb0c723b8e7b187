//! The `waltz` commands that inspect and operate a cluster. Each command has a module with its arguments and a `run`
//! function.
//!
//! Commands only parse, call `waltz-admin` or the client, and print. They wait for the cluster most of the time, so a
//! release build optimizes this crate less than `waltz-cli`, whose commands move transactions.

#![allow(missing_docs, reason = "only this workspace uses this crate")]

pub mod admin;
pub mod consumer;
pub mod disk;
#[cfg(feature = "replay")]
pub mod replay;
pub mod schedule;
pub mod status;
pub mod token;
pub mod worker;
