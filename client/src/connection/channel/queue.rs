//! The multi-producer queue that carries calls from handles to the driver task.
//!
//! Sending takes the lock once, and the driver drains the whole queue with one acquisition. No call is lost: either it
//! is enqueued before the queue closes and reaches the driver, or it is returned to its sender.
//!
//! Nothing is woken or dropped under the lock, because a call may own a handle.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker, ready};

use tokio::task::coop;

use crate::connection::channel::call::Call;

/// Queue capacity beyond this many calls is freed after a burst.
const KEPT_CAPACITY: usize = 1024;

/// The sending end, held by handles. The driver is woken when the last sender is dropped.
#[derive(Debug, Clone)]
pub(crate) struct CallSender(Arc<Senders>);

/// A sender that does not keep the client open.
#[derive(Debug, Clone)]
pub(crate) struct WeakCallSender(Weak<Senders>);

/// The driver's end.
pub(crate) struct CallReceiver {
    queue: Arc<Queue>,
    /// Calls that were drained from the shared queue, and that `next` has not returned yet.
    taken: VecDeque<Call>,
}

/// A call that came after the queue was closed.
pub(crate) struct TooLate(pub(crate) Box<Call>);

#[derive(Debug)]
struct Senders(Arc<Queue>);

#[derive(Default)]
struct Queue(Mutex<State>);

#[derive(Default)]
struct State {
    calls: VecDeque<Call>,
    driver: Option<Waker>,
    /// The driver takes no more calls, or nobody is left to send any.
    is_closed: bool,
}

/// Both ends of a queue.
pub(crate) fn call_queue() -> (CallSender, CallReceiver) {
    let queue = Arc::<Queue>::default();
    (CallSender(Arc::new(Senders(queue.clone()))), CallReceiver { queue, taken: VecDeque::new() })
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Poisoning is harmless: no panic can leave the state inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queue").finish_non_exhaustive()
    }
}

fn wake_driver(mut state: MutexGuard<'_, State>) {
    let driver = state.driver.take();
    drop(state);
    if let Some(driver) = driver {
        driver.wake();
    }
}

impl CallSender {
    #[inline]
    pub(crate) fn send(&self, call: Call) -> Result<(), TooLate> {
        let mut state = self.0.0.lock();
        if state.is_closed {
            return Err(TooLate(Box::new(call)));
        }
        state.calls.push_back(call);
        wake_driver(state);
        Ok(())
    }

    #[cfg(feature = "json")]
    pub(crate) fn is_closed(&self) -> bool {
        self.0.0.lock().is_closed
    }

    pub(crate) fn downgrade(&self) -> WeakCallSender {
        WeakCallSender(Arc::downgrade(&self.0))
    }
}

impl WeakCallSender {
    /// Returns a strong sender, unless all strong senders were dropped.
    pub(crate) fn upgrade(&self) -> Option<CallSender> {
        self.0.upgrade().map(CallSender)
    }
}

impl Drop for Senders {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        wake_driver(state);
    }
}

impl CallReceiver {
    /// Returns `Ready(true)` if [`Self::next`] has calls, and `Ready(false)` if none are left and all senders are gone.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        // Senders that never pause must not keep the driver's thread from its other tasks.
        let step = ready!(coop::poll_proceed(cx));
        if self.taken.is_empty() {
            self.taken.shrink_to(KEPT_CAPACITY);
            let mut state = self.queue.lock();
            std::mem::swap(&mut self.taken, &mut state.calls);
            if self.taken.is_empty() && !state.is_closed {
                let former = state.driver.replace(cx.waker().clone());
                drop(state);
                drop(former);
                return Poll::Pending;
            }
        }
        step.made_progress();
        Poll::Ready(!self.taken.is_empty())
    }

    /// The oldest call that [`Self::poll`] has found.
    #[inline]
    pub(crate) fn next(&mut self) -> Option<Call> {
        self.taken.pop_front()
    }

    /// Closes the queue, and returns the calls that are still in it.
    pub(crate) fn close(&mut self) -> VecDeque<Call> {
        let mut calls = std::mem::take(&mut self.taken);
        let mut state = self.queue.lock();
        state.is_closed = true;
        calls.append(&mut state.calls);
        calls
    }
}

impl Drop for CallReceiver {
    fn drop(&mut self) {
        self.close();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::thread;

    use waltz_core_client::CallId;

    use super::*;

    #[tokio::test]
    async fn calls_come_in_order_until_the_last_sender_is_gone() {
        let (sender, mut receiver) = call_queue();
        let weak = sender.downgrade();
        let sending = thread::spawn(move || {
            (0..5000).all(|call| sender.send(Call::Cancel { call: CallId(call) }).is_ok())
        });
        let mut came = Vec::new();
        while poll_fn(|cx| receiver.poll(cx)).await {
            let Some(Call::Cancel { call }) = receiver.next() else { panic!("a call is there") };
            came.push(call.0);
        }
        assert!(sending.join().expect("no panic") && came.into_iter().eq(0..5000));
        assert!(weak.upgrade().is_none());
    }

    #[test]
    fn no_call_stays_in_the_queue_of_a_driver_that_ends_while_it_is_called() {
        for _ in 0..200 {
            let (sender, receiver) = call_queue();
            let owned = Arc::new(());
            let call = || {
                let owned = owned.clone();
                Call::Spawn(Box::pin(async move { drop(owned) }))
            };
            thread::scope(|scope| {
                scope.spawn(|| while sender.send(call()).is_ok() {});
                while receiver.queue.lock().calls.is_empty() {
                    thread::yield_now();
                }
                drop(receiver);
            });
            assert_eq!(Arc::strong_count(&owned), 1);
        }
    }
}
