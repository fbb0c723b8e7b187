//! Admission control: permits limit the number and the bytes of pending calls. A call gets its permit, its id and its
//! completion cell under one lock.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use metrics::Gauge;
use tokio::sync::Notify;
use waltz_core_client::CallId;

use crate::connection::channel::queue::CallSender;
use crate::connection::channel::waiter::{Awaited, CompletionSlab, OpenSlab, Waiter, ends};

/// Both ends of an admitted call, or the number of pending calls if it was refused.
pub(crate) type Admitted = Result<(Waiter, Awaited), usize>;

/// Limits the pending calls of one client.
#[derive(Debug)]
pub(crate) struct CallPermits {
    state: Mutex<State>,
    most: Taken,
    /// Wakes one waiting caller for each permit that is released.
    freed: Notify,
    /// The number of callers that wait for a permit.
    waiting: AtomicUsize,
    pending: Gauge,
}

#[derive(Debug, Default)]
struct State {
    taken: Taken,
    next_call: u64,
    slab: OpenSlab,
}

/// The calls and bytes that some permits cover.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[must_use = "permits must be released"]
pub(crate) struct Taken {
    pub(crate) calls: usize,
    pub(crate) bytes: usize,
}

impl std::iter::Sum for Taken {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, one| Self {
            calls: sum.calls + one.calls,
            bytes: sum.bytes + one.bytes,
        })
    }
}

impl State {
    fn number(&mut self) -> CallId {
        self.next_call += 1;
        CallId(self.next_call - 1)
    }
}

impl CallPermits {
    pub(crate) fn new(most: Taken, pending: Gauge) -> Arc<Self> {
        let (state, freed, waiting) = Default::default();
        Arc::new(Self { state, most, freed, waiting, pending })
    }

    /// Returns an id for a call that needs no permit.
    pub(crate) fn next_call(&self) -> CallId {
        self.state().number()
    }

    /// Admits a call of `bytes` bytes for this queue. A refused call never holds a permit, even briefly: another caller
    /// could start waiting for that permit and never be woken.
    #[inline]
    pub(crate) fn admit(self: &Arc<Self>, bytes: usize, calls: &CallSender) -> Admitted {
        let mut state = self.state();
        let bytes_then = state.taken.bytes.saturating_add(bytes);
        if state.taken.calls >= self.most.calls || bytes_then > self.most.bytes {
            return Err(state.taken.calls);
        }
        state.taken = Taken { calls: state.taken.calls + 1, bytes: bytes_then };
        let call = state.number();
        let slab = state.slab.of(call, || CompletionSlab::new(self.clone(), calls.downgrade()));
        drop(state);
        self.pending.increment(1);
        Ok(ends(slab, call, bytes))
    }

    /// Like [`Self::admit`], but waits for a permit. Fails if the call can never fit.
    ///
    /// Every permit is eventually released, which wakes one waiter. A waiter that still does not fit waits again, for
    /// the release of the permits that block it.
    pub(crate) async fn admit_when_ready(
        self: &Arc<Self>,
        bytes: usize,
        calls: &CallSender,
    ) -> Admitted {
        if self.most.calls == 0 || bytes > self.most.bytes {
            return self.admit(bytes, calls);
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _counted = Counted(&self.waiting);
        loop {
            let mut freed = pin!(self.freed.notified());
            // Register for the wakeup before trying again, so that no release is missed.
            freed.as_mut().enable();
            if let Ok(admitted) = self.admit(bytes, calls) {
                return Ok(admitted);
            }
            freed.await;
        }
    }

    /// Releases permits.
    pub(crate) fn free(&self, freed: Taken) {
        if freed.calls == 0 {
            return;
        }
        self.pending.decrement(freed.calls as f64);
        let mut state = self.state();
        let Taken { calls, bytes } = state.taken;
        state.taken = Taken { calls: calls - freed.calls, bytes: bytes - freed.bytes };
        drop(state);
        // A caller that got no permit was counted before it took the lock.
        for _ in 0..freed.calls.min(self.waiting.load(Ordering::Relaxed)) {
            self.freed.notify_one();
        }
    }

    /// The limit on pending calls.
    #[cfg(feature = "json")]
    pub(crate) fn most_calls(&self) -> usize {
        self.most.calls
    }

    /// The limit on the bytes of all pending calls, and so of any one.
    pub(crate) fn most_bytes(&self) -> usize {
        self.most.bytes
    }

    /// How many calls have not ended.
    pub(crate) fn pending(&self) -> usize {
        self.state().taken.calls
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Poisoning is harmless: no panic can leave the state inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for CallPermits {
    /// Every permit holder keeps this alive, so all permits have been released.
    fn drop(&mut self) {
        debug_assert!(std::thread::panicking() || self.state().taken == Taken::default());
    }
}

/// Counts a caller for as long as it waits for a permit.
struct Counted<'a>(&'a AtomicUsize);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::future::poll_fn;
    use std::pin::Pin;
    use std::task::Poll;

    use super::*;
    use crate::connection::channel::queue::call_queue;

    /// Returns permits for `calls` calls and 100 bytes, and a queue that is never read.
    pub(crate) fn call_permits(calls: usize) -> (Arc<CallPermits>, CallSender) {
        (CallPermits::new(Taken { calls, bytes: 100 }, Gauge::noop()), call_queue().0)
    }

    #[test]
    fn pending_calls_are_bounded_in_number_and_bytes() {
        let (permits, calls) = call_permits(2);
        let first = permits.admit(60, &calls).expect("room");
        assert_eq!(permits.admit(60, &calls).expect_err("too many bytes"), 1);
        let second = permits.admit(40, &calls).expect("room");
        assert_eq!(permits.admit(0, &calls).expect_err("too many"), 2);
        drop((first, second));
        assert!(permits.admit(100, &calls).is_ok(), "ended calls give their room back");
    }

    async fn is_pending<F: Future>(mut future: Pin<&mut F>) -> bool {
        poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx).is_pending())).await
    }

    #[tokio::test]
    async fn waiting_calls_get_permits_in_order() {
        let (permits, calls) = call_permits(2);
        let [first, second] = [60, 10].map(|bytes| permits.admit(bytes, &calls).expect("room"));
        let [mut large, mut small] =
            [90, 20].map(|bytes| Box::pin(permits.admit_when_ready(bytes, &calls)));
        assert!(is_pending(large.as_mut()).await && is_pending(small.as_mut()).await);
        drop(second);
        assert!(is_pending(large.as_mut()).await, "too little for it");
        drop(first);
        let small = small.await.expect("room");
        drop(small);
        let large = large.await.expect("room");
        assert_eq!(permits.admit_when_ready(101, &calls).await.expect_err("never"), 1);
        drop(large);
    }

    #[tokio::test]
    async fn permits_released_together_admit_as_many_calls() {
        let (permits, calls) = call_permits(3);
        let mut first = [(); 3].map(|()| permits.admit(10, &calls).expect("room"));
        let mut waiting = [(); 3].map(|()| Box::pin(permits.admit_when_ready(30, &calls)));
        for one in &mut waiting {
            assert!(is_pending(one.as_mut()).await);
        }
        permits.free(first.iter_mut().filter_map(|(waiter, _)| waiter.take_permit()).sum());
        let mut admitted = Vec::new();
        for one in waiting {
            admitted.push(one.await.expect("room"));
        }
        assert_eq!((permits.pending(), permits.waiting.load(Ordering::Relaxed)), (3, 0));
    }
}
