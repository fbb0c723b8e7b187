//! `waltz demo`, `waltz bench`, and the helpers that they share with the end-to-end tests.
//!
//! A local [`cluster`] consists of real `waltz` processes. `waltz-server` calls [`demo::run`] and [`bench::run`].

#![allow(missing_docs, reason = "only this workspace reads it")]

pub mod bench;
pub mod checked;
pub mod cluster;
pub mod demo;
pub mod measure;
pub mod parts;
pub mod trial;

use std::path::PathBuf;

/// Where the benchmarks and the demo put their data unless told: on the current directory's file
/// system, because a temporary one may be in memory.
fn working_directory(given: Option<&PathBuf>) -> std::io::Result<tempfile::TempDir> {
    let parent = given.cloned().unwrap_or_else(|| PathBuf::from("."));
    std::fs::create_dir_all(&parent)?;
    tempfile::Builder::new().prefix("waltz-").tempdir_in(parent)
}
