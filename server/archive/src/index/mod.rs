//! The archive's index of locks and event names, in the table format of [`waltz_core::index`].
//!
//! ```text
//! PREFIX/index/partition-3/creation-00000000000000c5/index-3-0-1048576-00000000000000c5.0
//! ```
//!
//! A table's origin is the creation id of its folder, in which an id always means the same record. The index is derived
//! from the archive objects, so it may be deleted at any time. Restores and moves ignore it.

mod check;
pub(crate) mod indexer;
pub(crate) mod search;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use waltz_core::id::CreationId;
use waltz_core::index::{BlockCache, LONGEST_FILE, TableError, TableFile, TableName, TableStore};

use crate::{IndexSource, LogName};

impl From<TableName> for LogName {
    fn from(table: TableName) -> Self {
        Self { partition: table.partition, creation: CreationId(table.origin) }
    }
}

/// Lets the code for tables use an archive.
struct Tables<'a, S> {
    store: &'a S,
    cache: &'a Mutex<BlockCache>,
}

impl<S: IndexSource> TableStore for Tables<'_, S> {
    async fn read(
        &mut self,
        file: TableFile,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, TableError> {
        let read = self.store.get_index(file, range.unwrap_or(0..LONGEST_FILE)).await;
        read.map_err(|error| match S::is_object_error(&error) {
            true => TableError::Damaged(file.table, error.to_string()),
            false => of_store(error),
        })
    }

    async fn write(&mut self, file: TableFile, bytes: Bytes) -> Result<(), TableError> {
        self.store.put_index(file, bytes).await.map_err(of_store)
    }

    fn with_cache<T>(&mut self, access: impl FnOnce(&mut BlockCache) -> T) -> T {
        access(&mut self.cache.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn of_store(error: impl std::fmt::Display) -> TableError {
    TableError::Store(error.to_string())
}

/// Removes the root of a damaged table, so that the indexer builds it again.
async fn discard(store: &impl IndexSource, error: &TableError) {
    if let TableError::Damaged(table, _) = error {
        match store.remove_index(table.root()).await {
            Ok(()) => tracing::warn!(
                "in the archive, {error}; it was removed, and a node that writes the archive rebuilds it"
            ),
            Err(why) => tracing::warn!(
                "in the archive, {error}; searches are slow until you remove it: {why}"
            ),
        }
    }
}
