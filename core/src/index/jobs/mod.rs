//! The work on a node's tables that its state machine hands to the runtime, so that it never blocks the event loop.
//!
//! The state machine decides which tables to write, merge, read and remove (`storage/searches/tables.rs`). A runtime
//! only gives each [`Lane`] a thread and an [`IndexWorker`].

mod extent;
mod worker;

pub(crate) use extent::BundleExtent;
use serde::{Deserialize, Serialize};
pub use worker::{IndexFiles, IndexWorker};

use super::{Candidates, Geometry, TableEntry, TableError, TableName};
use crate::query::Search;

/// Jobs of one lane run in order. Different lanes may run concurrently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Lookups,
    Writes,
    /// A merge can take a minute.
    Merges,
}

/// A job on the tables in a node's data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexJob {
    /// Removes the files of incomplete tables; answered by `Listed`. It is the first job of a process.
    List,
    /// Writes a table; answered by `Written`.
    Write { table: TableName, geometry: Geometry, entries: Vec<TableEntry> },
    /// Merges tables; answered by `Merged`.
    Merge { tables: Vec<TableName>, geometry: Geometry },
    /// Finds candidates in tables, which are in the order of the search; answered by `Found`.
    Lookup { number: u64, tables: Vec<TableName>, search: Box<Search>, cache_bytes: u64 },
    /// Closes the files of tables and drops them from the cache. It has no answer.
    Forget { tables: Vec<TableName> },
    /// Removes tables. It has no answer: what is left is listed again after a restart.
    Remove { tables: Vec<TableName> },
}

impl IndexJob {
    pub fn lane(&self) -> Lane {
        match self {
            Self::Lookup { .. } | Self::Forget { .. } => Lane::Lookups,
            Self::List | Self::Write { .. } | Self::Remove { .. } => Lane::Writes,
            Self::Merge { .. } => Lane::Merges,
        }
    }
}

/// The result of an [`IndexJob`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexEvent {
    Listed { tables: Vec<TableName> },
    Written { table: TableName, result: Result<(), TableError> },
    Merged { table: TableName, result: Result<(), TableError> },
    Found { number: u64, result: Result<StoredCandidates, TableError>, cache_bytes: u64 },
}

/// The candidates that a lookup has found, and their positions in the journal's runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCandidates {
    pub(crate) candidates: Candidates,
    /// Ascending.
    pub(crate) extents: Vec<BundleExtent>,
}
