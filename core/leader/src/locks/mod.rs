//! The lock table, for optimistic concurrency control. It tracks the changed locks and event names of a partition's
//! recent records, and detects whether a new record conflicts with any record after the mark that it was computed at.
//!
//! ```text
//!              floor                          last
//!   … unknown ───│── every change is known ────│
//!                 ▲ computed at or after here: the answer is exact
//!    ▲ computed before: refused (possibly a false positive), unless it checks nothing
//! ```
//!
//! The window is the longest suffix of the log within the limits on records and lock changes. It depends only on the
//! log, so a table that is rebuilt after a failover gives the same results and adds no false-positive conflicts.
//!
//! The rebuild begins with the newest records and prepends older parts. Until the table is complete, its floor is above
//! the window's start, and its owner must not check records that were computed below the floor.
//!
//! Nothing blocks and nothing is rolled back. If a tracked record fails to commit, its session is over and the whole
//! table is discarded.

mod changes;
#[cfg(test)]
mod condition_tests;
mod hot;
mod table;
#[cfg(any(test, feature = "planted-bugs"))]
pub mod testing;
#[cfg(test)]
mod tests;

use changes::Changes;
pub use hot::HotLocks;
use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::planted::Planted;
use waltz_protocol::query::{Condition, HashedAlternative};
use waltz_protocol::record::RecordView;

use crate::planted::LeaderBug;

/// The lookup budget for the conditions of one append, per record of the window. It suffices for any condition of up to
/// this many parts. A condition that exhausts it gets an inexact conflict, so that it can't stall the node.
const LOOKUPS_PER_RECORD: u64 = 128;

/// Limits the suffix of a partition's log that the lock table covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockWindow {
    /// The maximum number of records. A record's event name takes as much memory as a lock change.
    pub records: u64,
    /// The maximum number of lock changes. It bounds the memory, at up to 96 bytes per change.
    pub locks: usize,
}

impl Default for LockWindow {
    fn default() -> Self {
        Self { records: 32_768, locks: 65_536 }
    }
}

/// The conflict for which a record is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockConflict {
    /// The newest conflicting record. Once the client has applied it, no record that is now in the log conflicts.
    pub id: TransactionId,
    /// The conflicting lock. For a condition without locks, this is the hash of the event name, or 0.
    pub lock: LockId,
    /// Whether `id` changed `lock` for certain. If not, the conflict may be a false positive: the record was computed
    /// below the window, or its condition exhausted the lookup budget.
    pub exact: bool,
}

/// The lock changes of the newest records of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockTable {
    window: LockWindow,
    /// The window has no record up to this mark. It is below `floor` only while the table is incomplete.
    window_start: Mark,
    floor: Mark,
    last: Mark,
    /// Every change of a lock above the floor.
    changes: Changes,
    /// Every event name above the floor, tracked like a lock change.
    events: Changes,
    planted: Planted,
}

impl LockTable {
    /// A table that knows nothing of the records up to `floor`.
    pub fn new(window: LockWindow, floor: Mark) -> Self {
        let (changes, events) = Default::default();
        let window_start = floor;
        let last = floor;
        Self { window, window_start, floor, last, changes, events, planted: Planted::NONE }
    }

    /// Makes a new table incomplete: the records after `window_start` and up to its floor are still to be
    /// [prepended](Self::prepend).
    #[must_use]
    pub(crate) fn with_window_start(self, window_start: Mark) -> Self {
        Self { window_start: window_start.min(self.floor), ..self }
    }

    /// Enables a deliberate bug, for simulations.
    #[must_use]
    pub fn with_planted(self, planted: Planted) -> Self {
        Self { planted, ..self }
    }

    /// The first record to [note](Self::note) to rebuild the table of a log that ends at `last`;
    /// the new table's floor is the mark before it, or the log's start if that is later.
    pub fn rebuild_from(last: Mark, window: LockWindow) -> TransactionId {
        TransactionId(last.count().saturating_sub(window.records))
    }

