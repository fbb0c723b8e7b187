//! Maps the files of index tables to objects.

use std::ops::Range;

use bytes::Bytes;
use waltz_core::index::TableFile;

use crate::{Archive, ArchiveError, LogName, ObjectSource};

fn name(file: TableFile) -> String {
    format!("index/{}/{file}", LogName::from(file.table))
}

/// A store that also keeps the files of index tables.
pub trait IndexSource: ObjectSource {
    /// The index files of one log.
    fn list_index(
        &self,
        log: LogName,
    ) -> impl Future<Output = Result<Vec<TableFile>, Self::Error>> + Send;

    /// A file's bytes within a range, as far as it has any.
    fn get_index(
        &self,
        file: TableFile,
        range: Range<u64>,
    ) -> impl Future<Output = Result<Bytes, Self::Error>> + Send;

    /// Creates or replaces a file.
    fn put_index(
        &self,
        file: TableFile,
        bytes: Bytes,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Removes a file, if it exists.
    fn remove_index(&self, file: TableFile)
    -> impl Future<Output = Result<(), Self::Error>> + Send;
}

impl IndexSource for Archive {
    async fn list_index(&self, log: LogName) -> Result<Vec<TableFile>, ArchiveError> {
        let names = self.notes(&format!("index/{log}")).await?;
        Ok(names
            .iter()
            .filter_map(|name| TableFile::parse(name))
            .filter(|file| log == file.table.into())
            .collect())
    }

    async fn get_index(&self, file: TableFile, range: Range<u64>) -> Result<Bytes, ArchiveError> {
        self.fetch(&self.beside(&name(file)), Some(range)).await
    }

    async fn put_index(&self, file: TableFile, bytes: Bytes) -> Result<(), ArchiveError> {
        self.put_note(&name(file), bytes).await
    }

    async fn remove_index(&self, file: TableFile) -> Result<(), ArchiveError> {
        self.remove_note(&name(file)).await
    }
}
