//! Imports existing data in bulk. Rows are identified by key, and each is appended exactly once, however often the import
//! is killed, run again or run twice at the same time.
//!
//! ```
//! use waltz_client::import::{ImportError, ImportOptions, ImportRow};
//! use waltz_client::{AppendRequest, Client, PartitionLocalLock, partition_of};
//!
//! # async fn example(client: Client, customers: Vec<(u64, String)>) -> Result<(), ImportError> {
//! let rows = customers.into_iter().map(|(id, name)| {
//!     let request = AppendRequest::new(name).event("registered").append_lock(PartitionLocalLock::new("customer", id));
//!     ImportRow::new(id.to_string(), partition_of(id.to_string(), 4), request)
//! });
//! let mut import = client.import(ImportOptions::new("customers")).await?;
//! import.add(rows).await?;
//! println!("{} rows are in the log", import.finish().await?.stored);
//! # Ok(())
//! # }
//! ```

// A run first reads which rows the log has (`stored`). It appends the missing ones in atomic groups, one at a time for each
// partition. Every row writes the import's lock, and a group is sent at the mark up to which the run knows all rows. So
// the group commits only if no other run has appended in between. After a conflict the run reads the new rows, and leaves
// them out. The same happens to a group that a killed run had in flight, so no outcome has to be resolved.
mod error;
mod filter;
mod format;
mod stored;

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, SystemTime};

pub use error::ImportError;
use format::Prepared;
use futures_util::future::join_all;
use stored::StoredRows;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::wire::Version;

use crate::connection::client::Client;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::context::AppendRequest;
use crate::values::envelope::is_valid_name;
use crate::values::error::{AppendError, ClientError, RefusedAppend};
use crate::workers::OldWorkers;

/// A batch, the rows that are in memory at a time, ends at so many rows or bytes.
const BATCH_ROWS: usize = 4096;
const BATCH_BYTES: usize = 4 << 20;
/// The wait after a server was busy.
const BACKOFF: Duration = Duration::from_millis(20);

/// The rows that still have to be appended to each partition, in the order of the source. No list is empty.
type Batch = BTreeMap<PartitionId, Vec<Prepared>>;

/// The settings of an [`Import`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportOptions {
    id: String,
    makes_jobs: bool,
    since: BTreeMap<PartitionId, Mark>,
    group_bytes: usize,
    filter_bytes: usize,
}

impl ImportOptions {
    /// Names the import, with 1 to 48 letters, digits, `-`, `_` and `.`. Runs with the same id are one import. Under
    /// another id, the same rows would be appended again.
    pub fn new(id: impl Into<String>) -> Self {
        Self {
            id: id.into(),
            makes_jobs: false,
            since: BTreeMap::new(),
            group_bytes: 512 << 10,
            // Of 10 million keys, 0.4% are false positives.
            filter_bytes: 16 << 20,
        }
    }

    /// Lets workers treat the imported events as jobs. By default they don't. All runs must make the same choice.
    #[must_use]
    pub fn jobs(self, makes_jobs: bool) -> Self {
        Self { makes_jobs, ..self }
    }

    /// Declares that the import has no rows up to this mark of a partition, so that the log may be trimmed up to there.
    /// The mark must have been read before the **first** run.
    #[must_use]
    pub fn since(mut self, partition: PartitionId, mark: Mark) -> Self {
        self.since.insert(partition, mark);
        self
    }

    /// Uses small groups and a filter that is soon full, for Waltz's own tests.
    #[doc(hidden)]
    #[must_use]
    pub fn tiny(self) -> Self {
        Self { group_bytes: 1 << 10, filter_bytes: 32, ..self }
    }
}

/// One row of an import, which becomes one transaction.
#[derive(Debug, Clone)]
pub struct ImportRow {
    key: String,
    partition: PartitionId,
    request: AppendRequest,
    time: Option<SystemTime>,
}

impl ImportRow {
    /// Creates a row. `key` identifies it within the import, as a primary key does; the log stores only hashes of it.
    /// Every run must choose the same partition for a key.
    ///
    /// The request may have a header, an event, labels, append locks and tags. Its mark, timeout and retries are ignored.
    pub fn new(key: impl Into<String>, partition: PartitionId, request: AppendRequest) -> Self {
        Self { key: key.into(), partition, request, time: None }
    }

    /// Sets when the event originally happened. Readers get it from
    /// [`Transaction::original_time`](crate::Transaction::original_time).
    #[must_use]
    pub fn time(self, time: SystemTime) -> Self {
        Self { time: Some(time), ..self }
    }
}

/// How far a run of an import has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ImportProgress {
    /// The rows that this run has taken from its source.
    pub read: u64,
    /// The rows that this run has appended. The keys of the others were in the log already.
    pub appended: u64,
    /// The import's rows in the log, from all runs. If it is less than `read`, the source repeats keys.
    pub stored: u64,
}

