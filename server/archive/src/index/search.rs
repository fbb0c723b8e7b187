//! Finds one page of a search in the archive: looks up candidates in the tables, and reads only their blocks.
//!
//! A short range without a table is scanned. A page ends before a longer one, and a search that begins there fails, so
//! that the client streams those records through a feed.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use waltz_core::id::{CreationId, IdRange, Mark, PartitionId, TransactionId};
use waltz_core::index::{Candidates, Table, TableError, TableFile, TableName, cover};
use waltz_core::io::ArchiveFailure;
use waltz_core::planted::Planted;
use waltz_core::query::{Order, Page, Search};

use super::{Tables, discard, of_store};
use crate::store::index_files::IndexSource;
use crate::{ArchiveReader, LogName, VerifiedObject};

/// The longest range without a table that a search scans.
pub(super) const UNINDEXED: u64 = 4096;
/// The requests that one search has in flight.
const CONCURRENT_REQUESTS: usize = 4;
/// The most ranges of candidates, and the most blocks of records, that one page examines.
const RANGES: usize = 1024;
const BLOCKS: usize = 64;
/// The most logs whose listings of tables are cached.
const LISTED: usize = 4096;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A part of a search's range.
#[derive(Debug, Clone, Copy)]
enum Segment {
    Indexed(TableName),
    Gap { after: Mark, upto: Mark },
}

impl Segment {
    /// Divides the range of a search, in its order.
    fn all(tables: &[TableName], search: &Search) -> Vec<Self> {
        let mut segments = Vec::new();
        let mut after = search.after;
        for table in tables.iter().filter(|table| table.overlaps(search.after, search.upto)) {
            segments
                .extend((after < table.after).then_some(Self::Gap { after, upto: table.after }));
            segments.push(Self::Indexed(*table));
            after = table.upto;
        }
        segments.extend((after < search.upto).then_some(Self::Gap { after, upto: search.upto }));
        if search.order == Order::NewestFirst {
            segments.reverse();
        }
        segments
    }

    fn unindexed(&self) -> u64 {
        match self {
            Self::Indexed(_) => 0,
            Self::Gap { after, upto } => upto.count() - after.count(),
        }
    }
}

impl<A: IndexSource> ArchiveReader<A> {
    /// The same reader, which breaks this rule in a simulation.
    #[must_use]
    pub fn with_planted(mut self, planted: Planted) -> Self {
        self.index.planted = planted;
        self
    }

    /// Returns the first page of a search that is not over, [encoded](Page::encode).
    ///
    /// # Errors
    /// When the archive lacks the first record or a candidate, has no index there, or can't be read.
    pub async fn search(
        &self,
        partition: PartitionId,
        creation: CreationId,
        mut search: Search,
    ) -> Result<Bytes, ArchiveFailure> {
        let log = LogName { partition: partition.within_log(), creation };
        let (after, upto) = self
            .unbroken_around(log, search.first_id())
            .await
            .map_err(failed)?
            .ok_or(ArchiveFailure::Lacks)?;
        search.after = search.after.max(after);
        search.upto = search.upto.min(upto);
        let mut candidates = self.candidates(log, &search, false).await;
        if let Err(TableError::Damaged(table, _)) = candidates {
            // It may only have been merged or rebuilt since it was listed.
            lock(&self.index.cache).forget(|other| *other == table);
            candidates = self.candidates(log, &search, true).await;
        }
        if let Err(error @ TableError::Damaged(..)) = &candidates {
            discard(&self.archive, error).await;
            self.statistics().searched_unindexed();
        }
        let candidates = candidates.map_err(failed)?;
        if candidates.reached() == search.empty_page().reached {
            self.statistics().searched_unindexed();
            return Err(failed("these transactions have no index yet"));
        }
        Ok(self.page(log, &search, &candidates).await?.encode())
    }

    /// Loads the filters of the tables that searches of this log have newly listed, as far as the cache has space.
    pub async fn preload_filters(&self, partition: PartitionId, creation: CreationId) {
        let log = LogName { partition: partition.within_log(), creation };
        let cold = lock(&self.index.listings)
            .get_mut(&log)
            .map(|listing| std::mem::take(&mut listing.cold));
        for name in cold.unwrap_or_default() {
            // A search that needs a filter reads it again, and handles the failure.
            if let Ok(mut table) = Table::open(&mut self.tables(), name).await {
                let _ = table.preload().await;
            }
        }
    }

