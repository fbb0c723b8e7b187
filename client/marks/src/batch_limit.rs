//! Adapts the size of database transactions to what the database accepts.
//!
//! Transactions that were applied one at a time may together exceed a limit on locks, memory, log
//! size or duration. Databases report that in many ways, some by closing the connection. So any
//! failure that a smaller batch might avoid lowers the limit, and a series of commits raises it.

/// The limit doubles after this many commits.
const COMMITS_TO_GROW: u32 = 16;
/// The limit halves after this many consecutive deadlocks or serialization failures. A few are
/// normal, but a long batch can lose against short transactions for ever.
const CONFLICTS_TO_SHRINK: u32 = 8;

/// How many transactions of one partition go into a database transaction. It outlasts operations,
/// so a retry after a reported failure does not begin with the full size again.
#[derive(Debug)]
pub(crate) struct BatchLimit {
    most: usize,
    commits: u32,
    conflicts: u32,
}

impl Default for BatchLimit {
    fn default() -> Self {
        Self { most: usize::MAX, commits: 0, conflicts: 0 }
    }
}

impl BatchLimit {
    pub(crate) fn most(&self) -> usize {
        self.most
    }

    pub(crate) fn lower_to(&mut self, most: usize) {
        assert!(most > 0, "only a batch of several transactions is split");
        *self = Self { most, ..Self::default() };
    }

    pub(crate) fn committed(&mut self) {
        self.commits += 1;
        self.conflicts = 0;
        if self.commits == COMMITS_TO_GROW {
            self.most = self.most.saturating_mul(2);
            self.commits = 0;
        }
    }

    /// Records that a batch of this length lost against a concurrent database transaction.
    pub(crate) fn conflicted(&mut self, length: usize) {
        self.conflicts += 1;
        if self.conflicts == CONFLICTS_TO_SHRINK {
            self.lower_to(length / 2);
        }
    }
}