/// One run of an import. Created by [`Client::import`].
#[derive(Debug)]
pub struct Import {
    stored: StoredRows,
    old_workers: OldWorkers,
    /// The size of a group. It shrinks if a server refuses one.
    group_bytes: usize,
    read: u64,
    appended: u64,
}

/// # Importing existing data
impl Client {
    /// Begins or continues an import, and reads which of its rows the log has. The rows' partitions must be mounted. A
    /// client with callbacks imports only as fast as it applies, so prefer one without.
    ///
    /// # Errors
    /// When the options are invalid, or the log can't be read. [`ImportError::Trimmed`] if a part of the log is trimmed
    /// and not archived, unless [`ImportOptions::since`] covers it.
    pub async fn import(&self, options: ImportOptions) -> Result<Import, ImportError> {
        let id = &options.id;
        if !is_valid_name(id) {
            return Err(ImportError::Invalid(format!(
                "the id of an import has 1 to 48 letters, digits, `-`, `_` and `.`, unlike {id:?}"
            )));
        }
        if self.status_with_version(None).await?.1 < Version::HOLDS {
            return Err(ImportError::Invalid(format!(
                "import {id:?} needs protocol 14; upgrade all nodes, and run `waltz admin cluster upgrade`"
            )));
        }
        let group_bytes = options.group_bytes;
        let mut stored = StoredRows::new(self.clone(), options);
        stored.read_new_partitions().await?;
        Ok(Import { stored, old_workers: OldWorkers::default(), group_bytes, read: 0, appended: 0 })
    }
}

impl Import {
    /// Appends the rows whose keys the log lacks, and returns once they are committed. The rows of a partition keep
    /// their order. Of rows with the same key, the first is taken, and their contents are not compared.
    ///
    /// The iterator may be of any length. To show progress or to read from a stream, call this for each few thousand
    /// rows. It is cancel safe, and continues through failovers.
    ///
    /// # Errors
    /// When a row is invalid, a worker of version 0.1.2 would run the rows, or the cluster does not answer in time.
    pub async fn add(
        &mut self,
        rows: impl IntoIterator<Item = ImportRow>,
    ) -> Result<ImportProgress, ImportError> {
        let mut rows = rows.into_iter().fuse();
        loop {
            let (batch, read) = self.take_batch(&mut rows)?;
            if batch.is_empty() {
                return Ok(self.progress());
            }
            self.import_batch(batch).await?;
            self.read = read;
        }
    }

    /// The progress so far. Before the first row, it tells how many rows earlier runs have appended.
    pub fn progress(&self) -> ImportProgress {
        ImportProgress { read: self.read, appended: self.appended, stored: self.stored.count }
    }

    /// Ends this run, and counts the rows of concurrent runs too. It logs a warning if the source has repeated keys.
    ///
    /// # Errors
    /// When the log can't be read, or has lost transactions since the run began. [`ImportError::Duplicate`] if a
    /// concurrent run has put a key into another partition.
    pub async fn finish(mut self) -> Result<ImportProgress, ImportError> {
        self.stored.catch_up_everywhere().await?;
        let progress = self.progress();
        if progress.read > progress.stored {
            let (import, repeats) = (&*self.stored.format.id, progress.read - progress.stored);
            tracing::warn!(
                import,
                "{repeats} rows were left out, because earlier rows have their keys"
            );
        }
        Ok(progress)
    }

    /// Also returns the number of the last row that it has taken.
    fn take_batch(
        &self,
        rows: &mut dyn Iterator<Item = ImportRow>,
    ) -> Result<(Batch, u64), ImportError> {
        let mut number = self.read;
        // The map is never iterated, so its random order has no effect.
        let (mut batch, mut partitions, mut bytes) = (Batch::new(), HashMap::new(), 0);
        while partitions.len() < BATCH_ROWS
            && bytes < BATCH_BYTES
            && let Some(row) = rows.next()
        {
            number += 1;
            let partition = row.partition;
            let row = self.stored.format.prepare(number, row)?;
            match partitions.insert(row.key.clone(), partition) {
                Some(earlier) if earlier != partition => {
                    return Err(moved(&row, partition, earlier));
                }
                Some(_) => {}
                None => {
                    bytes += row.bytes;
                    batch.entry(partition).or_default().push(row);
                }
            }
        }
        Ok((batch, number))
    }

    async fn import_batch(&mut self, mut batch: Batch) -> Result<(), ImportError> {
        self.stored.read_new_partitions().await?;
        if let Some((partition, rows)) = batch.last_key_value()
            && self.stored.mark(*partition).is_none()
        {
            return Err(rows[0].refused(format!("the log has no partition {}", partition.0)));
        }
        self.remove_stored_rows(&mut batch).await?;
        self.check_workers(&batch).await?;
        while !batch.is_empty() {
            let conflicts = self.append_groups(&mut batch).await?;
            for partition in &conflicts {
                self.stored.catch_up(*partition).await?;
            }
            if !conflicts.is_empty() {
                self.remove_stored_rows(&mut batch).await?;
            }
        }
        Ok(())
    }

