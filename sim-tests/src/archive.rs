//! The archive of a simulation: the production object format and reader, on the simulated object store.

use std::fmt;
use std::ops::{AddAssign, Range};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use waltz_archive::stream::StreamError;
use waltz_archive::{
    ArchiveObject, ArchiveReader, IndexSource, LogName, ObjectSource, ObjectWriter,
};
use waltz_core::id::{CreationId, TransactionId};
use waltz_core::index::TableFile;
use waltz_core::io::{ArchiveFailure, ArchiveRead, ArchiveTicket};
use waltz_core::planted::Planted;
use waltz_core::query::Search;
use waltz_core::record::parse;
use waltz_runtime::{ArchiveEvent, ArchivePort};
use waltz_runtime_sim::{SimStore, StoreError};

/// Counts of the archive's reads and writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ArchiveUse {
    /// Archive objects written.
    pub objects: u64,
    /// Those that were removed, as another one has their records.
    pub removed: u64,
    /// Reads that nodes began.
    pub reads: u64,
    /// Those whose node ended before they did, or that had no end when the run had.
    pub unanswered: u64,
    /// Those that failed.
    pub failed: u64,
    /// Those of what it does not have.
    pub lacking: u64,
    /// Records that it gave.
    pub records: u64,
}

impl AddAssign for ArchiveUse {
    fn add_assign(&mut self, other: Self) {
        self.objects += other.objects;
        self.removed += other.removed;
        self.reads += other.reads;
        self.unanswered += other.unanswered;
        self.failed += other.failed;
        self.lacking += other.lacking;
        self.records += other.records;
    }
}

impl fmt::Display for ArchiveUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { objects, removed, reads, unanswered, failed, lacking, records } = self;
        write!(
            f,
            "archive {objects} objects ({removed} removed), {reads} reads ({records} records, {failed} failed, {lacking} \
             lacking, {unanswered} unanswered)"
        )
    }
}

/// The archive; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Archive {
    store: SimStore,
    used: Usage,
}

impl Archive {
    pub(crate) fn new(store: SimStore) -> Self {
        Self { store, used: Usage::default() }
    }

    /// What it was used for so far.
    pub(crate) fn used(&self) -> ArchiveUse {
        *self.used.lock()
    }

    /// How a node that is booted reads it.
    pub(crate) fn port(&self, planted: Planted) -> SimArchivePort<Self> {
        SimArchivePort::new(self.clone(), self.used.clone(), planted)
    }

    async fn get_range(
        &self,
        name: &str,
        Range { start, end }: Range<u64>,
    ) -> Result<Bytes, ObjectError> {
        let bytes = self.store.get(name).await.map_err(ObjectError::Store)?;
        let [start, end] = [start, end].map(|at| at.min(bytes.len() as u64) as usize);
        Ok(bytes.slice(start..end))
    }

    /// Writes an archive object, then reads it back and verifies it.
    ///
    /// # Errors
    /// When that can't be done now, in words.
    pub(crate) async fn finish(&self, log: LogName, writer: ObjectWriter) -> Result<(), String> {
        let Some((object, bytes)) = writer.end() else { return Ok(()) };
        self.write(log, object, bytes).await.map_err(|error| error.to_string())
    }
}

/// Counts the uses of an archive; clones share the counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct Usage(Arc<Mutex<ArchiveUse>>);

impl Usage {
    fn count(&self, result: &Result<Bytes, ArchiveFailure>) {
        let mut used = self.lock();
        used.unanswered -= 1;
        match result {
            Ok(bytes) => used.records += records(bytes),
            Err(ArchiveFailure::Lacks) => used.lacking += 1,
            Err(ArchiveFailure::Failed { .. }) => used.failed += 1,
        }
    }

    fn lock(&self) -> MutexGuard<'_, ArchiveUse> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Why an archive object can't be read.
#[derive(Debug)]
pub(crate) enum ObjectError {
    Store(StoreError),
    Damaged(StreamError),
}

impl fmt::Display for ObjectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(error) => error.fmt(f),
            Self::Damaged(error) => error.fmt(f),
        }
    }
}

impl ObjectSource for Archive {
    type Error = ObjectError;

    async fn list(
        &self,
        log: LogName,
        from: TransactionId,
    ) -> Result<Vec<ArchiveObject>, ObjectError> {
        let folder = folder(log);
        let names = self.store.list(&folder).await.map_err(ObjectError::Store)?;
        let objects =
            names.iter().filter_map(|name| ArchiveObject::parse(name.strip_prefix(&folder)?));
        Ok(objects.filter(|object| object.first >= from).collect())
    }

