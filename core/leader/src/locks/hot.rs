//! Tracks the locks that cause the most conflicts, to help developers find contention.
//!
//! A partition may have any number of locks, so the counts are approximated with the Space-Saving algorithm (Metwally,
//! Agrawal, El Abbadi: Efficient Computation of Frequent and Top-k Elements in Data Streams, 2005). An untracked lock
//! replaces the lock with the fewest conflicts and inherits its count. So a lock that causes more than one in
//! [`PLACES`] of all conflicts is always tracked.

use serde::{Deserialize, Serialize};
use waltz_protocol::locks::HotLock;

use super::LockConflict;

/// How many locks of a partition are counted.
const PLACES: usize = 32;

/// The locks that caused the most conflicts in a partition since it was assigned to its server.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HotLocks(Vec<HotLock>);

impl HotLocks {
    /// Counts a conflict. Possible false positives are ignored, because they do not show that the lock is contended.
    pub fn note(&mut self, conflict: &LockConflict) {
        let LockConflict { id, lock, exact } = *conflict;
        if !exact {
            return;
        }
        if let Some(hot) = self.0.iter_mut().find(|hot| hot.lock == lock) {
            *hot = HotLock { conflicts: hot.conflicts + 1, id, ..*hot };
        } else if self.0.len() < PLACES {
            self.0.push(HotLock { lock, conflicts: 1, over: 0, id });
        } else if let Some(least) = self.0.iter_mut().min_by_key(|hot| hot.conflicts) {
            let over = least.conflicts;
            *least = HotLock { lock, conflicts: over + 1, over, id };
        }
    }

    /// The counted locks, in no order.
    pub fn iter(&self) -> impl Iterator<Item = &HotLock> {
        self.0.iter()
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::TransactionId;
    use waltz_protocol::locks::LockId;

    use super::*;

    fn refused(locks: impl IntoIterator<Item = u64>) -> HotLocks {
        let mut hot = HotLocks::default();
        for (id, lock) in locks.into_iter().enumerate() {
            let id = TransactionId(id as u64);
            let lock = LockId(lock);
            hot.note(&LockConflict { id, lock, exact: true });
        }
        hot
    }

    #[test]
    fn few_locks_are_counted_exactly() {
        let hot = refused([7, 8, 7, 7]);
        let told: Vec<_> = hot.iter().map(|hot| (hot.lock.0, hot.conflicts, hot.over)).collect();
        assert_eq!(told, [(7, 3, 0), (8, 1, 0)]);
        assert_eq!(hot.iter().next().map(|hot| hot.id), Some(TransactionId(3)));
    }

    #[test]
    fn a_possibly_false_conflict_is_not_counted() {
        let mut hot = HotLocks::default();
        hot.note(&LockConflict { id: TransactionId(1), lock: LockId(7), exact: false });
        assert_eq!(hot, HotLocks::default());
    }

    /// One lock causes a tenth of 10,000 conflicts. Every other lock causes one.
    #[test]
    fn a_hot_lock_is_found_among_any_number_of_others() {
        let hot = refused((0..10_000).map(|n| if n % 10 == 0 { 7 } else { 100 + n }));
        assert_eq!(hot.iter().count(), PLACES);
        let hottest =
            hot.iter().max_by_key(|hot| hot.conflicts - hot.over).expect("there are some");
        assert_eq!(hottest.lock, LockId(7));
        assert!((hottest.conflicts - hottest.over..=hottest.conflicts).contains(&1000));
    }
}
