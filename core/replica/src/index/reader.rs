//! Reads ranges of entries from a table, through the cache.

use std::ops::Range;

use bytes::Bytes;
use waltz_protocol::search::Order;

use super::cache::BlockKey;
use super::format::{Directory, Pointer, Pointers, decode_block, decode_root};
use super::{TableEntry, TableError, TableFile, TableName, TableStore};

/// A table whose root has been read.
#[derive(Debug)]
pub struct Table<'a, S> {
    store: &'a mut S,
    pub(super) name: TableName,
    root: Pointers,
}

impl<'a, S: TableStore> Table<'a, S> {
    /// Reads the root, unless it is cached.
    ///
    /// # Errors
    /// When the root is damaged, or the store fails.
    pub async fn open(store: &'a mut S, name: TableName) -> Result<Self, TableError> {
        let key = BlockKey { table: name, file: 0, offset: 0, checksum: 0 };
        if let Some(root) = store.with_cache(|cache| cache.get(&key)) {
            return Ok(Self { store, name, root: Pointers(root) });
        }
        let root = decode_root(name, &store.read(name.root(), None).await?)?;
        store.with_cache(|cache| cache.insert(key, &root.0));
        Ok(Self { store, name, root })
    }

    /// Loads directories until the cache is full, with one read for each file. Their filters then rule out most absent
    /// keys without any read.
    ///
    /// # Errors
    /// When a directory is damaged, or the store fails.
    pub async fn preload(&mut self) -> Result<(), TableError> {
        let all: Vec<_> = self.root.iter().collect();
        let files: Vec<_> = all
            .chunk_by(|one, next| one.file == next.file && one.range().end == next.range().start)
            .collect();
        for directories in files {
            let first = directories[0];
            let last = directories[directories.len() - 1];
            let Range { start, .. } = first.range();
            let Range { end, .. } = last.range();
            let keys: Vec<_> = directories.iter().map(|one| self.key(one)).collect();
            if self.store.with_cache(|cache| {
                !cache.has_room_for(end - start) || keys.iter().all(|key| cache.get(key).is_some())
            }) {
                continue;
            }
            let bytes = self
                .store
                .read(TableFile { table: self.name, number: first.file }, Some(start..end))
                .await?;
            for (directory, key) in directories.iter().zip(keys) {
                let directory = directory.verify(self.name, &bytes, start)?;
                self.store.with_cache(|cache| cache.insert(key, &directory));
            }
        }
        Ok(())
    }

    /// The first `most` entries from `low` up to `high`, or from `high` down to `low`.
    pub(super) async fn entries(
        &mut self,
        (low, high): (TableEntry, TableEntry),
        order: Order,
        most: usize,
    ) -> Result<Vec<TableEntry>, TableError> {
        let next = |pointers: &Pointers, indexes: &mut Range<usize>| match order {
            Order::OldestFirst => pointers.get(indexes.next()?),
            Order::NewestFirst => pointers.get(indexes.next_back()?),
        };
        let mut found = Vec::new();
        let mut directories = self.root.between(low, high);
        while let Some(directory) = next(&self.root, &mut directories) {
            let directory = Directory::decode(self.name, self.load(directory).await?)?;
            if low.0 == high.0 && !directory.may_have(low.0) {
                continue;
            }
            let mut blocks = directory.blocks.between(low, high);
            while let Some(block) = next(&directory.blocks, &mut blocks) {
                let before = found.len();
                decode_block(self.name, &self.load(block).await?, |entry| {
                    if low <= entry && entry <= high {
                        found.push(entry);
                    }
                    entry < high && (found.len() < most || order == Order::NewestFirst)
                })?;
                if order == Order::NewestFirst {
                    found[before..].reverse();
                }
                if found.len() >= most {
                    found.truncate(most);
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    fn key(&self, pointer: &Pointer) -> BlockKey {
        let Pointer { file, offset, checksum, .. } = *pointer;
        BlockKey { table: self.name, file, offset, checksum }
    }

    async fn load(&mut self, pointer: Pointer) -> Result<Bytes, TableError> {
        let key = self.key(&pointer);
        if let Some(bytes) = self.store.with_cache(|cache| cache.get(&key)) {
            return Ok(bytes);
        }
        let file = TableFile { table: self.name, number: pointer.file };
        let bytes = self.store.read(file, Some(pointer.range())).await?;
        let bytes = pointer.verify(self.name, &bytes, pointer.offset.into())?;
        self.store.with_cache(|cache| cache.insert(key, &bytes));
        Ok(bytes)
    }
}
