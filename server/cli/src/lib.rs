//! The `waltz` commands for clients and operators. Each command has a module with its arguments and a `run` function.
//!
//! Commands only parse, call the client or the archive, and print. `waltz-server` has the program's entry point, and
//! the commands that need a node's configuration.

#![allow(missing_docs, reason = "only this workspace uses this crate")]

pub mod admin;
pub mod append;
pub mod archive;
pub mod backup;
pub mod consumer;
pub mod disk;
pub mod entity;
pub mod feed;
pub mod history;
pub mod progress;
#[cfg(feature = "replay")]
pub mod replay;
pub mod restore;
mod row;
pub mod schedule;
pub mod signals;
pub mod status;
pub mod token;
pub mod worker;
