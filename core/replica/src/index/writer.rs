//! Writes a table from ascending entries, with one file in memory at a time.

use std::mem::take;

use bytes::Bytes;
use waltz_io::index::Geometry;
use waltz_protocol::codec::crc::crc32c;

use super::format::{Directory, Pointer, encode_entry, encode_root};
use super::{TableEntry, TableError, TableFile, TableName, TableStore};

/// Writes a table with these entries, which may be in any order.
///
/// # Errors
/// When the store fails. Some files may be left, but no root.
pub async fn write(
    store: &mut impl TableStore,
    table: TableName,
    geometry: Geometry,
    entries: Vec<TableEntry>,
) -> Result<(), TableError> {
    let mut writer = TableWriter::new(table, geometry);
    writer.push_unsorted(entries);
    writer.finish(store).await
}

#[derive(Debug)]
pub(super) struct TableWriter {
    table: TableName,
    geometry: Geometry,
    last: Option<TableEntry>,
    /// The first entry and the offset of the open block.
    block: Option<(TableEntry, usize)>,
    /// The blocks and the keys of the open directory.
    blocks: Vec<Pointer>,
    keys: Vec<u64>,
    /// The number, the blocks and the directories of the open file.
    number: u32,
    file: Vec<u8>,
    directories: Vec<(TableEntry, Vec<u8>)>,
    root: Vec<u8>,
    /// Files that are complete and not stored yet.
    complete: Vec<(TableFile, Bytes)>,
}

impl TableWriter {
    pub(super) fn new(table: TableName, geometry: Geometry) -> Self {
        let (blocks, keys, file, directories, root, complete) = Default::default();
        Self {
            table,
            geometry,
            last: None,
            block: None,
            blocks,
            keys,
            number: 1,
            file,
            directories,
            root,
            complete,
        }
    }

    /// Adds entries, none of which is lower than one that was added before. Duplicates are dropped.
    pub(super) fn push_unsorted(&mut self, mut entries: Vec<TableEntry>) {
        // The stable sort is fast on a few sorted sequences, which is the usual input.
        entries.sort();
        entries.into_iter().for_each(|entry| self.push(entry));
    }

    fn push(&mut self, entry: TableEntry) {
        let previous = self.last.replace(entry);
        if previous == self.last {
            return;
        }
        assert!(previous < self.last, "the entries of a table ascend");
        let previous = previous.filter(|_| self.block.is_some());
        let (_, offset) = *self.block.get_or_insert((entry, self.file.len()));
        encode_entry(&self.table, previous, entry, &mut self.file);
        if self.geometry.has_filters && self.keys.last() != Some(&entry.0) {
            self.keys.push(entry.0);
        }
        if self.file.len() >= self.geometry.file_bytes {
            self.end_file();
        } else if self.file.len() - offset >= self.geometry.block_bytes {
            self.end_block();
            if self.blocks.len() >= self.geometry.blocks_per_directory {
                self.end_directory();
            }
        }
    }

    /// Points to the bytes from `offset` to the end of the open file.
    fn pointer(&self, first: TableEntry, offset: usize) -> Pointer {
        let target = &self.file[offset..];
        Pointer {
            first,
            file: self.number,
            offset: offset as u32,
            length: target.len() as u32,
            checksum: crc32c(target),
        }
    }

    fn end_block(&mut self) {
        if let Some((first, offset)) = self.block.take() {
            self.blocks.push(self.pointer(first, offset));
        }
    }

    fn end_directory(&mut self) {
        let blocks = take(&mut self.blocks);
        let keys = take(&mut self.keys);
        self.directories
            .extend(blocks.first().map(|block| (block.first, Directory::encode(&blocks, &keys))));
    }

    fn end_file(&mut self) {
        self.end_block();
        self.end_directory();
        for (first, directory) in take(&mut self.directories) {
            let offset = self.file.len();
            self.file.extend(directory);
            self.pointer(first, offset).encode(&mut self.root);
        }
        if !self.file.is_empty() {
            self.complete.push((
                TableFile { table: self.table, number: self.number },
                take(&mut self.file).into(),
            ));
            self.number += 1;
        }
    }

    pub(super) async fn store_complete_files(
        &mut self,
        store: &mut impl TableStore,
    ) -> Result<(), TableError> {
        for (file, bytes) in take(&mut self.complete) {
            store.write(file, bytes).await?;
        }
        Ok(())
    }

    pub(super) async fn finish(mut self, store: &mut impl TableStore) -> Result<(), TableError> {
        self.end_file();
        self.complete.push((self.table.root(), encode_root(self.table, &self.root)));
        self.store_complete_files(store).await
    }
}
