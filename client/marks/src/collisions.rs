//! Decides when the partitions of a database are applied one at a time.
//!
//! Serializable transactions abort each other even without a common row, because databases track reads by page, table
//! or gap. Retries then waste the work, and may never succeed. So after repeated conflicts, batches are *exclusive*: they
//! begin by locking the whole marks table, which also holds back the batches of other instances.

/// How many batches are exclusive before partitions run concurrently again. Also, two conflicts count as repeated if
/// there are fewer commits than this between them.
const COMMITS: u32 = 64;

/// The recent deadlocks and serialization failures of one instance, in all its partitions.
#[derive(Debug, Default)]
pub(crate) struct Collisions {
    /// The commits that are left until the last conflict is forgotten.
    remembered: u32,
    /// The commits that are left until batches stop being exclusive.
    exclusive: u32,
}

impl Collisions {
    pub(crate) fn is_exclusive(&self) -> bool {
        self.exclusive > 0
    }

    /// Records a conflict. `is_again` says that the same operation has had one before.
    pub(crate) fn conflicted(&mut self, is_again: bool) {
        if is_again || self.remembered > 0 {
            self.exclusive = COMMITS;
        }
        self.remembered = COMMITS;
    }

    pub(crate) fn committed(&mut self) {
        let left = if self.is_exclusive() { &mut self.exclusive } else { &mut self.remembered };
        *left = left.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(collisions: &mut Collisions, count: u32) {
        (0..count).for_each(|_| collisions.committed());
    }

    #[test]
    fn rare_conflicts_leave_partitions_concurrent() {
        let mut collisions = Collisions::default();
        for _ in 0..3 {
            collisions.conflicted(false);
            assert!(!collisions.is_exclusive());
            commit(&mut collisions, COMMITS);
        }
    }

    #[test]
    fn one_conflict_after_exclusive_batches_makes_them_exclusive_again() {
        let mut collisions = Collisions::default();
        collisions.conflicted(false);
        for _ in 0..3 {
            collisions.conflicted(false);
            commit(&mut collisions, COMMITS - 1);
            assert!(collisions.is_exclusive());
            commit(&mut collisions, 1);
            assert!(!collisions.is_exclusive());
        }
    }
}