    fn tables(&self) -> Tables<'_, A> {
        Tables { store: &self.archive, cache: &self.index.cache }
    }

    /// Uses the cached listing, unless it is stale or a new table may have closed a gap.
    async fn segments(
        &self,
        log: LogName,
        search: &Search,
        is_stale: bool,
    ) -> Result<Vec<Segment>, TableError> {
        if let Some(listing) = lock(&self.index.listings).get(&log).filter(|_| !is_stale) {
            let segments = Segment::all(&listing.tables, search);
            let tolerated = if search.upto <= listing.upto { UNINDEXED } else { 0 };
            if segments.iter().all(|segment| segment.unindexed() <= tolerated) {
                return Ok(segments);
            }
        }
        let files = self.archive.list_index(log).await.map_err(of_store)?;
        let tables = cover(files.iter().filter_map(TableFile::root_of));
        let mut listings = lock(&self.index.listings);
        if listings.len() >= LISTED {
            listings.clear();
        }
        let listing = listings.entry(log).or_default();
        if listing.tables != tables {
            lock(&self.index.cache)
                .forget(|table| LogName::from(*table) == log && !tables.contains(table));
            listing.cold = tables.iter().copied().collect();
            listing.tables = tables;
        }
        listing.upto = listing.upto.max(search.upto);
        Ok(Segment::all(&listing.tables, search))
    }

    async fn candidates(
        &self,
        log: LogName,
        search: &Search,
        is_stale: bool,
    ) -> Result<Candidates, TableError> {
        let segments = self.segments(log, search, is_stale).await?.into_iter();
        let lookups: Vec<_> = segments
            .take_while(|one| one.unindexed() <= UNINDEXED)
            .map(|one| self.look_up(one, search))
            .collect();
        let mut lookups = stream::iter(lookups).buffered(CONCURRENT_REQUESTS);
        let mut candidates = Candidates::none(search);
        while let Some(next) = lookups.next().await
            && candidates.extend(next?, RANGES)
        {}
        Ok(candidates)
    }

    async fn look_up(&self, segment: Segment, search: &Search) -> Result<Candidates, TableError> {
        match segment {
            Segment::Indexed(name) => {
                Table::open(&mut self.tables(), name).await?.candidates(search).await
            }
            Segment::Gap { after, upto } => {
                Ok(Candidates::unindexed(search.order, (after, upto), self.index.planted))
            }
        }
    }

    async fn page(
        &self,
        log: LogName,
        search: &Search,
        candidates: &Candidates,
    ) -> Result<Page, ArchiveFailure> {
        let loads: Vec<_> =
            candidates.ranges().map(|ids| self.first_block(log, ids, search.order)).collect();
        let mut loads =
            stream::iter(loads).buffered(search.limit.min(CONCURRENT_REQUESTS as u64) as usize);
        let mut page = PageWriter { search, records: BytesMut::new(), matches: 0 };
        let mut blocks = BTreeSet::new();
        while let Some(load) = loads.next().await {
            let (mut ids, mut block) = load?;
            loop {
                let within = IdRange {
                    first: ids.first.max(block.piece().first),
                    last: ids.last.min(block.piece().last),
                };
                blocks.insert(block.piece());
                if let Some(reached) = page.add(&block, within, blocks.len() >= BLOCKS) {
                    return Ok(Page { reached, records: page.records.freeze() });
                }
                match search.order {
                    _ if within == ids => break,
                    Order::OldestFirst => ids.first = within.last.next(),
                    Order::NewestFirst => ids.last = TransactionId(within.first.0 - 1),
                }
                (_, block) = self.first_block(log, ids, search.order).await?;
            }
        }
        Ok(Page { reached: candidates.reached(), records: page.records.freeze() })
    }

    /// Loads the block with the id of a range that a search comes to first.
    async fn first_block(
        &self,
        log: LogName,
        ids: IdRange,
        order: Order,
    ) -> Result<(IdRange, VerifiedObject), ArchiveFailure> {
        let id = if order == Order::OldestFirst { ids.first } else { ids.last };
        let block = self.with_block(log, id, VerifiedObject::clone).await.map_err(failed)?;
        Ok((ids, block.ok_or(ArchiveFailure::Lacks)?))
    }
}

fn failed(error: impl std::fmt::Display) -> ArchiveFailure {
    ArchiveFailure::Failed { reason: error.to_string() }
}

struct PageWriter<'a> {
    search: &'a Search,
    records: BytesMut,
    matches: u64,
}

impl PageWriter<'_> {
    /// Adds the matches among some ids of a block. Returns where the page ends, if it is full or `is_last` is set.
    fn add(&mut self, block: &VerifiedObject, ids: IdRange, is_last: bool) -> Option<Mark> {
        let Search { query, with_readers, order, limit, .. } = self.search;
        let is_forward = *order == Order::OldestFirst;
        let records = block.views(ids.first).take_while(|record| record.id() <= ids.last);
        let mut found: Vec<_> =
            records.filter(|record| query.may_match(record, *with_readers)).collect();
        if !is_forward {
            found.reverse();
        }
        for record in found {
            let marks = (Mark::before(record.id()), record.id().mark());
            let (before, beyond) = if is_forward { marks } else { (marks.1, marks.0) };
            if self.matches > 0 && self.records.len() + record.plain_bytes() > Page::BYTES {
                return Some(before);
            }
            self.records.extend_from_slice(&record.to_plain());
            self.matches += 1;
            if self.matches == *limit {
                return Some(beyond);
            }
        }
        is_last.then(|| if is_forward { ids.last.mark() } else { Mark::before(ids.first) })
    }
}
