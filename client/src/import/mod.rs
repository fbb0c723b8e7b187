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
mod database;
mod entity_rows;
mod error;
mod filter;
mod format;
mod rehearsal;
mod stored;

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, SystemTime};

use entity_rows::EntityKinds;
pub use error::ImportError;
use format::{Doubt, Outline, Prepared};
use futures_util::future::join_all;
use rehearsal::Rehearsal;
use stored::StoredRows;
use waltz_core_client::gate::Entrance;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};

use crate::connection::client::Client;
use crate::values::callbacks::ClientCallbacks;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::context::AppendRequest;
use crate::values::envelope::is_valid_name;
use crate::values::error::{AppendError, ClientError};
use crate::values::planted::ClientBug;

/// A batch, the rows that are in memory at a time, ends at so many rows or bytes.
const BATCH_ROWS: usize = 4096;
const BATCH_BYTES: usize = 4 << 20;
/// The wait after a server was busy.
const BACKOFF: Duration = Duration::from_millis(20);
/// Ends the errors that [`ImportOptions::strict`] causes.
const NOT_STRICT: &str = "turn the option `strict` off (`--no-strict` in Django)";

/// The rows that still have to be appended to each partition, in the order of the source. No list is empty.
type Batch = BTreeMap<PartitionId, Vec<Prepared>>;

/// The settings of an [`Import`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportOptions {
    id: String,
    makes_jobs: bool,
    is_strict: bool,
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
            is_strict: true,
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

    /// Whether mistakes are refused, as they are by default: a key that is repeated with other data, an entity's event
    /// that the entity would never read, or an id that seems to be a misspelling of an import that the client's
    /// database skips. A rehearsal also refuses the rows for which an import logs a warning, and rows that need the
    /// rows of another partition.
    #[must_use]
    pub fn strict(self, is_strict: bool) -> Self {
        Self { is_strict, ..self }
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
    doubt: Option<Doubt>,
}

impl ImportRow {
    /// Creates a row. `key` identifies it within the import, as a primary key does; the log stores only hashes of it.
    /// Every run must choose the same partition for a key.
    ///
    /// The request may have a header, an event, labels, append locks and tags. Its mark, timeout and retries are ignored.
    pub fn new(key: impl Into<String>, partition: PartitionId, request: AppendRequest) -> Self {
        Self { key: key.into(), partition, request, time: None, doubt: None }
    }

    /// Sets when the event originally happened. Readers get it from
    /// [`Transaction::original_time`](crate::Transaction::original_time).
    #[must_use]
    pub fn time(self, time: SystemTime) -> Self {
        Self { time: Some(time), ..self }
    }

    /// Declares that the row's meaning depends on this machine, as a time without a zone does in Python.
    #[doc(hidden)]
    #[must_use]
    pub fn doubtful(self, reason: String) -> Self {
        Self { doubt: Some(Doubt { reason, may_be_intended: true }), ..self }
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
    options: ImportOptions,
    stored: StoredRows,
    entity_kinds: EntityKinds,
    rehearsal: Option<Rehearsal>,
    /// Whether doubtful rows are imported: the option allows it, or an earlier run has imported such a row.
    accepts_doubts: bool,
    has_warned_of_doubt: bool,
    /// Whether the client's database has checked the import.
    is_announced: bool,
    /// How many rows were left out for a row with the same key and other contents.
    changed: u64,
    /// The size of a group. It shrinks if a server refuses one.
    group_bytes: usize,
    read: u64,
    appended: u64,
}

/// # Importing existing data
impl Client {
    /// Begins or continues an import, and reads which of its rows the log has. The rows' partitions must be mounted. A
    /// client with a database checks the id against the imports that the database is set to skip. It imports only as fast
    /// as it applies or skips.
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
        let mut stored = StoredRows::new(self.clone(), options.clone());
        stored.read_new_partitions().await?;
        Ok(Import {
            stored,
            entity_kinds: EntityKinds::read(self).await?,
            rehearsal: None,
            accepts_doubts: !options.is_strict,
            has_warned_of_doubt: false,
            is_announced: false,
            changed: 0,
            group_bytes: options.group_bytes,
            read: 0,
            appended: 0,
            options,
        })
    }