    /// The mark up to which the table has no information. In a complete table, the window begins after it.
    pub fn floor(&self) -> Mark {
        self.floor
    }

    /// The mark up to which conflict checks need no record.
    pub(crate) fn window_start(&self) -> Mark {
        self.window_start
    }

    /// The last noted record.
    pub(crate) fn last(&self) -> Mark {
        self.last
    }

    /// Whether the table covers the whole window.
    pub(crate) fn is_complete(&self) -> bool {
        self.window_start == self.floor
    }

    /// Whether a record that was computed at this mark gets the answer that the complete table would give.
    pub(crate) fn can_check(&self, computed_at: Mark) -> bool {
        computed_at >= self.floor || self.is_complete()
    }

    /// Whether a record can conflict: it has a condition, or a lock that is checked.
    pub(crate) fn is_checked(record: &RecordView<'_>) -> bool {
        record.locks().any(|(kind, _)| kind.checks()) || record.labels().condition().is_some()
    }

    /// An empty table for the records that precede this table: as many as it covers, but only those in the window.
    pub(crate) fn older_part(&self) -> Self {
        let records = (self.last.count() - self.floor.count()).max(1);
        let floor = Mark::before(TransactionId(self.floor.count().saturating_sub(records)));
        let older = Self::new(self.window, floor.max(self.window_start));
        older.with_window_start(self.window_start).with_planted(self.planted)
    }

    /// Extends the table backwards by an [older part](Self::older_part) whose records were all noted, and leaves the
    /// next older part in its place.
    ///
    /// # Panics
    /// When the part does not end at the table's floor.
    pub(crate) fn prepend(&mut self, part: &mut Self) {
        assert_eq!(part.last, self.floor, "an older part ends where the table begins");
        std::mem::swap(self, part);
        self.changes.extend(&part.changes);
        self.events.extend(&part.events);
        self.last = part.last;
        self.forget_up_to(part.window_start);
        self.apply_limits();
        *part = self.older_part();
    }

    /// The number of lock changes in the window.
    pub fn changes(&self) -> usize {
        self.changes.count()
    }

    /// Checks whether the record can be appended after all noted records without a conflict.
    ///
    /// # Errors
    /// The newest conflict with the record's write locks, read locks or condition.
    #[inline]
    pub fn check(&self, record: &RecordView<'_>) -> Result<(), LockConflict> {
        self.check_all(std::slice::from_ref(record))
    }

