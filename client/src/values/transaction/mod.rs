//! One committed transaction, as an application sees it.

mod guessed;

use std::fmt;
use std::ops::RangeInclusive;
use std::panic::RefUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::{Bytes, BytesMut};
use waltz_core_client::EventKind;
use waltz_protocol::id::{ClientId, Generation, Mark, PartitionId, ReqId, TransactionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::locks::{LockId, LockKind, PartitionLocalLock};
use waltz_protocol::query::Query;
use waltz_protocol::record::{
    Labels, NewRecord, RecordError, RecordHead, RecordView, Run, append_with_id,
};
use waltz_protocol::time::WallTime;

pub(crate) use self::guessed::Guess;
use self::guessed::Guesses;
use crate::values::context::AppendRequest;
use crate::values::error::{DataError, FetchError};
use crate::values::serializer::Serializer;
use crate::values::shared_group::{PART_LABEL, own_group, part_of};

/// A committed transaction. Cheap to clone: its bytes are shared.
#[derive(Clone)]
pub struct Transaction {
    head: RecordHead,
    /// Its locks, labels and data, verified.
    body: Bytes,
    /// Fetches the data on demand. `None` if the record came with its data.
    loader: Option<Loader>,
    extras: Option<Box<Extras>>,
}

// Feeds and workers move millions of transactions. On x86-64, each move of a larger value is a call of `memcpy`.
const _: () = assert!(size_of::<Transaction>() <= 128);

/// The fields that few transactions need.
#[derive(Clone, Default)]
struct Extras {
    /// How many members at the end of its atomic group the application does not get.
    hidden_members: u64,
    /// Set in a trial, before the transaction is committed.
    guesses: Option<Arc<Guesses>>,
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction")
            .field("id", &self.raw().id())
            .field("req_id", &self.raw().req_id())
            .field("header", &self.header())
            .field("computed_at", &self.computed_at())
            .field("time", &self.raw().time())
            .field("body", &self.body)
            .finish_non_exhaustive()
    }
}

#[cfg(feature = "workers")]
impl Transaction {
    /// Converts a transaction that has its data, for the machines of workers and schedules.
    pub(crate) fn into_record(self) -> waltz_workers::Record {
        waltz_workers::Record::from_parts(self.head, self.body)
    }

    pub(crate) fn from_record(record: waltz_workers::Record) -> Self {
        let (head, body) = record.into_parts();
        Self { head, body, loader: None, extras: None }
    }
}

impl Transaction {
    /// Creates the transaction that a request would become, to test callbacks without a cluster. It has no commit time.
    /// Unless the request sets a mark, [`Self::computed_at`] is the mark just before `id`. Of a group, it takes the
    /// last member.
    ///
    /// ```
    /// use waltz_client::{AppendRequest, PartitionId, Transaction, TransactionId};
    ///
    /// let request = AppendRequest::new("25").event("deposited");
    /// let transaction = Transaction::new(PartitionId(0), TransactionId(7), request)?;
    /// assert_eq!(transaction.event(), Some("deposited"));
    /// # Ok::<(), waltz_client::errors::RecordError>(())
    /// ```
    ///
    /// # Errors
    /// When the request is over the default [`Limits`], or has a label with a
    /// [reserved name](crate::errors::ReservedLabel).
    pub fn new(
        partition: PartitionId,
        id: TransactionId,
        request: AppendRequest,
    ) -> Result<Self, RecordError> {
        let AppendRequest { draft, at, reserved_label, .. } = request;
        let client = ClientId(0);
        let generation = Generation(0);
        let record = NewRecord {
            req_id: ReqId { client, generation, partition, sequence: id.0 },
            header: draft.header,
            computed_at: at.unwrap_or(Mark::before(id)),
            locks: &draft.locks,
            labels: &draft.labels,
            data: &draft.data,
        };
        if reserved_label.is_some() {
            return Err(RecordError::Labels { length: record.encoded_bytes() });
        }
        let mut encoded = BytesMut::new();
        record.encode(&Limits::default(), &mut encoded)?;
        Ok(Self::committed_as(&RecordView::parse(&encoded)?.0, id, None))
    }