    async fn remove_stored_rows(&self, batch: &mut Batch) -> Result<(), ImportError> {
        let mut searches = Vec::new();
        for (partition, rows) in batch.iter_mut() {
            searches.push(self.remove_stored_rows_of(*partition, rows));
        }
        join_all(searches).await.into_iter().collect::<Result<(), _>>()?;
        batch.retain(|_, rows| !rows.is_empty());
        Ok(())
    }

    async fn remove_stored_rows_of(
        &self,
        partition: PartitionId,
        rows: &mut Vec<Prepared>,
    ) -> Result<(), ImportError> {
        let keys_of = |rows: &[Prepared]| rows.iter().map(|row| row.lock).collect::<Vec<_>>();
        let mut is_stored = self.stored.find(partition, &keys_of(rows)).await?.into_iter();
        rows.retain(|_| is_stored.next() == Some(false));
        match self.stored.find_elsewhere(partition, &keys_of(rows)).await? {
            Some((index, other)) => Err(moved(&rows[index], partition, other)),
            None => Ok(()),
        }
    }

    async fn check_workers(&mut self, batch: &Batch) -> Result<(), ImportError> {
        if self.stored.format.makes_jobs || batch.is_empty() {
            return Ok(());
        }
        self.old_workers.refresh(&self.stored.client).await?;
        for event in batch.values().flatten().filter_map(|row| row.request.draft.labels.event()) {
            if let Some(worker) = self.old_workers.with_event(event) {
                return Err(ImportError::OldWorker { worker: worker.into(), event: event.into() });
            }
        }
        Ok(())
    }

    /// Sends one group to each partition, and removes the committed rows. Returns the partitions with conflicts.
    async fn append_groups(&mut self, batch: &mut Batch) -> Result<Vec<PartitionId>, ImportError> {
        let mut appends = Vec::new();
        for (partition, rows) in batch.iter() {
            appends.push(self.append_group(*partition, rows));
        }
        let outcomes = join_all(appends).await;
        let (mut conflicts, mut is_busy) = (Vec::new(), false);
        for ((&partition, rows), (length, outcome)) in batch.iter_mut().zip(outcomes) {
            match outcome.map_err(|error| (kind_of(&error), error)) {
                Ok(last) => {
                    self.stored.appended(partition, &rows[..length], last);
                    self.appended += length as u64;
                    rows.drain(..length);
                }
                // If the attempt in doubt has committed or still does, the next one conflicts with it.
                Err((ErrorKind::Conflict(_) | ErrorKind::InDoubt(Some(_)), _)) => {
                    conflicts.push(partition)
                }
                Err((ErrorKind::Busy, _)) => is_busy = true,
                Err((ErrorKind::TooLarge, error)) if length == 1 => {
                    return Err(rows[0].refused(error));
                }
                Err((ErrorKind::TooLarge, _)) => {
                    let bytes: usize = rows[..length].iter().map(|row| row.bytes).sum();
                    self.group_bytes = self.group_bytes.min(bytes / 2);
                }
                Err((_, error)) => return Err(error.into()),
            }
        }
        batch.retain(|_, rows| !rows.is_empty());
        if is_busy {
            self.stored.client.pause(BACKOFF).await.map_err(ClientError::from)?;
        }
        Ok(conflicts)
    }

    /// Appends as many of the first rows as fit a group, and at least one. Returns their number with the outcome.
    async fn append_group(
        &self,
        partition: PartitionId,
        rows: &[Prepared],
    ) -> (usize, Result<TransactionId, AppendError>) {
        let (mut group, mut length, mut bytes) = (rows[0].request.clone(), 1, rows[0].bytes);
        while let Some(row) = rows.get(length).filter(|row| bytes + row.bytes <= self.group_bytes) {
            group = group.followed_by(row.request.clone());
            (length, bytes) = (length + 1, bytes + row.bytes);
        }
        let mark = self.stored.mark(partition).expect("the batch has only known partitions");
        let append =
            self.stored.client.append_when_ready(partition, group.at(mark).retries(u32::MAX));
        (length, append.await.await)
    }
}

fn kind_of(error: &AppendError) -> ErrorKind {
    match error {
        // The append has waited for room, so the group alone exceeds the client's limit.
        AppendError::Refused(RefusedAppend::TooManyPending(_)) => ErrorKind::TooLarge,
        other => other.kind(),
    }
}

fn moved(row: &Prepared, partition: PartitionId, earlier: PartitionId) -> ImportError {
    row.refused(format!(
        "it names partition {}, but its key already belongs to partition {}; choose the partition as before, or make the keys unique",
        partition.0, earlier.0
    ))
}
