//! Knows which rows of an import are in the log, in bounded memory.
//!
//! Invariant: the filter has the key of every row up to each partition's mark. So a key that it lacks is new, and only
//! the others are looked up in the log's index, which compares digests.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;

use super::filter::KeyFilter;
use super::format::{Format, Outline, Prepared};
use super::{ImportError, ImportOptions};
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::reading::newest::unread;
use crate::reading::search::History;
use crate::values::error::FeedError;
use crate::values::planted::ClientBug;

/// The most keys that a server takes in one request.
const KEYS_PER_LOOKUP: usize = 64;

#[derive(Debug, Clone, Copy, Default)]
struct Partition {
    /// The log that the marks belong to, once it was read.
    log: Option<CreationId>,
    mark: Mark,
    /// The mark before the import's first row, if the partition has any.
    before_rows: Option<Mark>,
}

impl Partition {
    fn history(&self) -> HistoryOptions {
        self.log.into_iter().fold(HistoryOptions::new(), HistoryOptions::log)
    }
}

#[derive(Debug)]
pub(super) struct StoredRows {
    pub(super) client: Client,
    pub(super) format: Format,
    /// How many rows are known to be in the log.
    pub(super) count: u64,
    since: BTreeMap<PartitionId, Mark>,
    partitions: Vec<Partition>,
    filter: KeyFilter,
}

impl StoredRows {
    pub(super) fn new(client: Client, options: ImportOptions) -> Self {
        Self {
            format: Format::new(options.id, options.makes_jobs, client.planted),
            client,
            count: 0,
            since: options.since,
            partitions: Vec::new(),
            filter: KeyFilter::new(options.filter_bytes),
        }
    }

    /// The mark up to which all rows of a partition are known, or `None` if there is no such partition.
    pub(super) fn mark(&self, partition: PartitionId) -> Option<Mark> {
        self.partitions.get(partition.0 as usize).map(|known| known.mark)
    }

    pub(super) fn marks(&self) -> Vec<Mark> {
        self.partitions.iter().map(|known| known.mark).collect()
    }

    /// Notes a group of this run. It was conditional on the partition's mark, so no other run has rows in between.
    pub(super) fn appended(
        &mut self,
        partition: PartitionId,
        rows: &[Prepared],
        last: TransactionId,
    ) {
        let known = &mut self.partitions[partition.0 as usize];
        let count = rows.len() as u64;
        known.before_rows.get_or_insert(Mark::before(TransactionId(last.0 + 1 - count)));
        known.mark = last.mark();
        rows.iter().for_each(|row| self.filter.insert(row.lock.id()));
        self.count += count;
    }

