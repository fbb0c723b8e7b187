//! The records that the machines read and append. The client converts its `Transaction` and `AppendRequest` to and from
//! these types without copying their data.

use bytes::Bytes;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::query::Query;
use waltz_protocol::record::{Draft, RecordHead, RecordView, ReservedLabel};
use waltz_protocol::time::WallTime;

/// A committed transaction with its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    head: RecordHead,
    body: Bytes,
}

impl Record {
    /// Takes the two parts of [`RecordView::parts`].
    pub fn from_parts(head: RecordHead, body: Bytes) -> Self {
        Self { head, body }
    }

    pub fn into_parts(self) -> (RecordHead, Bytes) {
        (self.head, self.body)
    }

    /// Copies a record, so that keeping it does not keep the whole buffer that it arrived in.
    pub fn copy_of(record: &RecordView<'_>) -> Self {
        let (head, body) = record.parts();
        Self { head, body: Bytes::copy_from_slice(body) }
    }

    #[inline]
    pub fn view(&self) -> RecordView<'_> {
        RecordView::new(self.head, &self.body)
    }

    #[inline]
    pub fn id(&self) -> TransactionId {
        self.view().id()
    }

    pub fn partition(&self) -> PartitionId {
        self.view().req_id().partition
    }

    /// The commit time. Records that the first 0.1.0 (01b2313) wrote have none.
    pub fn time(&self) -> Option<WallTime> {
        self.view().time()
    }

    pub fn event(&self) -> Option<&str> {
        self.view().labels().event()
    }

    pub fn label(&self, name: &str) -> Option<&str> {
        self.view().labels().get(name)
    }

    pub fn data(&self) -> Bytes {
        self.body.slice(self.view().data_offset()..)
    }

    /// The size of the whole record.
    pub fn bytes(&self) -> usize {
        self.view().plain_bytes()
    }
}

/// A record of a worker or schedule that can't be decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unreadable {
    pub id: TransactionId,
    pub reason: String,
}

/// A record or atomic group that is not appended yet.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Request {
    pub draft: Draft,
    /// The first label that could not be set. The client refuses to append such a request.
    pub reserved_label: Option<ReservedLabel>,
}

impl Request {
    pub fn new(data: impl Into<Bytes>) -> Self {
        Self { draft: Draft { data: data.into(), ..Draft::default() }, reserved_label: None }
    }

    #[must_use]
    pub fn event(mut self, name: impl Into<String>) -> Self {
        self.draft.labels.set_event(name);
        self
    }

    #[must_use]
    pub fn label(mut self, name: impl Into<String>, text: impl Into<String>) -> Self {
        self.reserved_label = self.reserved_label.or(self.draft.labels.set(name, text).err());
        self
    }

    #[must_use]
    pub fn write_lock(mut self, lock: impl Into<LockId>) -> Self {
        self.draft.add_lock(LockKind::Write, lock);
        self
    }

    #[must_use]
    pub fn read_lock(mut self, lock: impl Into<LockId>) -> Self {
        self.draft.add_lock(LockKind::Read, lock);
        self
    }

    #[must_use]
    pub fn append_lock(mut self, lock: impl Into<LockId>) -> Self {
        self.draft.add_lock(LockKind::Append, lock);
        self
    }

    /// Combines both requests into an atomic group. Later calls change its last record.
    #[must_use]
    pub fn followed_by(mut self, next: Self) -> Self {
        self.draft.extend_group(next.draft);
        self.reserved_label = self.reserved_label.or(next.reserved_label);
        self
    }

    /// Whether the request has a read or write lock, and so can conflict.
    pub fn has_checked_locks(&self) -> bool {
        self.draft.checked_locks().next().is_some()
    }
}

/// A conditional append. It conflicts with any transaction after `at` that matches `unless`, or that changes one of the
/// request's read or write locks. The driver sends it again if it is lost in a failover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Append {
    pub request: Request,
    pub unless: Query,
    pub at: Mark,
}

/// How an append has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AppendOutcome {
    /// The id is that of the group's last record.
    Committed(TransactionId),
    Conflict(TransactionId),
    /// It may be in the log, or may still get there.
    InDoubt,
    /// It was refused for its size or content, so a smaller append might be accepted.
    Unfit(String),
    /// It is not in the log and never will be, for any other reason.
    Failed,
}