    /// Returns the same transaction with another commit time, for tests. Times before 1970 become 1970.
    #[must_use]
    pub fn with_time(self, time: SystemTime) -> Self {
        let committed = Self::committed_as(&self.view(), self.id(), Some(wall_time_of(time)));
        Self { loader: self.loader.clone(), ..committed }.hiding(self.hidden_members())
    }

    /// Returns the same transaction with another event name and other data.
    #[cfg(feature = "json")]
    pub(crate) fn with_content(&self, event: String, data: &[u8]) -> Result<Self, RecordError> {
        let view = self.raw();
        let mut labels = Labels::from(view.labels());
        labels.set_event(event);
        if view.group().is_some() {
            labels = labels.in_group(view.position());
        }
        let record = NewRecord {
            req_id: view.req_id(),
            header: view.header(),
            computed_at: view.computed_at(),
            locks: &view.locks().collect::<Vec<_>>(),
            labels: &labels,
            data,
        };
        let mut encoded = BytesMut::new();
        record.encode(&Limits::WIDEST, &mut encoded)?;
        Ok(Self::committed_as(&RecordView::parse(&encoded)?.0, view.id(), view.time()))
    }

    /// Gives a record its id and time, as a server does.
    fn committed_as(record: &RecordView<'_>, id: TransactionId, time: Option<WallTime>) -> Self {
        let mut encoded = BytesMut::new();
        append_with_id(record, id, time, &mut encoded);
        Self::of_record(encoded.freeze()).expect("a copy of a verified record is valid")
    }

    /// The transactions of a run; with a loader, its records came without their data.
    pub(crate) fn of_run(run: &Run, loader: Option<&Loader>, out: &mut Vec<Self>) {
        out.extend(run.records().map(|record| Self::of_view(&record, &run.bytes, loader.cloned())));
    }

    /// The transaction of a record that is in this buffer.
    pub(crate) fn of_view(record: &RecordView<'_>, buffer: &Bytes, loader: Option<Loader>) -> Self {
        let (head, body) = record.parts();
        Self { head, body: buffer.slice_ref(body), loader, extras: None }
    }

    /// Decodes a transaction from an encoded record, such as the result of [`Self::record`].
    ///
    /// # Errors
    /// [`FetchError::Failed`] when the bytes are not a record.
    pub fn of_record(record: Bytes) -> Result<Self, FetchError> {
        let (view, _) =
            RecordView::parse(&record).map_err(|error| FetchError::Failed(error.to_string()))?;
        Ok(Self::of_view(&view, &record, None))
    }

    /// Replaces the loader, if the transaction came without its data.
    pub(crate) fn loaded_by(self, loader: Loader) -> Self {
        Self { loader: self.loader.and(Some(loader)), ..self }
    }

    /// The transaction's id, which is its position in the partition.
    #[inline]
    pub fn id(&self) -> TransactionId {
        self.read(Guess::Id).id()
    }

    /// The transaction's partition.
    #[inline]
    pub fn partition(&self) -> PartitionId {
        self.raw().req_id().partition
    }

    /// The identity of the append attempt that was committed.
    #[inline]
    pub fn req_id(&self) -> ReqId {
        self.view().req_id()
    }

    /// The record's header: 32 bits for the application's own use.
    #[inline]
    pub fn header(&self) -> u32 {
        self.raw().header()
    }

    /// The mark up to which its client had applied the log when it computed the transaction.
    #[inline]
    pub fn computed_at(&self) -> Mark {
        self.raw().computed_at()
    }

