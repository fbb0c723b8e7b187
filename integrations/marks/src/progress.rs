//! The progress within a batch: which transactions are applied, and which to try next.
//!
//! ```text
//!   0 ......... applied ......... end ......... length
//!     applied    to be tried       behind a transaction that the application refuses
//! ```

use std::ops::Range;

#[derive(Debug)]
pub(crate) struct Progress<E> {
    /// The indexes at which a database transaction may end, ascending.
    boundaries: Vec<usize>,
    length: usize,
    applied: usize,
    end: usize,
    /// Why the transaction at `end` can't be applied.
    failure: Option<E>,
    one_by_one: bool,
}

impl<E> Progress<E> {
    pub(crate) fn new(boundaries: Vec<usize>) -> Self {
        let length = boundaries.last().copied().unwrap_or(0);
        Self { boundaries, length, applied: 0, end: length, failure: None, one_by_one: false }
    }

    /// What to apply in the next database transaction.
    pub(crate) fn next(&self) -> Option<Range<usize>> {
        let end = if self.one_by_one { self.end.min(self.next_boundary()) } else { self.end };
        (self.applied < end).then_some(self.applied..end)
    }

    fn next_boundary(&self) -> usize {
        let next = self.boundaries.partition_point(|boundary| *boundary <= self.applied);
        self.boundaries.get(next).copied().unwrap_or(self.length)
    }

    /// All of it is applied.
    pub(crate) fn applied(&mut self) {
        self.applied = self.next().map_or(self.applied, |range| range.end);
    }

    /// Another instance has applied everything before `next`, perhaps what failed here, too.
    pub(crate) fn applied_elsewhere(&mut self, next: usize) {
        self.applied = next;
        if next > self.end {
            self.end = self.length;
            self.failure = None;
        }
    }

    /// The application refused the transaction at an index of what was tried: what comes before
    /// its atomic group is applied without it.
    pub(crate) fn rejected(&mut self, index: usize, error: E) {
        let before = self.boundaries.iter().rfind(|boundary| **boundary <= self.applied + index);
        self.end = self.applied.max(before.copied().unwrap_or(0));
        self.failure = Some(error);
    }

    /// The database refused them together without saying which it was.
    pub(crate) fn not_committed(&mut self, error: E) {
        if self.next().is_some_and(|range| range.end == self.next_boundary()) {
            self.rejected(0, error);
        }
        self.one_by_one = true;
    }

    /// Returns how many transactions are applied, and why the next one failed if one did.
    pub(crate) fn ended(self) -> (usize, Option<E>) {
        (self.applied, self.failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_precedes_a_refused_transaction_is_applied_alone() {
        let mut progress = Progress::new((1..=5).collect());
        assert_eq!(progress.next(), Some(0..5));
        progress.rejected(3, "no");
        assert_eq!(progress.next(), Some(0..3));
        progress.rejected(1, "no");
        assert_eq!(progress.next(), Some(0..1));
        progress.applied();
        assert_eq!(progress.next(), None);
        assert_eq!(progress.ended(), (1, Some("no")));
    }

    #[test]
    fn what_another_instance_applied_has_not_failed() {
        let mut progress = Progress::new((1..=5).collect());
        progress.rejected(3, "no");
        progress.applied_elsewhere(2);
        assert_eq!(progress.next(), Some(2..3));
        progress.applied_elsewhere(4);
        assert_eq!(progress.next(), Some(4..5));
        progress.applied();
        assert_eq!(progress.ended(), (5, None));
    }

    #[test]
    fn a_refused_commit_is_tracked_down_to_one_transaction() {
        let mut progress = Progress::new((1..=3).collect());
        progress.not_committed("deferred");
        assert_eq!(progress.next(), Some(0..1));
        progress.applied();
        assert_eq!(progress.next(), Some(1..2));
        progress.not_committed("deferred");
        assert_eq!(progress.next(), None);
        assert_eq!(progress.ended(), (1, Some("deferred")));
    }
}
