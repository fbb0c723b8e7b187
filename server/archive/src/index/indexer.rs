//! Builds the archive's index for the partitions that a node serves.
//!
//! Only trimmed records are searched in the archive, so a partition is indexed from its first trim on. The indexer then
//! covers everything that is archived, and returns before the trims have caught up with it.
//!
//! Two nodes may index one log at once. Each table is correct by itself, and checksums detect one with files of both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use waltz_client::operator::PartitionStatus;
use waltz_client::tools::explain;
use waltz_client::{Client, ClientConfig, NoDatabase};
use waltz_core::cluster::listed_archive_hold;
use waltz_core::id::{Mark, PartitionId, TransactionId};
use waltz_core::index::{
    Geometry, TableEntry, TableError, TableFile, TableName, Terms, cover, merge, to_merge, write,
};
use waltz_runtime::{Clock, Runtime};

use super::search::UNINDEXED;
use super::{Tables, discard, of_store};
use crate::read::resolver::Resolver;
use crate::store::index_files::IndexSource;
use crate::{Archive, ArchiveStatistics, ArchiverConfig, LogName, PIECE_BYTES};

/// The longest pause between two rounds of the indexer.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// After a failure, or after it has looked for lost tables, the indexer waits so many pauses before it does so again.
const RETRY_PAUSES: u32 = 15;
/// How often a node that only reads the archive checks whether a search has missed the index.
const READER_POLL: Duration = Duration::from_secs(1);
/// How long such a node waits after it has indexed.
const READER_REST: Duration = Duration::from_secs(15);
/// How long a node that only reads the archive waits after a failure. Its credentials may not allow it to write.
const READER_RETRY: Duration = Duration::from_secs(3600);
/// A new table ends at the latest after reading so many full objects.
const OBJECTS_PER_TABLE: u64 = 16;

/// Keeps the index up to date until it is dropped, which is safe at any point. `client` is a client of all logs, and
/// `statistics` is shared with the node's reader.
pub async fn run_indexer(
    config: ArchiverConfig,
    client: &Client,
    store: &impl IndexSource,
    statistics: &ArchiveStatistics,
) {
    let clock = client.clock();
    let pause = config.lag.min(LONGEST_PAUSE);
    let least = (UNINDEXED * config.sizes.bytes / PIECE_BYTES as u64).max(1);
    // For each partition and session: the log's start and the archive's end when it was last indexed.
    let mut indexed = BTreeMap::new();
    let mut missed = 0;
    let mut recheck_at = clock.now();
    loop {
        clock.sleep(pause).await;
        let Ok(status) = client.status(Some(config.node)).await else { continue };
        let mut before = std::mem::take(&mut indexed);
        if statistics.unindexed_searches() > missed && clock.now() >= recheck_at {
            missed = statistics.unindexed_searches();
            recheck_at = clock.now() + RETRY_PAUSES * pause;
            before.clear();
        }
        for PartitionStatus { partition, session, start, consumers, open, .. } in status.partitions
        {
            let archived = listed_archive_hold(&consumers)
                .filter(|_| open)
                .map_or(0, |(_, mark)| mark.count());
            let (from, upto) = before.remove(&(partition, session)).unwrap_or((0, 0));
            indexed.insert((partition, session), (from, upto));
            if start.count() <= u64::midpoint(from, upto) || archived < upto + least {
                continue;
            }
            match index_partition(config, client, store, partition).await {
                Ok(()) => _ = indexed.insert((partition, session), (start.count(), archived)),
                Err(error) => {
                    tracing::warn!(
                        "the archive's index can't be written, so searches of trimmed transactions may be slow: {error}"
                    );
                    clock.sleep(RETRY_PAUSES * pause).await;
                }
            }
        }
    }
}

/// Indexes an archive that a command writes, for a node that only reads it. It sends no request until one of the node's
/// searches has found no index, and runs until it is dropped. `client` configures a client of all logs.
pub async fn index_on_demand(
    config: ArchiverConfig,
    runtime: impl Runtime,
    client: ClientConfig,
    archive: &Archive,
    statistics: &ArchiveStatistics,
) {
    let clock = Clock::of(runtime.clone());
    let mut missed = 0;
    loop {
        clock.sleep(READER_POLL).await;
        if statistics.unindexed_searches() == missed {
            continue;
        }
        missed = statistics.unindexed_searches();
        match index_trimmed(config, runtime.clone(), client.clone(), archive).await {
            Ok(()) => clock.sleep(READER_REST).await,
            Err(error) => {
                tracing::warn!(
                    "the archive's index can't be written, so searches of trimmed transactions may be slow: {}",
                    explain(&error)
                );
                clock.sleep(READER_RETRY).await;
            }
        }
    }
}

/// Indexes the node's trimmed partitions, unless the archive has an owner, whose nodes do that.
async fn index_trimmed(
    config: ArchiverConfig,
    runtime: impl Runtime,
    client: ClientConfig,
    archive: &Archive,
) -> anyhow::Result<()> {
    // This fails if the archive has moved.
    archive.successor().await?;
    if archive.owner().await?.is_some() {
        return Ok(());
    }
    let client = Client::connect_on(runtime, client, NoDatabase::newest()).await?;
    for status in client.status(Some(config.node)).await?.partitions {
        if status.start > Mark::NONE {
            index_partition(config, &client, archive, status.partition).await?;
        }
    }
    Ok(())
}

