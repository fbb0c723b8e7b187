//! Sleeps and timeouts for `async` code that runs on any [`Runtime`].

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use waltz_protocol::time::{Time, WallTime};

use crate::{Runtime, Timer};

/// The clock of a runtime, without the runtime's type. Clones share it.
#[derive(Clone)]
pub struct Clock(Arc<dyn Fn() -> Box<dyn Timer> + Send + Sync>);

impl Clock {
    /// Returns the clock of this runtime.
    pub fn of(runtime: impl Runtime) -> Self {
        Self(Arc::new(move || Box::new(runtime.timer())))
    }

    /// The monotonic time of this process.
    pub fn now(&self) -> Time {
        self.0().now()
    }

    /// The machine's date and time, or the beginning of 1970 if it has none.
    pub fn wall_time(&self) -> WallTime {
        self.0().wall_time().unwrap_or(WallTime(0))
    }

    /// Completes `time` after this call.
    pub fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send + use<> {
        let mut timer = self.0();
        let end = Some(timer.now() + time);
        poll_fn(move |cx| timer.poll_until(cx, end))
    }

    /// Runs `work`, and drops it with the result `None` once `limit` has passed.
    pub async fn timeout<F: Future>(&self, limit: Duration, work: F) -> Option<F::Output> {
        let mut work = pin!(work);
        let mut end = pin!(self.sleep(limit));
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => end.as_mut().poll(cx).map(|()| None),
        })
        .await
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clock").finish_non_exhaustive()
    }
}
