//! The progress within a batch: which transactions are applied, and which to try next.
//!
//! ```text
//!   0 ......... applied ......... end ......... length
//!     applied    to be tried       behind a transaction that the application refuses
//! ```

use std::ops::Range;

/// The offsets at which a database transaction may end without splitting an atomic group, ascending.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Boundaries<'a>(pub(crate) &'a [usize]);

impl Boundaries<'_> {
    /// Where the atomic group of the transaction at `offset` begins.
    pub(crate) fn group_start(self, offset: usize) -> usize {
        self.0.iter().rfind(|boundary| **boundary <= offset).copied().unwrap_or(0)
    }

    /// Where the atomic group of the transaction at `offset` ends.
    pub(crate) fn group_end(self, offset: usize) -> usize {
        self.0.iter().find(|boundary| **boundary > offset).copied().unwrap_or(self.length())
    }

    pub(crate) fn length(self) -> usize {
        self.0.last().copied().unwrap_or(0)
    }
}

#[derive(Debug)]
pub(crate) struct Progress<'a, E> {
    boundaries: Boundaries<'a>,
    applied: usize,
    end: usize,
    /// Why the transaction at `end` can't be applied.
    failure: Option<E>,
}

impl<'a, E> Progress<'a, E> {
    pub(crate) fn new(boundaries: Boundaries<'a>) -> Self {
        Self { boundaries, applied: 0, end: boundaries.length(), failure: None }
    }

    /// What to apply in the next database transaction: at most `most` transactions, or one atomic group.
    pub(crate) fn next(&self, most: usize) -> Option<Range<usize>> {
        let within_limit = self.boundaries.group_start(self.applied.saturating_add(most));
        let end = self.end.min(within_limit.max(self.boundaries.group_end(self.applied)));
        (self.applied < end).then_some(self.applied..end)
    }

    /// Everything before `next` is applied.
    pub(crate) fn applied(&mut self, next: usize) {
        self.applied = next;
    }

    /// The transaction at `offset` failed. What comes before its atomic group is applied without it.
    pub(crate) fn rejected(&mut self, offset: usize, error: E) {
        self.end = self.applied.max(self.boundaries.group_start(offset));
        self.failure = Some(error);
    }

    /// Returns how many transactions are applied, and why the next one failed if one did.
    pub(crate) fn ended(self) -> (usize, Option<E>) {
        (self.applied, self.failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIVE: Boundaries<'_> = Boundaries(&[1, 2, 3, 4, 5]);
    const ALL: usize = usize::MAX;

    #[test]
    fn what_precedes_a_refused_transaction_is_applied_alone() {
        let mut progress = Progress::new(FIVE);
        assert_eq!(progress.next(ALL), Some(0..5));
        progress.rejected(3, "no");
        assert_eq!(progress.next(ALL), Some(0..3));
        progress.rejected(1, "no");
        assert_eq!(progress.next(ALL), Some(0..1));
        progress.applied(1);
        assert_eq!(progress.next(ALL), None);
        assert_eq!(progress.ended(), (1, Some("no")));
    }

    #[test]
    fn a_limit_never_splits_an_atomic_group() {
        let mut progress = Progress::<()>::new(Boundaries(&[1, 4, 5]));
        assert_eq!(progress.next(3), Some(0..1));
        progress.applied(1);
        assert_eq!((progress.next(1), progress.next(4)), (Some(1..4), Some(1..5)));
    }
}