    /// The commit time: when the server assigned the transaction's id, by the cluster's clocks. It is accurate if most
    /// nodes' clocks are, and never decreases within a partition. `None` if 0.1.0 (01b2313) stored the transaction,
    /// because that release recorded no times.
    pub fn time(&self) -> Option<SystemTime> {
        let WallTime(micros) = self.wall_time()?;
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_micros(micros))
    }

    #[inline]
    pub(crate) fn wall_time(&self) -> Option<WallTime> {
        self.view().time()
    }

    /// The size of the record as it was received, in its standalone encoding.
    pub(crate) fn fed_bytes(&self) -> usize {
        self.raw().plain_bytes()
    }

    /// The transaction's locks, with their kinds.
    pub fn locks(&self) -> Vec<(LockKind, LockId)> {
        self.raw().exact_locks().map(|(kind, lock)| (kind, lock.id())).collect()
    }

    /// Whether the transaction has this lock, of any kind. Unlike a comparison of ids, it tells colliding keys apart.
    pub fn has_lock(&self, lock: PartitionLocalLock) -> bool {
        self.raw().exact_locks().any(|(_, own)| own.has_key_of(lock))
    }

    /// The texts of the locks that were added as [tags](crate::Tag), such as `order=17`.
    pub fn tags(&self) -> impl Iterator<Item = &str> {
        self.raw().labels().tags()
    }

    /// The ids of the transaction's [atomic group](AppendRequest::followed_by). `None` if it was appended alone.
    /// In the `apply` of a database integration, the group ends with its last member that is not skipped.
    pub fn group(&self) -> Option<RangeInclusive<TransactionId>> {
        own_group(&self.raw())?;
        own_group(&self.read(Guess::Id))
            .map(|group| group.first..=TransactionId(group.last.0 - self.hidden_members()))
    }

    /// Whether the next transaction belongs to the same atomic group.
    pub fn group_continues(&self) -> bool {
        let record = self.raw();
        own_group(&record).is_some_and(|group| record.id().0 < group.last.0 - self.hidden_members())
    }

    /// Ends the transaction's atomic group at `last`, for an integration that skips the later members.
    #[doc(hidden)]
    #[must_use]
    pub fn with_group_end(self, last: TransactionId) -> Self {
        let hidden_members =
            own_group(&self.raw()).map_or(0, |group| group.last.0.saturating_sub(last.0));
        self.hiding(hidden_members)
    }

    fn hidden_members(&self) -> u64 {
        self.extras.as_ref().map_or(0, |extras| extras.hidden_members)
    }

    fn hiding(mut self, members: u64) -> Self {
        if members != self.hidden_members() {
            self.extras.get_or_insert_default().hidden_members = members;
        }
        self
    }

    /// Returns a request to append this transaction again, with its data, header, locks, tags and labels. Its group and
    /// its condition are left out.
    ///
    /// # Errors
    /// When the data can't be fetched.
    pub async fn to_request(&self) -> Result<AppendRequest, FetchError> {
        let mut request = AppendRequest::new(self.bytes().await?).header(self.header());
        request.draft.locks = self.raw().locks().collect();
        request.draft.labels = Labels::from(self.raw().labels()).without_condition();
        if part_of(&self.raw()).is_some() {
            // An empty text counts as no label.
            request = request.label(PART_LABEL, "");
        }
        Ok(request)
    }

    /// The event name, if one was set.
    pub fn event(&self) -> Option<&str> {
        self.raw().labels().event()
    }

    /// Whether this is one of the application's events, or which kind of Waltz's own records it is.
    pub fn event_kind(&self) -> EventKind {
        EventKind::of(self.event())
    }

    /// Whether this is a worker's [bookkeeping](EventKind::Bookkeeping). Feeds and custom callbacks get these records,
    /// and should do nothing with them but advance their mark.
    pub fn is_bookkeeping(&self) -> bool {
        self.event_kind() == EventKind::Bookkeeping
    }

    /// Returns the value of the label with this name.
    pub fn label(&self, name: &str) -> Option<&str> {
        self.raw().labels().get(name).filter(|_| name != PART_LABEL)
    }

    /// Returns all labels as pairs of name and value, sorted by name. The event name is not included.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.raw().labels().iter().filter(|(name, _)| *name != PART_LABEL)
    }

    /// Returns whether the transaction matches a query. Its read locks are not considered.
    pub fn matches(&self, query: &Query) -> bool {
        query.matches(&self.raw(), false)
    }

    /// Like [`Self::matches`], but the transaction's read locks match too.
    pub fn names(&self, query: &Query) -> bool {
        query.matches(&self.raw(), true)
    }

    /// If the transaction matches a query, returns the lock that a conflict with it would report. If the matching
    /// alternative has no lock, that is [the event's hash](LockId::of_event), or 0.
    pub fn conflict_with(&self, query: &Query) -> Option<LockId> {
        query.lock_of(&self.raw())
    }

    /// Whether the record came with its data.
    #[inline]
    pub(crate) fn has_data(&self) -> bool {
        self.loader.is_none()
    }

    /// Copies a whole record, so that the transaction does not keep a large shared buffer alive.
    pub(crate) fn copy_of(record: &RecordView<'_>) -> Self {
        let (head, body) = record.parts();
        Self { head, body: Bytes::copy_from_slice(body), loader: None, extras: None }
    }

    /// Returns a view of the record, which was verified on receipt. It contains the data only if the feed included it
    /// or it was [loaded](Self::load).
    #[inline]
    pub fn view(&self) -> RecordView<'_> {
        self.read(Guess::Unknowable)
    }

    /// The record, for the fields that a trial knows.
    #[inline]
    pub(crate) fn raw(&self) -> RecordView<'_> {
        RecordView::new(self.head, &self.body)
    }

    /// Returns the data, and fetches it first if the feed did not include it. Concurrent calls share one fetch, which
    /// is retried after a lost connection.
    ///
    /// # Errors
    /// When the data can't be fetched.
    pub async fn bytes(&self) -> Result<Bytes, FetchError> {
        match self.has_data() {
            true => Ok(self.data_at_hand()),
            false => Ok(self.load().await?.data_at_hand()),
        }
    }

    /// Returns the data if it is available without a fetch.
    #[inline]
    pub fn loaded_bytes(&self) -> Option<&[u8]> {
        self.has_data().then(|| &self.body[self.raw().data_offset()..])
    }

    /// Returns the data that came with the record, without fetching.
    pub(crate) fn data_at_hand(&self) -> Bytes {
        self.body.slice(self.raw().data_offset()..)
    }

    /// Returns this transaction with its data loaded, so that [`Self::bytes`] does not wait.
    ///
    /// # Errors
    /// When the data can't be fetched.
    pub async fn load(&self) -> Result<Self, FetchError> {
        let Some(Loader(client)) = &self.loader else { return Ok(self.clone()) };
        let loaded = Self::of_record(client.fetch(self.partition(), self.id()).await?)?;
        Ok(loaded.hiding(self.hidden_members()))
    }

    /// Returns the whole record in the encoding that [`Self::of_record`] reads, fetching the data if necessary.
    ///
    /// # Errors
    /// When the data can't be fetched.
    pub async fn record(&self) -> Result<Bytes, FetchError> {
        Ok(self.load().await?.view().to_plain())
    }

    /// Deserializes the data, fetching it if necessary.
    ///
    /// # Errors
    /// When the data can't be fetched or deserialized.
    pub async fn data<T, S: Serializer<T>>(&self, serializer: &S) -> Result<T, DataError> {
        let bytes = self.bytes().await?;
        serializer
            .deserialize(&bytes)
            .map_err(|error| DataError::Serializer { id: self.id(), error })
    }
}

