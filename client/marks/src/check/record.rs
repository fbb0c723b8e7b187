//! The records that the checks apply, and their atomic groups.

use std::fmt;
use std::sync::Arc;

use waltz_core_client::read_model::RESOLVED_ERASURE;
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::record::{RecordHead, RecordView};
use waltz_protocol::time::WallTime;

/// A record of the log, or one that a decision would append.
#[derive(Debug, Clone)]
pub struct Record {
    head: RecordHead,
    body: Arc<[u8]>,
    pub(super) group_continues: bool,
    pub(super) is_skipped: bool,
    pub(super) import: Option<String>,
    group_end: TransactionId,
}

impl Record {
    /// Copies a record with its data. The database does not pass one that `is_skipped` to the application, and may
    /// skip the rows of an `import`.
    pub fn new(
        view: &RecordView<'_>,
        group_continues: bool,
        is_skipped: bool,
        import: Option<&str>,
    ) -> Self {
        let (head, body) = view.parts();
        let import = import.map(str::to_owned);
        Self { head, body: body.into(), group_continues, is_skipped, import, group_end: view.id() }
    }

    /// The record's fields.
    pub fn view(&self) -> RecordView<'_> {
        RecordView::new(self.head, &self.body)
    }

    /// The last member of its atomic group that the application gets.
    pub fn group_end(&self) -> TransactionId {
        // An import only groups its rows for speed.
        if self.import.is_some() { self.view().id() } else { self.group_end }
    }

    pub(super) fn partition(&self) -> PartitionId {
        self.view().req_id().partition
    }

    pub(super) fn data(&self) -> &[u8] {
        &self.body[self.view().data_offset()..]
    }

    pub(super) fn event(&self) -> &str {
        self.view().labels().event().unwrap_or_default()
    }
}

/// An atomic group, or a single record. Groups are equal only to their clones.
#[derive(Debug, Clone)]
pub(super) struct Group(Arc<[Record]>);

impl PartialEq for Group {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Group {
    pub(super) fn new(mut records: Vec<Record>) -> Self {
        if let Some(end) = records.iter().rfind(|it| !it.is_skipped).map(|it| it.view().id()) {
            records.iter_mut().for_each(|record| record.group_end = end);
        }
        Self(records.into())
    }

    /// The groups of which the application gets a record, in the order of their commit times.
    pub(super) fn in_commit_order(mut log: Vec<Record>) -> Vec<Self> {
        log.sort_by_key(Record::partition);
        let groups = log.chunk_by(|record, _| record.group_continues);
        let mut groups: Vec<_> = groups.map(|records| Self::new(records.to_vec())).collect();
        groups.retain(|group| group.applied().next().is_some());
        groups.sort_by_key(|group| group.time().0);
        groups
    }

    pub(super) fn records(&self) -> &[Record] {
        &self.0
    }

    pub(super) fn applied(&self) -> impl Iterator<Item = &Record> + Send {
        self.0.iter().filter(|record| !record.is_skipped)
    }

    pub(super) fn last(&self) -> &Record {
        self.0.last().expect("a group has a record")
    }

    pub(super) fn partition(&self) -> PartitionId {
        self.last().partition()
    }

    pub(super) fn time(&self) -> WallTime {
        self.last().view().time().unwrap_or(WallTime(0))
    }

    /// The record by which messages name the group: the application's own, rather than a timer.
    pub(super) fn main(&self) -> &Record {
        self.0.iter().find(|it| !it.event().starts_with("waltz-")).unwrap_or(self.last())
    }

    pub(super) fn has_event(&self, event: &str) -> bool {
        self.0.iter().any(|record| record.event() == event)
    }

    pub(super) fn is_erasure(&self) -> bool {
        self.has_event("waltz-erased") || self.has_event(RESOLVED_ERASURE)
    }

    pub(super) fn locks(&self) -> Vec<(LockKind, LockId)> {
        self.0.iter().flat_map(|record| record.view().locks().collect::<Vec<_>>()).collect()
    }

    pub(super) fn changes(&self, lock: LockId) -> bool {
        self.locks().iter().any(|(kind, own)| kind.changes() && *own == lock)
    }

    /// Whether the log would refuse this group if `other` committed first, apart from an `ignored` lock.
    pub(super) fn conflicts_with(&self, other: &Self, ignored: Option<LockId>) -> bool {
        let conflicts = |&(kind, lock): &(LockKind, LockId)| {
            kind.checks() && Some(lock) != ignored && other.changes(lock)
        };
        self.partition() == other.partition() && self.locks().iter().any(conflicts)
    }
}

/// The event and the beginning of the data.
impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 160;
        if !self.event().is_empty() {
            write!(f, "`{}` ", self.event())?;
        }
        match str::from_utf8(self.data()) {
            Ok(text) if text.chars().count() > SHOWN => write!(f, "{text:.SHOWN$}..."),
            Ok(text) => f.write_str(text),
            Err(_) => write!(f, "({} bytes)", self.data().len()),
        }
    }
}

/// Splits text data, such as JSON, into its names and values.
pub(super) fn tokens(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "\"{}[],:;&".contains(c)).filter(|it| !it.is_empty())
}
