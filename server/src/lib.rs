//! The Waltz server, and the entry point of the `waltz` program.
//!
//! [`serve`] assembles a node from its [`config`] and runs it on tokio, with the HTTP interface, [`health`] checks and
//! [`metrics`]. All decisions about the log are made in `waltz-core`. [`cli`] parses the command line and hands other
//! commands to `waltz-cli`, `waltz-operator-cli` and `waltz-bench`.

#![allow(missing_docs, reason = "only this workspace reads it")]

pub mod cli;
pub mod config;
pub mod endpoint;
pub mod health;
#[cfg(feature = "http")]
mod http;
mod listener;
pub mod metrics;
mod own_client;
pub mod serve;