/// A time as records store it.
pub(crate) fn wall_time_of(time: SystemTime) -> WallTime {
    let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since_1970.as_micros()).unwrap_or(u64::MAX))
}

/// Times after the year 9999 become its last second, which every language can show.
#[cfg(feature = "workers")]
pub(crate) fn system_time_of(time: WallTime) -> SystemTime {
    let WallTime(micros) = time.min(waltz_workers::queue::format::LATEST_TIME);
    SystemTime::UNIX_EPOCH + Duration::from_micros(micros)
}

/// Fetches the data of transactions that came without it. It does not keep the client open.
#[derive(Debug, Clone)]
pub(crate) struct Loader(Arc<Box<dyn Fetch>>);

impl Loader {
    pub(crate) fn new(fetch: impl Fetch + 'static) -> Self {
        // The box keeps the pointer in each transaction thin.
        Self(Arc::new(Box::new(fetch)))
    }
}

/// Fetches whole records from the cluster.
pub(crate) trait Fetch: fmt::Debug + Send + Sync + RefUnwindSafe {
    fn fetch(&self, partition: PartitionId, id: TransactionId) -> Fetching<'_>;
}

pub(crate) type Fetching<'a> =
    Pin<Box<dyn Future<Output = Result<Bytes, FetchError>> + Send + Sync + 'a>>;