    /// Reads the partitions that have not been read yet: at first all, and later the ones that were added.
    pub(super) async fn read_new_partitions(&mut self) -> Result<(), ImportError> {
        let count = self.partitions.len().max(self.client.partitions() as usize);
        self.partitions.resize(count, Partition::default());
        for index in 0..count {
            if self.partitions[index].log.is_none() {
                self.catch_up(PartitionId(index as u32)).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn catch_up_everywhere(&mut self) -> Result<(), ImportError> {
        for index in 0..self.partitions.len() {
            self.catch_up(PartitionId(index as u32)).await?;
        }
        self.read_new_partitions().await
    }

    /// Reads the rows that other runs have appended after the partition's mark.
    pub(super) async fn catch_up(&mut self, partition: PartitionId) -> Result<(), ImportError> {
        let index = partition.0 as usize;
        let query = self.format.query();
        let since = self.since.get(&partition).copied().unwrap_or(Mark::NONE);
        let ignores_trim = self.client.planted.has(ClientBug::ImportIgnoresTrim);
        let mut options = self.partitions[index].history().partial();
        loop {
            let rest = options.clone().after(self.partitions[index].mark);
            let page = match self.client.history_with(partition, &query, rest).await {
                Err(FeedError::Trimmed { start, .. })
                    if start > self.partitions[index].mark && (start <= since || ignores_trim) =>
                {
                    self.partitions[index].mark = start;
                    continue;
                }
                Err(FeedError::Trimmed { start, .. }) => {
                    return Err(ImportError::Trimmed {
                        partition,
                        start,
                        ends: self.ends().await?,
                    });
                }
                page => page?,
            };
            // Such a mark would excuse the trimming of this import's own rows.
            if since > page.newest {
                return Err(ImportError::Invalid(format!(
                    "`since` is {since} for partition {}, which ends at {}",
                    partition.0, page.newest
                )));
            }
            self.add_page(partition, &page).await?;
            if page.mark >= page.newest {
                self.partitions[index].log = Some(page.log);
                return Ok(());
            }
            options = options.log(page.log).upto(page.newest);
        }
    }

    async fn add_page(
        &mut self,
        partition: PartitionId,
        page: &History,
    ) -> Result<(), ImportError> {
        let mut ids = Vec::new();
        let mut keys = Vec::new();
        for stored in &page.transactions {
            if let Some(key) = self.format.key_lock(stored) {
                self.format.check_jobs(stored)?;
                ids.push(stored.id());
                keys.push(key);
            }
        }
        if let Some((index, other)) = self.find_elsewhere(partition, &keys).await? {
            return Err(ImportError::Duplicate {
                partition,
                id: ids[index],
                other: other.partition,
            });
        }
        let known = &mut self.partitions[partition.0 as usize];
        known.before_rows = known.before_rows.or(ids.first().copied().map(Mark::before));
        known.mark = page.mark;
        keys.iter().for_each(|key| self.filter.insert(key.id()));
        self.count += keys.len() as u64;
        Ok(())
    }

    pub(super) fn may_have(&self, key: PartitionLocalLock) -> bool {
        self.filter.may_contain(key.id())
    }

    /// Returns for each key the row that the partition has, up to the partition's mark.
    pub(super) async fn find(
        &self,
        partition: PartitionId,
        keys: &[PartitionLocalLock],
    ) -> Result<Vec<Option<Outline>>, ImportError> {
        let mut found = vec![None; keys.len()];
        let suspects: Vec<_> =
            (0..keys.len()).filter(|index| self.may_have(keys[*index])).collect();
        let mut lookups = Vec::new();
        for chunk in suspects.chunks(KEYS_PER_LOOKUP) {
            lookups.push(self.look_up(partition, chunk.iter().map(|index| keys[*index]).collect()));
        }
        let answers = try_join_all(lookups).await?;
        for (index, row) in suspects.into_iter().zip(answers.concat()) {
            found[index] = row;
        }
        Ok(found)
    }

    /// Finds a key whose row is in another partition. Returns its index and that row.
    pub(super) async fn find_elsewhere(
        &self,
        partition: PartitionId,
        keys: &[PartitionLocalLock],
    ) -> Result<Option<(usize, Outline)>, ImportError> {
        let indexes: Vec<_> = (0..keys.len()).filter(|index| self.may_have(keys[*index])).collect();
        let suspects: Vec<_> = indexes.iter().map(|index| keys[*index]).collect();
        for other in (0..self.partitions.len() as u32).map(PartitionId) {
            if other != partition
                && let found = self.find(other, &suspects).await?
                && let Some(first) =
                    indexes.iter().zip(found).find_map(|(index, row)| Some((*index, row?)))
            {
                return Ok(Some(first));
            }
        }
        Ok(None)
    }

    async fn look_up(
        &self,
        partition: PartitionId,
        keys: Vec<PartitionLocalLock>,
    ) -> Result<Vec<Option<Outline>>, FeedError> {
        let known = self.partitions[partition.0 as usize];
        let Some(before_rows) = known.before_rows else { return Ok(vec![None; keys.len()]) };
        let query = Query::any_of_keys(&[], &keys).expect("one request is within the limits");
        let range = known.history().after(before_rows).upto(known.mark);
        let history = self.client.history_with(partition, &query, range).await?;
        let stored: Vec<_> = history
            .transactions
            .iter()
            .filter_map(|row| Some((self.format.key_lock(row)?, row)))
            .collect();
        let row_of = |key| stored.iter().find(|(lock, _)| lock.has_key_of(key));
        Ok(keys.into_iter().map(|key| row_of(key).map(|(_, row)| Outline::of(row))).collect())
    }

    async fn ends(&self) -> Result<Vec<(PartitionId, TransactionId)>, FeedError> {
        let mut ends = Vec::new();
        for partition in (0..self.partitions.len() as u32).map(PartitionId) {
            let end = self.client.end_of(partition).await.map_err(unread)?;
            ends.extend(end.id().map(|id| (partition, id)));
        }
        Ok(ends)
    }
}
