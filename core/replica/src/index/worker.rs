//! Carries out index jobs on blocking files.

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use waltz_io::index::{
    BundleExtent, Candidates, IndexEvent, IndexJob, StoredCandidates, TableError, TableFile,
    TableName,
};
use waltz_protocol::search::{Order, Search};

use crate::index::{BlockCache, GRAIN, Table, TableStore, merge, write};

/// The most ranges of candidates that a lookup returns.
const RANGES: u64 = 1024;
/// How many ranges a lookup returns beyond the search's limit, because some candidates may not match.
const SPARE_RANGES: u64 = 16;

/// The files of a node's tables. Calls block, and errors are texts for the operator's log.
pub trait IndexFiles: Send {
    /// All files of tables, or none if they can't be listed.
    fn list(&mut self) -> Vec<TableFile>;
    /// Reads a range of a file, or all of it.
    fn read(&mut self, file: TableFile, range: Option<Range<u64>>) -> Result<Bytes, String>;
    /// Creates or replaces a file, durably. A root must appear atomically.
    fn write(&mut self, file: TableFile, bytes: Bytes) -> Result<(), String>;
    /// Removes a file, if that is possible.
    fn remove(&mut self, file: TableFile);
    /// Closes all files that are kept open for reading.
    fn close(&mut self);
}

/// Carries out the jobs of one or more lanes.
#[derive(Debug, Clone, Default)]
pub struct IndexWorker {
    cache: BlockCache,
}

impl IndexWorker {
    /// Runs a job to its end, and returns its answer if it has one.
    pub fn run(&mut self, job: IndexJob, files: &mut dyn IndexFiles) -> Option<IndexEvent> {
        let mut store = Store { files, cache: &mut self.cache };
        let running = pin!(store.run(job));
        match running.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(event) => event,
            Poll::Pending => unreachable!("blocking files are always ready"),
        }
    }
}

struct Store<'a> {
    files: &'a mut dyn IndexFiles,
    cache: &'a mut BlockCache,
}

impl Store<'_> {
    async fn run(&mut self, job: IndexJob) -> Option<IndexEvent> {
        match job {
            IndexJob::List => {
                let complete: BTreeSet<_> =
                    self.files.list().iter().filter_map(TableFile::root_of).collect();
                self.remove(|table| !complete.contains(table));
                Some(IndexEvent::Listed { tables: complete.into_iter().collect() })
            }
            IndexJob::Write { table, geometry, entries } => Some(IndexEvent::Written {
                table,
                result: write(self, table, geometry, entries).await,
            }),
            IndexJob::Merge { tables, geometry } => {
                let result = merge(self, &tables, geometry).await;
                Some(IndexEvent::Merged { table: TableName::merged(&tables), result })
            }
            IndexJob::Lookup { number, tables, search, cache_bytes } => {
                self.cache.set_bound(cache_bytes);
                let result = self.look_up(&tables, &search).await;
                Some(IndexEvent::Found { number, result, cache_bytes: self.cache.bytes() })
            }
            IndexJob::Forget { tables } => {
                self.files.close();
                self.cache.forget(|table| tables.contains(table));
                None
            }
            IndexJob::Remove { tables } => {
                self.remove(|table| tables.contains(table));
                None
            }
        }
    }

    fn remove(&mut self, is_gone: impl Fn(&TableName) -> bool) {
        // In this order, each root goes before the other files of its table.
        let files: BTreeSet<_> =
            self.files.list().into_iter().filter(|file| is_gone(&file.table)).collect();
        files.into_iter().for_each(|file| self.files.remove(file));
    }

    async fn look_up(
        &mut self,
        tables: &[TableName],
        search: &Search,
    ) -> Result<StoredCandidates, TableError> {
        let most = search.limit.saturating_add(SPARE_RANGES).min(RANGES) as usize;
        let mut candidates = Candidates::none(search);
        let mut extents = Vec::new();
        for &name in tables {
            let mut table = Table::open(self, name).await?;
            let known = candidates.ranges().count();
            let goes_on = candidates.extend(table.candidates(search).await?, most);
            // Long ranges are read in whole runs.
            for ids in
                candidates.ranges().skip(known).filter(|ids| ids.last.0 - ids.first.0 < 4 * GRAIN)
            {
                let count = (ids.last.0 - ids.first.0) as usize + 1;
                for entry in
                    table.entries(BundleExtent::bounds(ids), Order::OldestFirst, count).await?
                {
                    let extent = BundleExtent::decode(entry);
                    extents.push(extent);
                    if extent.last >= ids.last {
                        break;
                    }
                }
            }
            if !goes_on {
                break;
            }
        }
        extents.sort_unstable();
        Ok(StoredCandidates { candidates, extents })
    }
}

impl TableStore for Store<'_> {
    async fn read(
        &mut self,
        file: TableFile,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, TableError> {
        let read = self.files.read(file, range);
        read.map_err(|error| {
            TableError::Damaged(file.table, format!("file {} can't be read: {error}", file.number))
        })
    }

    async fn write(&mut self, file: TableFile, bytes: Bytes) -> Result<(), TableError> {
        self.files
            .write(file, bytes)
            .map_err(|error| TableError::Store(format!("could not write {file}: {error}")))
    }

    fn with_cache<T>(&mut self, access: impl FnOnce(&mut BlockCache) -> T) -> T {
        access(self.cache)
    }
}
