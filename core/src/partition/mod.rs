//! A partition as its server serves it to clients while its session is open.
//!
//! Pure pieces, each of which knows only its own part: [`tail`] keeps the newest committed records
//! in memory, [`mounts`] decides what each client is told and fed, and when, and [`retention`] how
//! much of the log is kept. Trimmed records come from an archive, if there is one. [`server`]
//! composes them with a session and a lock table.

mod archive;
mod copying;
mod counting;
mod inherited;
pub mod instructions;
mod measure;
pub mod mounts;
mod rebuild;
pub(crate) mod refuse;
mod replica_timeout;
pub mod retention;
#[cfg(test)]
mod retention_tests;
mod searches;
pub mod server;
mod serving;
pub mod tail;
#[cfg(any(test, feature = "planted-bugs"))]
pub(crate) mod testing;
mod times;
mod waiting;
