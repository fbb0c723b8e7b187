//! Handles of calls that are under way.
//!
//! Dropping a handle before its call ended withdraws the call. A record that was not sent yet never
//! will be. One that was sent may still be committed, and is not tried again. `detach` lets a call
//! run on without its handle.

use std::future::Future;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::task::coop;
use waltz_core::id::TransactionId;

use crate::channel::waiter::{Awaited, End};
use crate::error::{AppendError, Outcome};

/// A task that waits for many calls pauses now and then, however many have ended: what it calls next is on its
/// way meanwhile. tokio lets a task go 128 steps. Not every call takes one, as longer messages cost less.
const CALLS_PER_STEP: u64 = 4;

/// A submitted context; ready when it ended. Dropping it before withdraws the context: it ends by
/// `on_exception` with [`SubmitError::Cancelled`](crate::SubmitError::Cancelled) if its transaction
/// was not sent, by `on_in_doubt` if it was.
#[derive(Debug)]
#[must_use = "dropping it withdraws the context; await it, or detach it"]
pub struct Submission(Handle);

/// An append; ready when it ended. A committed one was given to the application to apply, too, so
/// that the client's high-water mark includes it unless applying failed. Dropping it before
/// withdraws the record if it was not sent yet.
#[derive(Debug)]
#[must_use = "dropping it withdraws the append; await it, or detach it"]
pub struct Append(Handle);

// It never holds a context's error, and no panic leaves a sheet half changed.
impl UnwindSafe for Append {}
impl RefUnwindSafe for Append {}

#[derive(Debug)]
enum Handle {
    Ended(Option<End>),
    Waiting(Awaited),
}

impl Handle {
    fn detach(self) {
        if let Self::Waiting(awaited) = self {
            awaited.detach();
        }
    }

    #[inline]
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        match self {
            Self::Ended(ended) => Poll::Ready(ended.take().expect("polled after it ended")),
            Self::Waiting(awaited) => {
                let step = match awaited.call().0.is_multiple_of(CALLS_PER_STEP) {
                    true => Some(ready!(coop::poll_proceed(cx))),
                    false => None,
                };
                let end = ready!(awaited.poll(cx));
                if let Some(step) = step {
                    step.made_progress();
                }
                Poll::Ready(end)
            }
        }
    }
}

impl Submission {
    pub(crate) fn waiting(end: Awaited) -> Self {
        Self(Handle::Waiting(end))
    }

    pub(crate) fn ended(outcome: Outcome) -> Self {
        Self(Handle::Ended(Some(End::Context(Box::new(outcome)))))
    }

    /// Lets the context run on. Its callbacks tell how it ends.
    pub fn detach(self) {
        self.0.detach();
    }
}

impl Future for Submission {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        self.0.poll(cx).map(|end| match end {
            End::Committed(id) => Outcome::Committed(id),
            End::Context(outcome) => *outcome,
            End::Abandoned => Outcome::Abandoned,
            End::Append(_) => unreachable!("a context does not end as an append"),
        })
    }
}

impl Append {
    pub(crate) fn waiting(end: Awaited) -> Self {
        Self(Handle::Waiting(end))
    }

    pub(crate) fn ended(error: AppendError) -> Self {
        Self(Handle::Ended(Some(End::Append(Box::new(error)))))
    }

    /// Lets the append go on. The feed tells whether it is committed.
    pub fn detach(self) {
        self.0.detach();
    }
}

impl Future for Append {
    type Output = Result<TransactionId, AppendError>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(cx).map(|end| match end {
            End::Committed(id) => Ok(id),
            End::Append(error) => Err(*error),
            End::Abandoned => Err(AppendError::Abandoned),
            End::Context(_) => unreachable!("an append does not end as a context"),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use tokio::task::{LocalSet, spawn_local, yield_now};

    use super::*;
    use crate::channel::permits::tests::room;

    #[tokio::test]
    async fn a_task_whose_calls_have_all_ended_lets_others_work() {
        let (room, calls) = room(2000);
        let ended = |call| {
            let (mut waiter, end) = room.admit(0, &calls).expect("room");
            waiter.end(End::Committed(TransactionId(call)));
            Append::waiting(end)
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
