//! Remembers which statements of `apply` were checked for drawing from a sequence.
//!
//! A check costs one query. It follows only the first batch that has a new kind of inserting statement.

use std::collections::BTreeSet;

use waltz_protocol::codec::hash::stable_hash;

/// The most checks that an instance makes.
const MOST_KINDS: usize = 256;

/// Kinds of inserting statements. Statements are of one kind if they begin alike, apart from numbers.
#[derive(Debug, Default)]
pub(crate) struct Inserts(BTreeSet<u64>);

impl Inserts {
    pub(crate) fn add(&mut self, sql: &str) {
        // This covers the table and the columns, but no text values or further rows.
        let head = sql.bytes().take_while(|byte| !b")'".contains(byte));
        self.add_kind(stable_hash(head.filter(|byte| !byte.is_ascii_digit())));
    }

    /// Returns whether `other` had a new kind.
    pub(crate) fn merge(&mut self, other: Self) -> bool {
        let known = self.0.len();
        other.0.into_iter().for_each(|kind| self.add_kind(kind));
        self.0.len() > known
    }

    fn add_kind(&mut self, kind: u64) {
        if self.0.len() < MOST_KINDS {
            self.0.insert(kind);
        }
    }
}
