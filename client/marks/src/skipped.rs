//! The transactions of a batch that the application does not get, and how steps number the others.
//!
//! Skipped transactions, such as the bookkeeping of workers, still move the mark. So the state machine counts all
//! transactions of a batch, while the driver has loaded only those that the application gets.

use std::ops::Range;

use waltz_protocol::id::TransactionId;

/// A transaction that [`Marks::apply_except`](crate::Marks::apply_except) neither loads nor passes to the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Skipped {
    /// Its distance from the first transaction of the batch.
    pub offset: usize,
    /// Whether the next transaction belongs to the same atomic group.
    pub group_continues: bool,
}

/// Returns, for each transaction that the application gets, whether it also gets a later member of the same atomic
/// group. An application may wait for a group's last member, which can be a skipped one.
///
/// `group_continues` has an item for each transaction of the batch, including the `skipped`.
pub fn continuing_groups(group_continues: &[bool], skipped: &[Skipped]) -> Vec<bool> {
    let mut skipped = skipped.iter().rev().peekable();
    let mut flags = Vec::new();
    // A group that the batch cuts off is incomplete.
    let mut has_later = true;
    for (offset, continues) in group_continues.iter().enumerate().rev() {
        has_later &= continues;
        if skipped.next_if(|one| one.offset == offset).is_none() {
            flags.push(std::mem::replace(&mut has_later, true));
        }
    }
    flags.reverse();
    flags
}

/// Converts *offsets*, which count all transactions of a batch, to the *indexes* in steps, which leave out the skipped.
#[derive(Debug)]
pub struct Selection {
    skipped: Vec<Skipped>,
    pub(crate) imported_rows: usize,
    pub(crate) repairs: Vec<(usize, TransactionId)>,
}

impl Selection {
    /// Selects all transactions but the `skipped`.
    ///
    /// # Panics
    /// When their offsets do not ascend.
    pub fn without(skipped: Vec<Skipped>) -> Self {
        assert!(skipped.is_sorted_by(|a, b| a.offset < b.offset), "the offsets have to ascend");
        Self { skipped, imported_rows: 0, repairs: Vec::new() }
    }

    /// Declares that the batch begins with so many imported rows. An import only groups its rows for speed, so such a
    /// group is split if it fails. The driver must not tell the application that these groups continue.
    #[must_use]
    pub fn beginning_with_imported(self, imported_rows: usize) -> Self {
        Self { imported_rows, ..self }
    }

    /// Declares the repairs of entities that a read model's batch involves, each with the offset of a transaction. If
    /// that transaction is the repair itself, the batch stops there unless the repair is recorded. Otherwise it has the
    /// repair's changes, and the repair is recorded with them.
    #[must_use]
    pub fn with_repairs(self, repairs: Vec<(usize, TransactionId)>) -> Self {
        Self { repairs, ..self }
    }

    pub(crate) fn skipped(&self, offset: usize) -> Option<Skipped> {
        self.skipped
            .binary_search_by_key(&offset, |one| one.offset)
            .ok()
            .map(|found| self.skipped[found])
    }

    /// The index of the first transaction at or after `offset` that is not skipped.
    pub(crate) fn index(&self, offset: usize) -> usize {
        offset - self.skipped.partition_point(|one| one.offset < offset)
    }

    pub(crate) fn indexes(&self, offsets: Range<usize>) -> Range<usize> {
        self.index(offsets.start)..self.index(offsets.end)
    }
}