async fn index_partition(
    config: ArchiverConfig,
    client: &Client,
    store: &impl IndexSource,
    partition: PartitionId,
) -> Result<(), TableError> {
    let lineages = client.lineages(Some(partition)).await.map_err(of_store)?;
    let names: Vec<_> = lineages
        .partitions
        .into_iter()
        .flat_map(|(_, lineage)| Vec::from_iter(lineage.names()))
        .collect();
    store.confirm().await.map_err(of_store)?;
    for (creation, _) in names {
        index_log(
            store,
            LogName { partition: partition.within_log(), creation },
            config.sizes.bytes,
        )
        .await?;
    }
    Ok(())
}

/// Indexes the objects of a log that no table covers. Tables are sized in proportion to `object_bytes`.
pub(crate) async fn index_log<S: IndexSource>(
    store: &S,
    log: LogName,
    object_bytes: u64,
) -> Result<(), TableError> {
    let objects = Resolver::of(log, store.list(log, TransactionId::FIRST).await.map_err(of_store)?);
    let files = store.list_index(log).await.map_err(of_store)?;
    let cache = Mutex::default();
    let mut builder = Builder {
        store: Tables { store, cache: &cache },
        geometry: Geometry::in_archive(object_bytes / 8),
        tables: cover(files.iter().filter_map(TableFile::root_of)),
        open: None,
    };
    let mut next = Mark::NONE;
    for link in objects.links() {
        next = builder.skip_indexed(next.max(Mark::before(link.object.first)));
        if next >= link.last.mark() {
            continue;
        }
        if builder
            .open
            .as_ref()
            .is_some_and(|open| open.name.upto != next || open.is_full(object_bytes))
        {
            builder.finish_table().await?;
        }
        let object = match store.read(log, link.object).await {
            // It was compacted since the listing, or else verification reports it. Its range gets no table for now.
            Err(error) if S::is_object_error(&error) => continue,
            read => read.map_err(of_store)?,
        };
        let name =
            TableName { partition: log.partition, after: next, upto: next, origin: log.creation.0 };
        let open = builder.open.get_or_insert(OpenTable {
            name,
            entries: Vec::new(),
            terms: Terms::default(),
            bytes: 0,
        });
        for record in object.views(next.next()) {
            open.terms.of(&record, |key| open.entries.push((key, record.id().0)));
        }
        next = link.last.mark();
        open.name.upto = next;
        open.bytes += object.unpacked_bytes();
    }
    builder.finish_table().await?;
    builder.remove_superseded(files).await;
    Ok(())
}

/// A table whose entries are being collected.
struct OpenTable {
    name: TableName,
    entries: Vec<TableEntry>,
    terms: Terms,
    /// The bytes of the records that were read for it.
    bytes: u64,
}

impl OpenTable {
    fn is_full(&self, object_bytes: u64) -> bool {
        size_of_val(&self.entries[..]) as u64 >= object_bytes / 2
            || self.bytes >= OBJECTS_PER_TABLE * object_bytes
    }
}

struct Builder<'a, S> {
    store: Tables<'a, S>,
    geometry: Geometry,
    tables: Vec<TableName>,
    open: Option<OpenTable>,
}

impl<S: IndexSource> Builder<'_, S> {
    /// The end of the indexed range that begins at a mark.
    fn skip_indexed(&self, mark: Mark) -> Mark {
        self.tables
            .iter()
            .fold(mark, |mark, table| if table.after <= mark { mark.max(table.upto) } else { mark })
    }

    /// Writes the open table, and does the merges that are due.
    async fn finish_table(&mut self) -> Result<(), TableError> {
        if let Some(OpenTable { name, entries, .. }) = self.open.take() {
            write(&mut self.store, name, self.geometry, entries).await?;
            self.tables = cover(self.tables.drain(..).chain([name]));
        }
        while let Some(inputs) = to_merge(&self.tables) {
            if let Err(error) = merge(&mut self.store, inputs, self.geometry).await {
                discard(self.store.store, &error).await;
                return Err(error);
            }
            let name = TableName::merged(inputs);
            self.tables = cover(self.tables.drain(..).chain([name]));
            let files = self.store.store.list_index(name.into()).await.map_err(of_store)?;
            self.remove_superseded(files).await;
        }
        Ok(())
    }

    /// Removes those of these files whose tables lie within another table, roots first.
    async fn remove_superseded(&self, files: Vec<TableFile>) {
        for file in BTreeSet::from_iter(files) {
            let contains = |other: &TableName| {
                other.after <= file.table.after && file.table.upto <= other.upto
            };
            let is_superseded =
                !self.tables.contains(&file.table) && self.tables.iter().any(contains);
            // A store that refuses removals only keeps surplus files.
            if is_superseded && self.store.store.remove_index(file).await.is_err() {
                return;
            }
        }
    }
}