    async fn get(
        &self,
        log: LogName,
        name: ArchiveObject,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, ObjectError> {
        self.get_range(&object(log, name), range.unwrap_or(0..u64::MAX)).await
    }

    async fn put(
        &self,
        log: LogName,
        name: ArchiveObject,
        bytes: Bytes,
    ) -> Result<(), ObjectError> {
        self.store.put(&object(log, name), bytes).await.map_err(ObjectError::Store)?;
        self.used.lock().objects += 1;
        Ok(())
    }

    async fn remove(&self, log: LogName, name: ArchiveObject) -> Result<(), ObjectError> {
        self.store.remove(&object(log, name)).await.map_err(ObjectError::Store)?;
        self.used.lock().removed += 1;
        Ok(())
    }

    /// A run has one store, and nobody mounts another.
    async fn confirm(&self) -> Result<(), ObjectError> {
        Ok(())
    }

    fn damaged(&self, _: LogName, _: ArchiveObject, source: StreamError) -> ObjectError {
        ObjectError::Damaged(source)
    }

    fn is_object_error(error: &ObjectError) -> bool {
        matches!(error, ObjectError::Store(StoreError::Absent) | ObjectError::Damaged(_))
    }
}

impl IndexSource for Archive {
    async fn list_index(&self, log: LogName) -> Result<Vec<TableFile>, ObjectError> {
        let folder = format!("index/{log}/");
        let names = self.store.list(&folder).await.map_err(ObjectError::Store)?;
        Ok(names.iter().filter_map(|name| TableFile::parse(name.strip_prefix(&folder)?)).collect())
    }

    async fn get_index(&self, file: TableFile, range: Range<u64>) -> Result<Bytes, ObjectError> {
        self.get_range(&index_object(file), range).await
    }

    async fn put_index(&self, file: TableFile, bytes: Bytes) -> Result<(), ObjectError> {
        self.store.put(&index_object(file), bytes).await.map_err(ObjectError::Store)
    }

    async fn remove_index(&self, file: TableFile) -> Result<(), ObjectError> {
        self.store.remove(&index_object(file)).await.map_err(ObjectError::Store)
    }
}

fn index_object(file: TableFile) -> String {
    format!("index/{}/{file}", LogName::from(file.table))
}

fn folder(log: LogName) -> String {
    let [partition, creation] = log.folders();
    format!("{partition}/{creation}/")
}

fn object(log: LogName, object: ArchiveObject) -> String {
    folder(log) + &object.file_name()
}

fn records(bytes: &[u8]) -> u64 {
    parse(bytes).map_while(Result::ok).count() as u64
}

/// How a node reads the archive. Its reads end with its process.
#[derive(Debug)]
pub(crate) struct SimArchivePort<S> {
    used: Usage,
    reader: Arc<ArchiveReader<S>>,
    answers: UnboundedSender<ArchiveEvent>,
    answered: UnboundedReceiver<ArchiveEvent>,
}

impl<S: IndexSource> SimArchivePort<S> {
    pub(crate) fn new(store: S, used: Usage, planted: Planted) -> Self {
        let (answers, answered) = unbounded_channel();
        Self {
            used,
            reader: Arc::new(ArchiveReader::new(store).with_planted(planted)),
            answers,
            answered,
        }
    }
}

impl<S: IndexSource + fmt::Debug> ArchivePort for SimArchivePort<S> {
    fn read(&mut self, ticket: ArchiveTicket, read: ArchiveRead) {
        let used = self.used.clone();
        let reader = self.reader.clone();
        let answers = self.answers.clone();
        {
            let mut used = used.lock();
            used.reads += 1;
            used.unanswered += 1;
        }
        drop(madsim::task::spawn(async move {
            let result = reader.answer(ticket.partition, read).await;
            used.count(&result);
            // A node that is gone needs no answer.
            let _ = answers.send(ArchiveEvent { ticket, result });
            reader.read_ahead(ticket.partition, read).await;
        }));
    }

    fn search(&mut self, ticket: ArchiveTicket, creation: CreationId, search: Search) {
        let reader = self.reader.clone();
        let answers = self.answers.clone();
        drop(madsim::task::spawn(async move {
            let result = reader.search(ticket.partition, creation, search).await;
            // A node that is gone needs no answer.
            let _ = answers.send(ArchiveEvent { ticket, result });
            reader.preload_filters(ticket.partition, creation).await;
        }));
    }

    fn poll(&mut self, cx: &mut Context<'_>, events: &mut Vec<ArchiveEvent>) -> Poll<()> {
        let before = events.len();
        while let Poll::Ready(Some(event)) = self.answered.poll_recv(cx) {
            events.push(event);
        }
        if events.len() > before { Poll::Ready(()) } else { Poll::Pending }
    }
}
