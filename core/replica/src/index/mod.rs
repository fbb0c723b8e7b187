//! The stored index of locks and event names, which nodes keep on their disks and in the archive.
//!
//! It is a log-structured merge tree. A *table* is an immutable sorted file with the *postings* of a range of
//! transactions: pairs of a term's hash and a transaction id. Neighbouring tables are merged, so their number is
//! logarithmic in the length of the log.
//!
//! A table only yields candidates, which are then read and compared with the query. So a surplus posting costs time and
//! never changes a result. A missing posting would, so every byte of a table is covered by a checksum, and a damaged
//! table is discarded and built again from the log.
//!
//! The functions are `async` only so that a disk and an object store can share them. All their I/O goes through
//! [`TableStore`].

mod cache;
mod candidates;
mod format;
mod merge;
mod reader;
mod term;
#[cfg(test)]
mod tests;
mod worker;
mod writer;

use std::ops::Range;

use bytes::Bytes;
pub use cache::BlockCache;
pub use merge::merge;
pub use reader::Table;
pub use term::Terms;
pub(crate) use term::{GRAIN, KEY_BITS, Term};
pub use waltz_io::index::{
    Candidates, Geometry, TableEntry, TableError, TableFile, TableName, cover, to_merge,
};
pub use worker::{IndexFiles, IndexWorker};
pub use writer::write;

/// The maximum length of a table's file, in bytes.
pub const LONGEST_FILE: u64 = 256 << 20;

/// The files of tables, and a cache for their verified blocks.
pub trait TableStore: Send {
    /// Reads a range of a file, or all of it. A missing file is [`TableError::Damaged`].
    fn read(
        &mut self,
        file: TableFile,
        range: Option<Range<u64>>,
    ) -> impl Future<Output = Result<Bytes, TableError>> + Send;

    /// Creates or replaces a file. A root must appear atomically.
    fn write(
        &mut self,
        file: TableFile,
        bytes: Bytes,
    ) -> impl Future<Output = Result<(), TableError>> + Send;

    /// Gives access to the cache.
    fn with_cache<T>(&mut self, access: impl FnOnce(&mut BlockCache) -> T) -> T;
}
