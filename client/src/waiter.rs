//! The driver's and the handle's end of a call. They share one small piece of memory.
//!
//! Nothing is woken or dropped under the lock: a task may own the other end of the same call.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::call::Permit;

/// Whoever waits for a call: the driver's end. Dropping it abandons the call.
#[derive(Debug)]
pub(crate) struct Waiter<T> {
    /// `None` once the call has ended.
    state: Option<Arc<Mutex<State<T>>>>,
    /// The room that the call takes; `None` once it was given back.
    permit: Option<Permit>,
}

/// The handle's end.
#[derive(Debug)]
pub(crate) struct Awaited<T>(Arc<Mutex<State<T>>>);

#[derive(Debug)]
enum State<T> {
    UnderWay {
        task: Option<Waker>,
    },
    /// `None`: it was abandoned.
    Ended(Option<T>),
}

/// Both ends of a call.
pub(crate) fn waiter<T>(permit: Permit) -> (Waiter<T>, Awaited<T>) {
    let state = Arc::new(Mutex::new(State::UnderWay { task: None }));
    (Waiter { state: Some(state.clone()), permit: Some(permit) }, Awaited(state))
}

impl<T> Waiter<T> {
    /// Gives the room back, then tells who waits. Only the first end counts.
    pub(crate) fn end(&mut self, end: T) {
        self.settle(Some(end));
    }

    /// The room, unless it was taken before. Dropping it gives it back.
    pub(crate) fn take_permit(&mut self) -> Option<Permit> {
        self.permit.take()
    }

    fn settle(&mut self, end: Option<T>) {
        // Whoever sees the end finds the room free.
        self.permit = None;
        let Some(state) = self.state.take() else { return };
        let before = std::mem::replace(&mut *lock(&state), State::Ended(end));
        if let State::UnderWay { task: Some(task) } = before {
            task.wake();
        }
    }
}

impl<T> Drop for Waiter<T> {
    fn drop(&mut self) {
        self.settle(None);
    }
}

impl<T> Awaited<T> {
    /// Ready when the call has ended, and then not to be polled again; `None` when it was abandoned.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let before = match &mut *lock(&self.0) {
            State::UnderWay { task: Some(task) } if task.will_wake(cx.waker()) => None,
            State::UnderWay { task } => task.replace(cx.waker().clone()),
            State::Ended(end) => return Poll::Ready(end.take()),
        };
        drop(before);
        Poll::Pending
    }

    /// Nobody waits any more. Whether the call is still under way.
    pub(crate) fn leave(&self) -> bool {
        let task = match &mut *lock(&self.0) {
            State::UnderWay { task } => task.take(),
            State::Ended(_) => return false,
        };
        drop(task);
        true
    }
}

fn lock<T>(state: &Mutex<State<T>>) -> MutexGuard<'_, State<T>> {
    // Nothing that can panic leaves it half changed.
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Wake;

    use super::*;
    use crate::call::Shared;
    use crate::telemetry::Telemetry;

    #[tokio::test]
    async fn whoever_waits_is_told_once_the_room_is_free() {
        let shared = Shared::new(1, 100, Telemetry::silent());
        let (mut waiter, awaited) = waiter(shared.permit(10).expect("room"));
        let waiting = tokio::spawn({
            let shared = shared.clone();
            async move {
                let end = poll_fn(|cx| awaited.poll(cx)).await;
                (end, shared.permit(100).is_ok())
            }
        });
        tokio::task::yield_now().await;
        waiter.end(7);
        waiter.end(8);
        assert!(waiter.take_permit().is_none(), "its room was given back");
        assert_eq!(waiting.await.expect("no panic"), (Some(7), true));
    }

    #[test]
    fn who_left_is_not_woken() {
        let shared = Shared::new(1, 100, Telemetry::silent());
        let (mut waiter, awaited) = waiter(shared.permit(10).expect("room"));
        let task = Arc::new(Woken::default());
        let waker = Waker::from(task.clone());
        assert!(awaited.poll(&mut Context::from_waker(&waker)).is_pending());
        assert!(awaited.leave());
        waiter.end(7);
        assert!(!task.0.load(Ordering::Relaxed));
        drop(waker);
        assert_eq!(Arc::strong_count(&task), 1, "its task can go");
    }

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[tokio::test]
    async fn a_dropped_waiter_abandons_the_call() {
        let shared = Shared::new(1, 100, Telemetry::silent());
        let (waiter, awaited) = waiter::<u8>(shared.permit(10).expect("room"));
        drop(waiter);
        assert!(!awaited.leave());
        assert_eq!(poll_fn(|cx| awaited.poll(cx)).await, None);
        assert_eq!(shared.pending(), 0);
    }
}