    /// Begins a run that appends nothing. [`Import::add`] applies the log to `copy`, which must have empty tables, and
    /// the rows that it would append. Afterwards, compare the copy with the original, and drop it.
    ///
    /// Pass all rows in one call of `add`. It applies one partition after the other, and so notices rows that need the
    /// rows of another partition. For that it holds up to 256 MiB of rows in memory. The run also keeps about 100 bytes
    /// for each row, and is not cancel safe.
    ///
    /// # Errors
    /// As for [`Self::import`]. [`ImportError::Database`] if the copy was used before.
    pub async fn rehearse_import(
        &self,
        options: ImportOptions,
        copy: impl ClientCallbacks,
    ) -> Result<Import, ImportError> {
        // A client that mounts nothing may have connected before the cluster had its partitions.
        self.all_partitions().await?;
        let mut import = self.import(options).await?;
        // The first read may have taken long. The copy should get all partitions as of about the same time.
        import.stored.catch_up_everywhere().await?;
        let ends = import.stored.marks();
        import.rehearsal = Some(Rehearsal::begin(self, copy, &ends, &import.options).await?);
        Ok(import)
    }
}

impl Import {
    /// Appends the rows whose keys the log lacks, and returns once they are committed. The rows of a partition keep
    /// their order. Of rows with the same key, the first is taken. A later one with another event is an error, and
    /// so is one with other data, unless [`ImportOptions::strict`] is off.
    ///
    /// The iterator may be of any length. To show progress or to read from a stream, call this for each few thousand
    /// rows. It is cancel safe, and continues through failovers.
    ///
    /// # Errors
    /// When a row is invalid, or the cluster does not answer in time.
    pub async fn add(
        &mut self,
        rows: impl IntoIterator<Item = ImportRow>,
    ) -> Result<ImportProgress, ImportError> {
        let progress = self.add_part(rows).await?;
        self.rehearse_held_rows().await?;
        Ok(progress)
    }

    /// Like [`Self::add`], but a rehearsal may hold the rows back until [`Self::finish`]. The bindings pass one source
    /// in many parts.
    #[doc(hidden)]
    pub async fn add_part(
        &mut self,
        rows: impl IntoIterator<Item = ImportRow>,
    ) -> Result<ImportProgress, ImportError> {
        let mut rows = rows.into_iter().fuse();
        loop {
            let (batch, read) = self.take_batch(&mut rows)?;
            if batch.is_empty() {
                self.read = read;
                return Ok(self.progress());
            }
            self.announce_batch(&batch, read).await?;
            self.import_batch(batch).await?;
            self.read = read;
        }
    }

    /// The progress so far. Before the first row, it tells how many rows earlier runs have appended.
    pub fn progress(&self) -> ImportProgress {
        let rehearsed = self.rehearsal.as_ref().map_or(0, |it| it.outlines.len() as u64);
        let appended = self.appended + rehearsed;
        let stored = self.stored.count + rehearsed;
        ImportProgress { read: self.read, appended, stored }
    }

    /// Ends this run, and counts the rows of concurrent runs too. It logs a warning if the source has repeated keys.
    ///
    /// # Errors
    /// When the log can't be read, or has lost transactions since the run began. [`ImportError::Duplicate`] if a
    /// concurrent run has put a key into another partition.
    pub async fn finish(mut self) -> Result<ImportProgress, ImportError> {
        self.rehearse_held_rows().await?;
        self.stored.catch_up_everywhere().await?;
        let progress = self.progress();
        if progress.read > progress.stored {
            let import = &*self.stored.format.id;
            let repeats = progress.read - progress.stored;
            tracing::warn!(
                import,
                "{repeats} rows were left out, because earlier rows have their keys"
            );
        }
        if self.changed > 0 {
            tracing::warn!(
                import = self.options.id,
                "{} rows were left out although they differ from the imported rows with their keys; an import never replaces a row",
                self.changed
            );
        }
        Ok(progress)
    }

    async fn rehearse_held_rows(&mut self) -> Result<(), ImportError> {
        match &mut self.rehearsal {
            Some(rehearsal) => rehearsal.apply_held_rows().await,
            None => Ok(()),
        }
    }

