//! The `waltz` commands that write, read, archive and restore transactions. Each command has a module with its
//! arguments and a `run` function.
//!
//! Commands only parse, call the client or the archive, and print. `waltz-operator-cli` has the commands that operate a
//! cluster. `waltz-server` has the program's entry point, and the commands that need a node's configuration.

#![allow(missing_docs, reason = "only this workspace uses this crate")]

pub mod append;
pub mod archive;
pub mod backup;
pub mod entity;
pub mod feed;
pub mod history;
pub mod progress;
pub mod restore;
pub mod row;
pub mod signals;
