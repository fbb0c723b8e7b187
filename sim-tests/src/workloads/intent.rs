//! Describes the transaction that an operation will append, and its timeout.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use waltz_client::{
    AppendRequest, LockId, LockKind, Mark, PartitionLocalLock, Query, TransactionBuilder,
};

use super::groups::header_of;
use crate::cluster::LIMITS;
use crate::operations::Number;

/// The most bytes that a record of any workload has beside its body.
const MOST_OVERHEAD: usize = 256;

pub(super) type Locks = Vec<(LockKind, PartitionLocalLock)>;

/// What an operation wants in the log.
#[derive(Debug, Clone, Default)]
pub(crate) struct Intent {
    pub(crate) header: u32,
    pub(crate) locks: Locks,
    /// The locks of further members of an atomic group. All members have the same data.
    pub(crate) following: Vec<Locks>,
    /// Its condition.
    pub(crate) unless: Option<Query>,
    pub(crate) body: Vec<u8>,
    /// Whether the client resends it as an append if it gets lost.
    pub(crate) is_resent: bool,
}

impl Intent {
    pub(crate) fn lock(mut self, kind: LockKind, name: &str, number: u64) -> Self {
        self.locks.push((kind, LockId::new(name, number).into()));
        self
    }

    /// The data: the operation's number, then the body.
    pub(super) fn data(&self, number: Number) -> Vec<u8> {
        [&number.0.to_le_bytes(), &self.body[..]].concat()
    }

    /// The header and locks of each transaction.
    fn members(&self) -> impl Iterator<Item = (u32, &Locks)> {
        let length = self.following.len() + 1;
        let header = move |index| if length == 1 { self.header } else { header_of(index, length) };
        (0..).map(header).zip([&self.locks].into_iter().chain(&self.following))
    }

    /// All that must not have been committed since it was computed, if it has a condition.
    pub(super) fn checked(&self) -> Option<Query> {
        let locks = self.members().flat_map(|(_, locks)| locks).filter(|(kind, _)| kind.checks());
        Some(locks.fold(self.unless.clone()?, |all, (_, lock)| all.or(Query::new().lock(*lock))))
    }

    /// Asks for it in an append that was computed at this mark.
    pub(super) fn request(&self, data: Vec<u8>, event: String, computed_at: Mark) -> AppendRequest {
        let data = bytes::Bytes::from(data);
        let members = self.members().map(|(header, locks)| {
            let request = AppendRequest::new(data.clone()).header(header).event(&event);
            locks.iter().fold(request, |request, (kind, lock)| request.lock(*kind, *lock))
        });
        let request = members.reduce(AppendRequest::followed_by).expect("there is a member");
        if self.is_resent { request.retries(u32::MAX) } else { request }.at(computed_at)
    }

    /// Whether its records may be over the nodes' size limit, allowing for headers, locks and labels.
    pub(super) fn is_at_limit(&self) -> bool {
        let members = self.following.len() + 1;
        let limit = if members == 1 { LIMITS.record } else { LIMITS.group() };
        members * (self.body.len() + MOST_OVERHEAD) > limit as usize
    }

    /// Asks for it in a context that executes.
    pub(super) fn build(&self, data: Vec<u8>, event: String, builder: &mut TransactionBuilder) {
        let data = bytes::Bytes::from(data);
        if let Some(query) = &self.unless {
            builder.unless(query);
        }
        for (index, (header, locks)) in self.members().enumerate() {
            if index > 0 {
                builder.next_transaction();
            }
            builder.header(header).event(&event).data_bytes(data.clone());
            for (kind, lock) in locks {
                builder.lock(*kind, *lock);
            }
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
