//! Wakes virtual threads, which must not wait in native code.
//!
//! A virtual thread polls its call with a [`waker`] and parks in Java. One platform thread collects the numbers of
//! the calls that were woken, and unparks their threads: see `VirtualThreads.java`.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Wake, Waker};
use std::time::Duration;

static WOKEN: Mutex<Vec<i64>> = Mutex::new(Vec::new());
static NOT_EMPTY: Condvar = Condvar::new();

struct CallWaker(i64);

impl Wake for CallWaker {
    fn wake(self: Arc<Self>) {
        WOKEN.lock().unwrap_or_else(PoisonError::into_inner).push(self.0);
        NOT_EMPTY.notify_one();
    }
}

/// A waker that makes [`take`] return the number of a held call.
pub(crate) fn waker(call: i64) -> Waker {
    Arc::new(CallWaker(call)).into()
}

/// Waits for calls to be woken, and returns their numbers. The list is empty after the timeout.
pub(crate) fn take(timeout: Duration) -> Vec<i64> {
    let woken = WOKEN.lock().unwrap_or_else(PoisonError::into_inner);
    let waited = NOT_EMPTY.wait_timeout_while(woken, timeout, |woken| woken.is_empty());
    std::mem::take(&mut waited.unwrap_or_else(PoisonError::into_inner).0)
}
