//! Reads the archive's index tables for verification.

use std::ops::Range;
use std::sync::Mutex;

use bytes::Bytes;
use waltz_core::index::{
    BlockCache, Geometry, TableError, TableFile, TableName, TableStore, cover, merge,
};

use super::Tables;
use crate::store::index_files::IndexSource;
use crate::{Archive, LogName, PIECE_BYTES};

impl Archive {
    /// Reads all index tables that searches of a log use, and returns the errors of the damaged ones.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn damaged_tables(&self, log: LogName) -> anyhow::Result<Vec<TableError>> {
        let cache = Mutex::default();
        let mut damaged = Vec::new();
        let mut store = DiscardWrites(Tables { store: self, cache: &cache });
        for table in self.tables(log).await? {
            // A merge reads and checks every block of its input.
            match merge(&mut store, &[table], Geometry::in_archive(PIECE_BYTES as u64 / 8)).await {
                Err(error @ TableError::Damaged(..)) => {
                    // An indexer may have merged the table since it was listed.
                    damaged.extend(self.tables(log).await?.contains(&table).then_some(error));
                }
                checked => checked?,
            }
        }
        Ok(damaged)
    }

    async fn tables(&self, log: LogName) -> anyhow::Result<Vec<TableName>> {
        Ok(cover(self.list_index(log).await?.iter().filter_map(TableFile::root_of)))
    }
}

struct DiscardWrites<S>(S);

impl<S: TableStore> TableStore for DiscardWrites<S> {
    async fn read(
        &mut self,
        file: TableFile,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, TableError> {
        self.0.read(file, range).await
    }

    async fn write(&mut self, _: TableFile, _: Bytes) -> Result<(), TableError> {
        Ok(())
    }

    fn with_cache<T>(&mut self, access: impl FnOnce(&mut BlockCache) -> T) -> T {
        self.0.with_cache(access)
    }
}
