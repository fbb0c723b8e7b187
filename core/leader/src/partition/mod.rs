//! The server (leader) of a partition: it admits appends and serves feeds and reads to clients.
//!
//! The components are independent and do no I/O. [`tail`] caches the newest committed records, [`mounts`] manages
//! attached clients and their feeds, and [`retention`] decides what to trim. Trimmed records are read from the archive,
//! if there is one. [`server`] combines the components with a replication session and a lock table.

mod admission;
mod archive;
mod backfill;
mod batching;
mod boundaries;
mod copying;
mod counting;
mod held;
mod inherited;
pub mod instructions;
mod measure;
pub mod mounts;
pub mod name_expiry;
mod rebuild;
mod recovery_reads;
pub mod refuse;
mod replica_timeout;
pub mod retention;
#[cfg(test)]
mod retention_tests;
mod searches;
pub mod server;
mod serving;
pub mod tail;
#[cfg(any(test, feature = "planted-bugs"))]
pub mod testing;
mod times;
mod trimming;
mod waiting;
