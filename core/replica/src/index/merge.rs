//! Merges neighbouring tables into one, with one file of each in memory at a time.

use std::collections::VecDeque;

use bytes::Bytes;

use super::format::{Directory, Pointer, Pointers, decode_block, decode_root};
use super::writer::TableWriter;
use super::{Geometry, TableEntry, TableError, TableFile, TableName, TableStore};

/// Writes the table [`TableName::merged`]. The inputs are not removed.
///
/// # Errors
/// When an input is damaged or the store fails. Some files may be left, but no root.
pub async fn merge(
    store: &mut impl TableStore,
    tables: &[TableName],
    geometry: Geometry,
) -> Result<(), TableError> {
    let mut writer = TableWriter::new(TableName::merged(tables), geometry);
    let mut inputs = Vec::new();
    for &table in tables {
        let root = decode_root(table, &store.read(table.root(), None).await?)?;
        inputs.push(Input {
            table,
            root,
            next: 0,
            file: (0, Bytes::new()),
            entries: VecDeque::new(),
            last: None,
        });
    }
    loop {
        for input in &mut inputs {
            input.refill(store).await?;
        }
        // No input has an unread entry below this one.
        let Some(bound) = inputs.iter().filter_map(|input| input.entries.back().copied()).min()
        else {
            return writer.finish(store).await;
        };
        let mut batch = Vec::new();
        for Input { entries, .. } in &mut inputs {
            batch.extend(entries.drain(..entries.partition_point(|entry| *entry <= bound)));
        }
        writer.push_unsorted(batch);
        writer.store_complete_files(store).await?;
    }
}

struct Input {
    table: TableName,
    root: Pointers,
    /// The index of the next directory.
    next: usize,
    /// The number and bytes of the file that was read last.
    file: (u32, Bytes),
    entries: VecDeque<TableEntry>,
    last: Option<TableEntry>,
}

impl Input {
    /// Decodes more entries if `entries` is empty. It stays empty only at the end of the table.
    async fn refill(&mut self, store: &mut impl TableStore) -> Result<(), TableError> {
        while self.entries.is_empty()
            && let Some(directory) = self.root.get(self.next)
        {
            if self.file.0 != directory.file {
                let file = TableFile { table: self.table, number: directory.file };
                self.file = (directory.file, store.read(file, None).await?);
            }
            self.decode(directory)?;
            self.next += 1;
        }
        Ok(())
    }

    fn decode(&mut self, directory: Pointer) -> Result<(), TableError> {
        let table = self.table;
        let file = &self.file.1;
        let mut ascends = true;
        for block in Directory::decode(table, directory.verify(table, file, 0)?)?.blocks.iter() {
            decode_block(table, &block.verify(table, file, 0)?, |entry| {
                self.entries.push_back(entry);
                ascends = self.last.replace(entry) < Some(entry);
                ascends
            })?;
            if !ascends {
                return Err(TableError::Damaged(table, "its entries are out of order".to_owned()));
            }
        }
        Ok(())
    }
}
