//! Groups: records with consecutive ids that are appended atomically. Each member stores its position in a label.
//!
//! Invariant: a replica's log starts and ends between groups, and so does every range that it reports as damaged. The
//! committed mark and every truncation are derived from these marks, so a group is committed or lost as a whole. The
//! invariant holds because:
//!
//! - the server admits all members or none, and puts them into one run (`partition/admission.rs`);
//! - a size limit never splits a run inside a group ([`Run::part`](super::Run::part));
//! - one corrupt member makes its whole group unreadable on that replica (`storage/salvage.rs`);
//! - trims (`partition/trimming.rs`) and the batches of a restore (`partition/copying.rs`) end between groups.

use std::fmt;

use crate::id::{IdRange, TransactionId};

/// A record's position in its group. The label's text is `INDEX/LENGTH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupPosition {
    /// How many members precede the record.
    pub index: u32,
    pub length: u32,
}

impl GroupPosition {
    /// The position of a record that belongs to no group.
    pub const ALONE: Self = Self { index: 0, length: 1 };

    #[inline]
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (index, length) = text.split_once('/')?;
        let index = index.parse().ok()?;
        let length = length.parse().ok()?;
        (index < length).then_some(Self { index, length })
    }

    pub fn is_last(self) -> bool {
        self.index + 1 == self.length
    }

    /// How many records, up to and including this one, belong to a group that is not complete yet.
    pub(super) fn unfinished(self) -> u32 {
        if self.is_last() { 0 } else { self.index + 1 }
    }

    /// The ids of the group, if the record has the id `id`.
    pub(super) fn ids(self, id: TransactionId) -> IdRange {
        let first = TransactionId(id.0.saturating_sub(self.index.into()));
        IdRange {
            first,
            last: TransactionId(id.0.saturating_add((self.length - 1 - self.index).into())),
        }
    }
}

impl fmt::Display for GroupPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index, self.length)
    }
}
