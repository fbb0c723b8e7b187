//! Inspects and operates a cluster through a client. The command line and the HTTP interface both build on this crate.
//!
//! [`status`], [`health`], [`logs`] and [`checks`] report on a cluster, [`operate`] changes it, and [`values`] parses user input.
//! [`command`] has the flags, output and exit codes of all commands. [`node`] has what tools need to know about a node
//! process, such as the layout of its data directory.

#![allow(missing_docs, reason = "only this workspace uses this crate")]

pub mod checks;
pub mod command;
pub mod contents;
pub mod entities;
pub mod health;
pub mod json;
pub mod logs;
pub mod node;
pub mod operate;
#[doc(hidden)]
pub mod planted;
pub mod stalls;
pub mod status;
pub mod timeline;
pub mod values;
pub mod workers;
