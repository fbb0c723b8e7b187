//! Finds and reads the sections of batches, so that readers see them as ordinary objects of their partitions.
//!
//! Compaction moves transactions from batches to later batches, and from there to the partitions' folders. Readers
//! list in the same order, so they miss nothing. A batch never changes, so each process reads its index once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use object_store::path::Path;
use waltz_core::time::WallTime;

use super::Archive;
use super::directory::IfExists;
use crate::format::batch::{BatchName, Section, Sections, encode, index_bytes, parse_index};
use crate::stream::StreamError;
use crate::{ArchiveError, ArchiveObject, LogName};

const FOLDER: &str = "batches";
/// The first request for a batch reads this much, which is usually all of a new one.
const HEAD_BYTES: u64 = 128 << 10;
/// These bytes stay in memory for up to this many batches.
const CACHED_HEADS: usize = 128;
const CONCURRENT_READS: usize = 8;
/// How often batches are listed while compaction removes some of them.
const MAX_LISTINGS: usize = 4;

/// The batches of the latest listing.
pub(super) type BatchCache = Mutex<BTreeMap<BatchName, Arc<Batch>>>;

/// A batch whose index was read.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) name: BatchName,
    pub(crate) sections: Vec<Section>,
    head: Bytes,
}

impl Batch {
    pub(crate) fn bytes(&self) -> u64 {
        self.sections.last().map_or(0, |last| last.place.end)
    }

    pub(crate) fn sections_of(&self, log: LogName) -> &[Section] {
        let rest = &self.sections[self.sections.partition_point(|one| one.log < log)..];
        &rest[..rest.partition_point(|one| one.log == log)]
    }
}

/// The result of listing an archive's batches.
#[derive(Debug, Default)]
pub(crate) struct BatchListing {
    /// Ascending by name.
    pub(crate) batches: Vec<Arc<Batch>>,
    /// The errors of the batches whose index is damaged.
    pub(crate) damaged: Vec<ArchiveError>,
}

impl Archive {
    /// The same archive as another process would open it, with nothing cached.
    #[must_use]
    pub fn reopened(&self) -> Self {
        Self { batches: Arc::default(), is_in_use: Arc::default(), ..self.clone() }
    }

    /// The same archive, which lists and reads only the objects in the partitions' folders.
    pub(crate) fn without_batches(&self) -> Self {
        Self { reads_batches: false, ..self.clone() }
    }

