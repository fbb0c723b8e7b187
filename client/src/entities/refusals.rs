//! Remembers the entities that have a change which this program can't decode, as during a rolling deployment. Each further
//! call would otherwise replay the whole history up to that change.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};

/// All are forgotten when there are more.
const MOST_REFUSALS: usize = 4096;

/// It holds until the entity is repaired, or has a usable snapshot after the change.
#[derive(Debug, Clone)]
pub(super) struct Refusal {
    pub(super) log: Option<CreationId>,
    pub(super) partition: PartitionId,
    pub(super) id: TransactionId,
    pub(super) reason: String,
    /// No repair up to this mark makes the entity readable.
    pub(super) searched: Mark,
}

/// The refusals of one type, by key.
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<HashMap<Arc<str>, Refusal>>);

impl Refusals {
    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, Refusal>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn insert(&self, key: Arc<str>, refusal: Refusal) {
        let mut all = self.lock();
        if all.len() >= MOST_REFUSALS {
            all.clear();
        }
        all.insert(key, refusal);
    }

    pub(super) fn take(&self, key: &str) -> Option<Refusal> {
        self.lock().remove(key)
    }
}
