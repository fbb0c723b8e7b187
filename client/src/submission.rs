//! Handles of calls that are under way.
//!
//! Dropping a handle before its call ended withdraws the call. A record that was not sent yet never
//! will be. One that was sent may still be committed, and is not tried again. `detach` lets a call
//! run on without its handle.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::task::coop;
use waltz_core::client::CallId;
use waltz_core::id::TransactionId;

use crate::call::{AppendEnd, Call};
use crate::error::{AppendError, Outcome};
use crate::queue::WeakCallSender;
use crate::waiter::Awaited;

/// A task that waits for many calls pauses now and then, however many have ended: what it calls next is on its
/// way meanwhile. tokio lets a task go 128 steps. Not every call takes one, as longer messages cost less.
const CALLS_PER_STEP: u64 = 4;

/// A submitted context; ready when it ended. Dropping it before withdraws the context: it ends by
/// `on_exception` with [`SubmitError::Cancelled`](crate::SubmitError::Cancelled) if its transaction
/// was not sent, by `on_in_doubt` if it was.
#[derive(Debug)]
#[must_use = "dropping it withdraws the context; await it, or detach it"]
pub struct Submission(Handle<Outcome>);

/// An append; ready when it ended. A committed one was given to the application to apply, too, so
/// that the client's high-water mark includes it unless applying failed. Dropping it before
/// withdraws the record if it was not sent yet.
#[derive(Debug)]
#[must_use = "dropping it withdraws the append; await it, or detach it"]
pub struct Append(Handle<AppendEnd>);

#[derive(Debug)]
enum Handle<T> {
    Ended(Option<T>),
    Waiting(Waiting<T>),
}

/// Withdraws its call when it is dropped before the end.
#[derive(Debug)]
struct Waiting<T> {
    end: Awaited<T>,
    call: CallId,
    /// `None` once detached, or ended. A weak sender: handles don't keep a client open.
    calls: Option<WeakCallSender>,
}

impl<T: Unpin> Handle<T> {
    fn waiting(end: Awaited<T>, call: CallId, calls: WeakCallSender) -> Self {
        Self::Waiting(Waiting { end, call, calls: Some(calls) })
    }

    fn detach(self) {
        if let Self::Waiting(mut waiting) = self {
            waiting.end.leave();
            waiting.calls = None;
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>, abandoned: impl FnOnce() -> T) -> Poll<T> {
        match self {
            Self::Ended(ended) => Poll::Ready(ended.take().expect("polled after it ended")),
            Self::Waiting(waiting) => {
                let step = match waiting.call.0.is_multiple_of(CALLS_PER_STEP) {
                    true => Some(ready!(coop::poll_proceed(cx))),
                    false => None,
                };
                let end = ready!(waiting.end.poll(cx));
                if let Some(step) = step {
                    step.made_progress();
                }
                waiting.calls = None;
                *self = Self::Ended(None);
                Poll::Ready(end.unwrap_or_else(abandoned))
            }
        }
    }
}

impl<T> Drop for Waiting<T> {
    fn drop(&mut self) {
        let Some(calls) = self.calls.take() else { return };
        if self.end.leave()
            && let Some(calls) = calls.upgrade()
        {
            // A driver that is gone has ended every call.
            let _ = calls.send(Call::Cancel { call: self.call });
        }
    }
}

impl Submission {
    pub(crate) fn waiting(end: Awaited<Outcome>, call: CallId, calls: WeakCallSender) -> Self {
        Self(Handle::waiting(end, call, calls))
    }

    pub(crate) fn ended(outcome: Outcome) -> Self {
        Self(Handle::Ended(Some(outcome)))
    }

    /// Lets the context run on. Its callbacks tell how it ends.
    pub fn detach(self) {
        self.0.detach();
    }
}

impl Future for Submission {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        self.0.poll(cx, || Outcome::Abandoned)
    }
}

impl Append {
    pub(crate) fn waiting(end: Awaited<AppendEnd>, call: CallId, calls: WeakCallSender) -> Self {
        Self(Handle::waiting(end, call, calls))
    }

    pub(crate) fn ended(error: AppendError) -> Self {
        Self(Handle::Ended(Some(Err(Box::new(error)))))
    }

    /// Lets the append go on. The feed tells whether it is committed.
    pub fn detach(self) {
        self.0.detach();
    }
}

impl Future for Append {
    type Output = Result<TransactionId, AppendError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(cx, || Err(Box::new(AppendError::Abandoned))).map_err(|error| *error)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use tokio::task::{LocalSet, spawn_local, yield_now};

    use super::*;
    use crate::call::Shared;
    use crate::queue::call_queue;
    use crate::telemetry::Telemetry;
    use crate::waiter::waiter;

    #[tokio::test]
    async fn a_task_whose_calls_have_all_ended_lets_others_work() {
        let shared = Shared::new(2000, 0, Telemetry::silent());
        let (calls, _) = call_queue();
        let ended = |call| {
            let (mut waiter, end) = waiter(shared.permit(0).expect("room"));
            waiter.end(Ok(TransactionId(call)));
            Append::waiting(end, CallId(call), calls.downgrade())
        };
        let ended: Vec<_> = (0..2000).map(ended).collect();
        let turns = Rc::new(Cell::new(0));
        let waiting = async {
            let turns = turns.clone();
            spawn_local(async move {
                loop {
                    turns.set(turns.get() + 1);
                    yield_now().await;
                }
            });
            for append in ended {
                append.await.expect("it was committed");
            }
        };
        LocalSet::new().run_until(waiting).await;
        assert!(turns.get() > 2, "others had {} turns", turns.get());
    }
}
