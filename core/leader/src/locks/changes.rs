//! Stores the lock changes within the lock table's window, indexed both by lock and in log order.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::Mark;
use waltz_protocol::locks::LockId;

use super::table::Newest;

/// One change of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Change {
    lock: LockId,
    at: Mark,
    /// The lock's previous change, if it was in the window when this change was added.
    former: Mark,
}

/// All lock changes within the window.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Changes {
    all: VecDeque<Change>,
    newest: Newest,
}

impl Changes {
    /// The number of changes.
    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    /// The mark of the record that made the oldest change.
    pub(super) fn oldest(&self) -> Mark {
        self.all.front().map_or(Mark::NONE, |change| change.at)
    }

    /// The record that changed a lock last.
    pub(super) fn newest(&self, lock: LockId) -> Mark {
        self.newest.find(lock)
    }

    /// Returns the change of `lock` that precedes the record at `at`, or `None` if that record did not change `lock`.
    pub(super) fn before(&self, lock: LockId, at: Mark) -> Option<Mark> {
        let first = self.all.partition_point(|change| change.at < at);
        let mut of_record = self.all.range(first..).take_while(|change| change.at == at);
        of_record.find(|change| change.lock == lock).map(|change| change.former)
    }

    /// Adds a change of `lock` by the newest record, `at`.
    pub(super) fn push(&mut self, lock: LockId, at: Mark) {
        let former = self.newest.set(lock, at);
        self.all.push_back(Change { lock, at, former });
    }

    /// Adds the changes of `newer`, which follow all changes here.
    pub(super) fn extend(&mut self, newer: &Self) {
        newer.all.iter().for_each(|change| self.push(change.lock, change.at));
    }

    /// Drops the changes up to `floor`. Inlined, because it is called for each record and usually has nothing to drop.
    #[inline]
    pub(super) fn forget_up_to(&mut self, floor: Mark) {
        if self.all.front().is_some_and(|oldest| oldest.at <= floor) {
            self.forget_oldest(floor);
        }
    }

    #[inline(never)]
    fn forget_oldest(&mut self, floor: Mark) {
        while let Some(change) = self.all.pop_front_if(|change| change.at <= floor) {
            self.newest.remove_if(change.lock, change.at);
        }
    }

    /// Asserts that the changes are in log order, lie in `(floor, last]` and match the per-lock index. Scans all
    /// changes.
    pub(super) fn assert_sound(&self, floor: Mark, last: Mark) {
        let marks = || self.all.iter().map(|change| change.at);
        assert!(marks().is_sorted(), "changes are in the log's order");
        assert!(marks().all(|at| floor < at && at <= last), "changes are those of the window");
        let newest = self.all.iter().map(|change| (change.lock, change.at)).collect();
        self.newest.assert_sound(&newest);
    }
}
