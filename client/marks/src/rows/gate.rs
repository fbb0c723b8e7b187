//! `Gate`, with which a comparison stops a copy at chosen marks.
//!
//! Two databases can only be compared when both have applied the same transactions. The original serves users and must
//! not wait, so the copy is held back instead: each of its batches asks the gate how many transactions it may apply.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use waltz_protocol::id::{PartitionId, TransactionId};

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Gate(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// While the gate is closed, how many transactions each partition may have. Other partitions apply nothing.
    limits: Option<BTreeMap<PartitionId, u64>>,
    waiting: Vec<Waker>,
}

/// Opens the gate again when it is dropped.
pub(super) struct Closed<'a>(&'a Gate);

impl Gate {
    /// Waits until `first` may be applied, and returns how many of the `count` transactions may.
    pub(crate) async fn admit(
        &self,
        partition: PartitionId,
        first: TransactionId,
        count: NonZeroUsize,
    ) -> NonZeroUsize {
        poll_fn(|cx| {
            let mut state = self.lock();
            let Some(limits) = &state.limits else { return Poll::Ready(count) };
            let allowed = limits.get(&partition).map_or(0, |limit| limit.saturating_sub(first.0));
            let allowed = NonZeroUsize::new(allowed.min(count.get() as u64) as usize);
            if allowed.is_none() && !state.waiting.iter().any(|it| it.will_wake(cx.waker())) {
                state.waiting.push(cx.waker().clone());
            }
            allowed.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Holds back all further batches. Returns `None` if another comparison has closed the gate.
    pub(super) fn close(&self) -> Option<Closed<'_>> {
        let mut state = self.lock();
        state.limits.is_none().then(|| {
            state.limits = Some(BTreeMap::new());
            Closed(self)
        })
    }

    fn set(&self, limits: Option<BTreeMap<PartitionId, u64>>) {
        let former = std::mem::replace(&mut *self.lock(), State { limits, waiting: Vec::new() });
        former.waiting.into_iter().for_each(Waker::wake);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Closed<'_> {
    pub(super) fn admit_up_to(&self, limits: BTreeMap<PartitionId, u64>) {
        self.0.set(Some(limits));
    }
}

impl Drop for Closed<'_> {
    fn drop(&mut self) {
        self.0.set(None);
    }
}