    /// Like [`Self::check`], for the records of one group. They don't conflict with each other.
    #[inline]
    pub(crate) fn check_all(&self, records: &[RecordView<'_>]) -> Result<(), LockConflict> {
        let mut lookups = self.window.records.saturating_mul(LOOKUPS_PER_RECORD);
        let dependent =
            records.iter().filter(|record| record.lock_count() > 0 || record.is_labelled());
        let conflicts = dependent.filter_map(|record| self.check_one(record, &mut lookups).err());
        conflicts.max_by_key(|conflict| conflict.id).map_or(Ok(()), Err)
    }

    fn check_one(&self, record: &RecordView<'_>, lookups: &mut u64) -> Result<(), LockConflict> {
        let computed_at = record.computed_at();
        let condition = record.labels().condition().and_then(Condition::parse).unwrap_or_default();
        let checked = record.locks().filter(|(kind, _)| kind.checks());
        let locks = checked.map(|(_, lock)| (lock, self.changes.newest(lock)));
        let matches = condition.0.iter().map(|one| self.newest_match(one, computed_at, lookups));
        let newest =
            locks.chain(matches).reduce(|one, next| if next.1 > one.1 { next } else { one });
        let Some((lock, at)) = newest else { return Ok(()) };
        if let Some(id) = self.last.id().filter(|_| *lookups == 0 && self.last > computed_at) {
            return Err(LockConflict { id, lock, exact: false });
        }
        let is_unknown = |id: &TransactionId| {
            !computed_at.includes(*id) && !self.planted.has(LeaderBug::IgnoreLockFloor)
        };
        match (at.id().filter(|_| at > computed_at), self.floor.id().filter(is_unknown)) {
            (Some(id), _) => Err(LockConflict { id, lock, exact: true }),
            (None, Some(id)) => Err(LockConflict { id, lock, exact: false }),
            (None, None) => Ok(()),
        }
    }

    /// Returns the newest record in the window after `after` that matches `alternative`, if there is one, and the lock
    /// to report in the conflict.
    fn newest_match(
        &self,
        alternative: &HashedAlternative,
        after: Mark,
        lookups: &mut u64,
    ) -> (LockId, Mark) {
        let HashedAlternative { events, locks } = alternative;
        let newest_event = events.iter().map(|event| (*event, self.events.newest(*event)));
        let newest_event = newest_event.max_by_key(|(_, at)| *at);
        let Some(lock) = locks.iter().copied().min_by_key(|lock| self.changes.newest(*lock)) else {
            return newest_event.unwrap_or((LockId(0), self.last));
        };
        if newest_event.is_some_and(|(_, at)| at <= after) {
            return (lock, Mark::NONE);
        }
        let mut at = self.changes.newest(lock);
        while at > after
            && *lookups > 0
            && let Some(former) = self.changes.before(lock, at)
        {
            *lookups = lookups.saturating_sub((locks.len() + events.len()) as u64);
            let is_changed = |lock: &LockId| self.changes.before(*lock, at).is_some();
            let is_its = |event: &LockId| self.events.before(*event, at).is_some();
            if locks.iter().all(is_changed) && (events.is_empty() || events.iter().any(is_its)) {
                return (lock, at);
            }
            at = if self.planted.has(LeaderBug::ConditionSeesNewest) { after } else { former };
        }
        (lock, Mark::NONE)
    }

    /// Registers the record under `id`: its write and append locks, and its event name.
    ///
    /// # Panics
    /// When `id` is not greater than the last noted id.
    pub fn note(&mut self, id: TransactionId, record: &RecordView<'_>) {
        assert!(!self.last.includes(id), "record {id} was noted after {}", self.last);
        self.last = id.mark();
        if record.lock_count() > 0 {
            for (_, lock) in record.locks().filter(|(kind, _)| kind.changes()) {
                self.changes.push(lock, self.last);
            }
        }
        if let Some(event) = record.labels().event_id() {
            self.events.push(event, self.last);
        }
        self.apply_limits();
    }

    /// Drops the oldest records that the window has no room for.
    #[inline]
    fn apply_limits(&mut self) {
        self.forget_up_to(Mark::before(Self::rebuild_from(self.last, self.window)));
        while self.changes.count() > self.window.locks {
            self.forget_up_to(self.changes.oldest());
        }
    }

    /// Drops the changes of trimmed records. The next session can't read those records when it rebuilds its table, and
    /// both tables must give the same answers.
    pub fn trim(&mut self, start: Mark) {
        self.forget_up_to(start.min(self.last));
    }

    /// Asserts the invariants that hold after every step. Scans all changes.
    ///
    /// # Panics
    /// When an invariant is violated.
    pub fn assert_sound(&self) {
        let Self { window, window_start, floor, last, changes, events, .. } = self;
        assert!(window_start <= floor, "the table covers only records of the window");
        assert!(floor <= last, "what is forgotten was noted: {floor} and {last}");
        assert!(last.count() - floor.count() <= window.records, "the window has too many records");
        assert!(changes.count() <= window.locks, "the window has too many changes");
        changes.assert_sound(*floor, *last);
        events.assert_sound(*floor, *last);
    }

    fn forget_up_to(&mut self, floor: Mark) {
        self.window_start = self.window_start.max(floor);
        self.floor = self.floor.max(floor);
        self.changes.forget_up_to(floor);
        self.events.forget_up_to(floor);
    }
}
