//! Describes the transaction that an operation will append, and its timeout.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use waltz_client::{AppendRequest, LockId, LockKind, Mark, Query, TransactionBuilder};

use crate::operations::Number;

/// What an operation wants in the log.
#[derive(Debug, Clone, Default)]
pub(crate) struct Intent {
    pub(crate) header: u32,
    pub(crate) locks: Vec<(LockKind, LockId)>,
    /// Its condition.
    pub(crate) unless: Option<Query>,
    pub(crate) body: Vec<u8>,
}

impl Intent {
    pub(crate) fn lock(mut self, kind: LockKind, name: &str, number: u64) -> Self {
        self.locks.push((kind, LockId::new(name, number)));
        self
    }

    /// The data: the operation's number, then the body.
    pub(super) fn data(&self, number: Number) -> Vec<u8> {
        [&number.0.to_le_bytes(), &self.body[..]].concat()
    }

    /// All that must not have been committed since it was computed, if it has a condition.
    pub(super) fn checked(&self) -> Option<Query> {
        let locks = self.locks.iter().filter(|(kind, _)| kind.checks());
        Some(locks.fold(self.unless.clone()?, |all, (_, lock)| all.or(Query::new().lock(*lock))))
    }

    /// Asks for it in an append that was computed at this mark.
    pub(super) fn request(&self, data: Vec<u8>, event: String, computed_at: Mark) -> AppendRequest {
        let request = AppendRequest::new(data).header(self.header).event(event).at(computed_at);
        self.locks.iter().fold(request, |request, (kind, lock)| request.lock(*kind, *lock))
    }

    /// Asks for it in a context that executes.
    pub(super) fn build(&self, data: Vec<u8>, event: String, builder: &mut TransactionBuilder) {
        builder.header(self.header).event(event).data_bytes(data);
        if let Some(query) = &self.unless {
            builder.unless(query);
        }
        for (kind, lock) in &self.locks {
            builder.lock(*kind, *lock);
        }
    }
}

/// How long an instance waits for what it asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timeout {
    /// To the end.
    Endless,
    /// Its client is told to give up then.
    Until(Duration),
    /// It drops the handle then.
    Withdrawn(Duration),
}

/// Numbers operations across all instances.
#[derive(Clone, Default)]
pub(crate) struct Numbers(Arc<AtomicU64>);

impl Numbers {
    pub(super) fn next(&self) -> Number {
        Number(self.0.fetch_add(1, Ordering::Relaxed))
    }
}
