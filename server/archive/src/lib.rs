//! The archive of Waltz: it writes logs to an object store, and restores clusters from there.
//!
//! A restore to a published restore point gives every log that existed then, with its settings, and every partition
//! exactly its committed transactions up to that time. If anything is missing or damaged, verification and restore fail
//! and name it.
//!
//! The code reaches a cluster and the clock only through a [`waltz_client::Client`], and objects only through
//! [`Archive`]. So the simulator runs it unchanged, in `sim-tests/src/restores/`.
//!
//! | folder | subject |
//! |---|---|
//! | `format/` | the bytes of archive objects |
//! | `store/` | directories and S3, with timeouts, the archive's id, and moves between them |
//! | `write/` | the writer of objects, and its users: the nodes' archiver, compaction and commands |
//! | `manifest/` | manifests, and when nodes publish a restore point |
//! | `read/` | the resolver, which maps transactions to objects, and readers |
//! | `index/` | the index of locks and events: its indexer, and searches |
//! | `restore/` | restore, follow and takeover |
//! | `verify/` | the comparison of objects with manifests |
//! | `backup/` | backups of a whole cluster |
//! | `prune.rs`, `expiry.rs` | the removal of deleted logs, and of old restore points and transactions |

pub mod backup;
mod config;
mod error;
mod expiry;
mod format;
mod index;
mod manifest;
#[doc(hidden)]
pub mod planted;
mod polling;
mod prune;
mod read;
mod relocation;
mod restore;
mod statistics;
mod store;
#[cfg(test)]
mod testing;
mod verify;
mod write;

pub use backup::BACKUP_CONSUMER;
pub use config::ArchiverConfig;
pub use error::ArchiveError;
pub use expiry::{Expiry, Shortened};
pub use format::object::{ArchiveObject, LogName, ObjectWriter, PIECE_BYTES};
pub use format::packer::Packer;
pub use format::stream;
pub use format::verified::VerifiedObject;
pub use index::indexer::{index_on_demand, run_indexer};
pub use manifest::stall::Stall;
pub use manifest::{Manifest, ManifestLog, ManifestPartition, Manifests, census};
pub use prune::DeletedLog;
pub use read::chain::Chain;
pub use read::port::StorePort;
pub use read::reader::ArchiveReader;
pub use restore::gaps::{Omitted, RestoreGap};
pub use restore::one_log::LogRestore;
pub use restore::point::{RestoreTime, RestoreTimeError, State, StateLog, StatePartition};
pub use restore::takeover::TakeoverError;
pub use restore::{FollowRound, Restore, RestoreOptions, Restored};
pub use statistics::ArchiveStatistics;
pub use store::Archive;
pub use store::index_files::IndexSource;
pub use store::objects::ObjectSource;
pub use verify::audit::RestoreWindow;
pub use verify::finding::{Finding, Gap, GapCause};
pub use verify::inventory::{Inventory, LogLine};
pub use write::archiver::Archiver;
pub use write::claim;
pub use write::service::ArchiveService;
pub use write::upload::{Archived, Upload};

/// Receives the progress of a long operation: the number of transactions that are done, and their total.
pub type Progress<'a> = &'a dyn Fn(u64, u64);
