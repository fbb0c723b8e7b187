//! The work on a node's tables that its state machine hands to the runtime, so that it never blocks the event loop.
//!
//! The state machine decides which tables to write, merge, read and remove
//! (`core/replica/src/storage/searches/tables.rs`). A runtime only gives each [`Lane`] a thread and an `IndexWorker`.

mod candidates;
mod extent;
mod name;

pub use candidates::{Candidates, mirror};
pub use extent::BundleExtent;
pub use name::{TableFile, TableName, cover, to_merge};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use waltz_protocol::search::Search;

/// A key and a value. A posting has the hash of a term and a transaction id.
pub type TableEntry = (u64, u64);

/// Why a table could not be read or written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum TableError {
    /// The table has to be built again.
    #[error("the index table {0} is damaged: {1}")]
    Damaged(TableName, String),
    /// The disk or object store has failed.
    #[error("{0}")]
    Store(String),
}

/// The sizes of a table's files, blocks and directories. Only the writer needs them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Geometry {
    pub file_bytes: usize,
    pub block_bytes: usize,
    pub blocks_per_directory: usize,
    pub has_filters: bool,
}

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
    /// Removes tables. There is no answer: a table that could not be removed is listed again after a restart.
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
    pub candidates: Candidates,
    /// In ascending order.
    pub extents: Vec<BundleExtent>,
}

impl Geometry {
    /// For a disk, where a small block is cheaper to read than a filter is to keep in memory.
    pub fn on_disk(file_bytes: u64) -> Self {
        Self::new(file_bytes, 512, false)
    }

    /// For an object store, where every request counts.
    pub fn in_archive(file_bytes: u64) -> Self {
        Self::new(file_bytes, 2 << 10, true)
    }

    fn new(file_bytes: u64, block_bytes: usize, has_filters: bool) -> Self {
        let file_bytes = file_bytes.clamp(256, 4 << 20) as usize;
        let block_bytes = block_bytes.min(file_bytes / 8);
        let blocks_per_directory = (file_bytes / block_bytes / 2).min(64);
        Self { file_bytes, block_bytes, blocks_per_directory, has_filters }
    }
}