    /// Also returns the number of the last row that it has taken.
    fn take_batch(
        &mut self,
        rows: &mut dyn Iterator<Item = ImportRow>,
    ) -> Result<(Batch, u64), ImportError> {
        let mut number = self.read;
        // The map is never iterated, so its random order has no effect.
        let mut batch = Batch::new();
        let mut outlines = HashMap::new();
        let mut bytes = 0;
        while outlines.len() < BATCH_ROWS
            && bytes < BATCH_BYTES
            && let Some(row) = rows.next()
        {
            number += 1;
            let mut row = self.stored.format.prepare(number, row)?;
            let rehearsed = self.rehearsal.as_ref().and_then(|it| it.outlines.get(&row.lock.id()));
            if let Some(earlier) = outlines.get(&row.key).or(rehearsed) {
                self.changed += u64::from(row.check_repeat(earlier, self.options.is_strict)?);
                continue;
            }
            row.doubt = self.entity_kinds.doubt(&row).or(row.doubt.take());
            outlines.insert(row.key.clone(), row.outline());
            bytes += row.bytes;
            batch.entry(row.partition).or_default().push(row);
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
        self.check_doubts(&batch)?;
        if let Some(rehearsal) = &mut self.rehearsal {
            return rehearsal.add(batch).await;
        }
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

    async fn remove_stored_rows(&mut self, batch: &mut Batch) -> Result<(), ImportError> {
        let mut searches = Vec::new();
        for (partition, rows) in batch.iter() {
            searches.push(self.stored_rows_of(*partition, rows));
        }
        let found = join_all(searches).await;
        for (rows, found) in batch.values_mut().zip(found) {
            for (row, stored) in std::mem::take(rows).into_iter().zip(found?) {
                let Some(stored) = stored else {
                    rows.push(row);
                    continue;
                };
                self.changed += u64::from(row.check_repeat(&stored, self.options.is_strict)?);
                self.accepts_doubts |= row.doubt.is_some_and(|doubt| self.is_grave(&doubt));
            }
        }
        batch.retain(|_, rows| !rows.is_empty());
        Ok(())
    }

    /// Returns for each row the stored row with its key. Of those in other partitions, it finds only one.
    async fn stored_rows_of(
        &self,
        partition: PartitionId,
        rows: &[Prepared],
    ) -> Result<Vec<Option<Outline>>, ImportError> {
        if self.stored.client.planted.has(ClientBug::ImportTrustsFilter) {
            return Ok(rows
                .iter()
                .map(|row| self.stored.may_have(row.lock).then(|| row.outline()))
                .collect());
        }
        let keys: Vec<_> = rows.iter().map(|row| row.lock).collect();
        let mut found = self.stored.find(partition, &keys).await?;
        let (indexes, missing): (Vec<_>, Vec<_>) =
            keys.into_iter().enumerate().filter(|(index, _)| found[*index].is_none()).unzip();
        if let Some((nth, row)) = self.stored.find_elsewhere(partition, &missing).await? {
            found[indexes[nth]] = Some(row);
        }
        Ok(found)
    }

    fn is_grave(&self, doubt: &Doubt) -> bool {
        !doubt.may_be_intended || self.rehearsal.is_some()
    }

    fn check_doubts(&mut self, batch: &Batch) -> Result<(), ImportError> {
        let doubtful = batch.values().flatten().filter_map(|row| Some((row, row.doubt.as_ref()?)));
        let worst = doubtful.min_by_key(|(row, doubt)| (!self.is_grave(doubt), row.number));
        let Some((row, doubt @ Doubt { reason, .. })) = worst else { return Ok(()) };
        if self.is_grave(doubt) && !self.accepts_doubts {
            return Err(row.refused(format!("{reason}. To import it as it is, {NOT_STRICT}")));
        }
        if !std::mem::replace(&mut self.has_warned_of_doubt, true) {
            let import = &self.options.id;
            tracing::warn!(
                import,
                "row {} is imported although {reason}; later rows are not reported",
                row.number
            );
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
        let mut conflicts = Vec::new();
        let mut is_busy = false;
        for ((&partition, rows), (length, outcome)) in batch.iter_mut().zip(outcomes) {
            match outcome.map_err(|error| (error.kind(), error)) {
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

    /// Appends the first group of a partition's rows. Returns its length with the outcome.
    async fn append_group(
        &self,
        partition: PartitionId,
        rows: &[Prepared],
    ) -> (usize, Result<TransactionId, AppendError>) {
        let (length, group) = first_group(rows, self.group_bytes);
        let mark = self.stored.mark(partition).expect("the batch has only known partitions");
        let group = group.at(mark).retries(u32::MAX).accepting_inexact();
        let group = AppendRequest { entrance: Entrance::Import, ..group };
        let append = self.stored.client.append_when_ready(partition, group);
        (length, append.await.await)
    }
}

/// Joins as many of the first rows as fit `most_bytes`, and at least one. Also returns their number.
fn first_group(rows: &[Prepared], most_bytes: usize) -> (usize, AppendRequest) {
    let mut group = rows[0].request.clone();
    let mut length = 1;
    let mut bytes = rows[0].bytes;
    while let Some(row) = rows.get(length).filter(|row| bytes + row.bytes <= most_bytes) {
        group = group.followed_by(row.request.clone());
        length += 1;
        bytes += row.bytes;
    }
    (length, group)
}