    pub(crate) async fn list_batches(&self) -> Result<BatchListing, ArchiveError> {
        for _ in 0..MAX_LISTINGS {
            // Another task may add a newer batch to the cache meanwhile, which must stay.
            let earlier: Vec<_> = self.cache().keys().copied().collect();
            let mut names: Vec<_> = self
                .notes(FOLDER)
                .await?
                .iter()
                .filter_map(|file| BatchName::parse(file))
                .collect();
            names.sort_unstable();
            let mut loads = stream::iter(names.clone())
                .map(|name| self.load_index(name))
                .buffered(CONCURRENT_READS);
            let mut listing = BatchListing::default();
            while let Some(loaded) = loads.next().await {
                match loaded {
                    Ok(batch) => listing.batches.push(batch),
                    Err(error @ ArchiveError::Damaged { .. }) => listing.damaged.push(error),
                    Err(ArchiveError::Missing { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            self.cache().retain(|name, _| {
                names.binary_search(name).is_ok() || earlier.binary_search(name).is_err()
            });
            if listing.batches.len() + listing.damaged.len() == names.len() {
                return Ok(listing);
            }
        }
        // The transactions of a removed batch are in an object that this listing may not have.
        let reason = "listed batches keep disappearing before they are read";
        let source = object_store::Error::Generic { store: "archive", source: reason.into() };
        Err(ArchiveError::Unreachable {
            action: "list",
            object: self.shown(&self.beside(FOLDER)),
            source,
        })
    }

    /// The batches that count as part of this archive's listings.
    pub(super) async fn visible_batches(&self) -> Result<Vec<Arc<Batch>>, ArchiveError> {
        Ok(if self.reads_batches { self.list_batches().await?.batches } else { Vec::new() })
    }

    async fn load_index(&self, name: BatchName) -> Result<Arc<Batch>, ArchiveError> {
        if let Some(known) = self.cache().get(&name) {
            return Ok(known.clone());
        }
        let object = self.batch_path(name);
        let mut head = self.fetch(&object, Some(0..HEAD_BYTES)).await?;
        let length = index_bytes(&head).map_err(|source| self.damaged_batch(name, source))?;
        if length > head.len() {
            head = self.fetch(&object, Some(0..length as u64)).await?;
        }
        self.remember(name, &head)
    }

    fn remember(&self, name: BatchName, head: &[u8]) -> Result<Arc<Batch>, ArchiveError> {
        let sections = parse_index(head).map_err(|source| self.damaged_batch(name, source))?;
        let mut cache = self.cache();
        let kept = if cache.len() < CACHED_HEADS { head.len().min(HEAD_BYTES as usize) } else { 0 };
        let batch = Arc::new(Batch { name, sections, head: Bytes::copy_from_slice(&head[..kept]) });
        cache.insert(name, batch.clone());
        Ok(batch)
    }

    /// A partition's sections in the batches that were listed last. It sends no request.
    pub(crate) fn known_sections(&self, log: LogName) -> Vec<(Arc<Batch>, Section)> {
        let cache = self.cache();
        let of_batch = |batch: &Arc<Batch>| {
            Vec::from_iter(batch.sections_of(log).iter().map(|one| (batch.clone(), one.clone())))
        };
        cache.values().filter(|_| self.reads_batches).flat_map(of_batch).collect()
    }

    /// The known batch that has this object, for messages.
    pub(super) fn batch_with(&self, log: LogName, object: ArchiveObject) -> Option<Path> {
        let (batch, _) =
            self.known_sections(log).into_iter().find(|(_, one)| one.object == object)?;
        Some(self.batch_path(batch.name))
    }

    /// Reads an object from any batch that has it intact. Returns `None` if no batch has it.
    pub(super) async fn get_batched(
        &self,
        log: LogName,
        object: ArchiveObject,
    ) -> Result<Option<Bytes>, ArchiveError> {
        for _ in 0..MAX_LISTINGS {
            let mut damaged = None;
            let mut has_moved = false;
            for (batch, section) in
                self.known_sections(log).into_iter().filter(|(_, one)| one.object == object)
            {
                match self.get_section(&batch, &section).await {
                    Err(ArchiveError::Missing { .. }) => has_moved = true,
                    Err(error) if error.is_of_object() => damaged = Some(error),
                    read => return read.map(Some),
                }
            }
            if !has_moved {
                return damaged.map_or(Ok(None), Err);
            }
            self.list_batches().await?;
        }
        Ok(None)
    }

    pub(crate) async fn get_section(
        &self,
        batch: &Batch,
        section: &Section,
    ) -> Result<Bytes, ArchiveError> {
        let bytes = self.get_part(batch, section.place.clone()).await?;
        section
            .cut(&bytes, section.place.start)
            .map_err(|source| self.damaged_batch(batch.name, source))
    }

    /// Reads bytes of a batch, without checking them.
    pub(crate) async fn get_part(
        &self,
        batch: &Batch,
        range: Range<u64>,
    ) -> Result<Bytes, ArchiveError> {
        match range.end <= batch.head.len() as u64 {
            true => Ok(batch.head.slice(range.start as usize..range.end as usize)),
            false => self.fetch(&self.batch_path(batch.name), Some(range)).await,
        }
    }

    /// Stores a batch under a new name, and reads it back.
    pub(crate) async fn put_batch(
        &self,
        (level, since): (u8, WallTime),
        sections: &Sections,
    ) -> Result<BatchName, ArchiveError> {
        let name = BatchName { level, since, random: (self.random)() };
        let bytes = encode(sections);
        let object = self.batch_path(name);
        self.put_object(&object, bytes.clone(), IfExists::Replaced).await?;
        self.check_written(&object, &bytes).await?;
        self.remember(name, &bytes).map(|_| name)
    }

    pub(crate) async fn remove_batch(&self, name: BatchName) -> Result<(), ArchiveError> {
        self.cache().remove(&name);
        self.delete(&self.batch_path(name)).await
    }

    pub(crate) fn damaged_batch(&self, name: BatchName, source: StreamError) -> ArchiveError {
        ArchiveError::Damaged { object: self.shown(&self.batch_path(name)), source }
    }

    fn batch_path(&self, name: BatchName) -> Path {
        self.beside(&format!("{FOLDER}/{name}"))
    }

    fn cache(&self) -> MutexGuard<'_, BTreeMap<BatchName, Arc<Batch>>> {
        self.batches.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
