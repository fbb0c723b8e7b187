//! A memory limit that several workers share. It is soft: a worker notices it between two batches of records.

use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};

/// Bounds the caches and backlogs of all workers that have a clone of it. Beyond it, each keeps only a few jobs.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct MemoryBudget(Arc<AtomicIsize>);

impl MemoryBudget {
    pub fn new(bytes: usize) -> Self {
        Self(Arc::new(AtomicIsize::new(isize::try_from(bytes).unwrap_or(isize::MAX))))
    }
}

impl PartialEq for MemoryBudget {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for MemoryBudget {}

/// What one partition of a worker uses of a budget, until it is dropped.
#[derive(Debug)]
pub(super) struct Usage {
    budget: MemoryBudget,
    bytes: isize,
}

impl Usage {
    pub(super) fn new(budget: MemoryBudget) -> Self {
        Self { budget, bytes: 0 }
    }

    /// Returns whether the budget is used up.
    pub(super) fn set(&mut self, bytes: usize) -> bool {
        let more = bytes.cast_signed() - std::mem::replace(&mut self.bytes, bytes.cast_signed());
        self.budget.0.fetch_sub(more, Ordering::Relaxed) <= more
    }
}

impl Drop for Usage {
    fn drop(&mut self) {
        self.set(0);
    }
}
