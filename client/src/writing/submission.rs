//! `Submission` and `Append`, the futures of calls in flight.
//!
//! Dropping one cancels its call. An unsent record is then never sent. A sent record may still commit, but is not
//! retried. `detach` lets the call continue without its future.

use std::future::Future;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::task::coop;
use waltz_protocol::id::TransactionId;

use crate::connection::channel::waiter::{Awaited, End};
use crate::values::error::{AppendError, Outcome};

/// One in this many calls uses a unit of tokio's cooperative budget of 128. A task that awaits many finished calls thus
/// yields regularly, so its new calls get sent. Yielding more often would make network batches smaller.
const CALLS_PER_STEP: u64 = 4;

/// A future for the [`Outcome`] of a submitted context.
///
/// Dropping it cancels the context. If the transaction was not sent, the context gets `on_exception` with
/// [`SubmitError::Cancelled`](crate::errors::SubmitError::Cancelled). Otherwise it gets `on_in_doubt`, and may still commit.
#[derive(Debug)]
#[must_use = "dropping it cancels the context; await it, or detach it"]
pub struct Submission(Handle);

/// A future for the result of an append. On success the transaction has also been passed to the callbacks, so the
/// client's high-water mark includes it unless applying failed.
///
/// Dropping it cancels the append, but a record that was already sent may still commit.
#[derive(Debug)]
#[must_use = "dropping it cancels the append; await it, or detach it"]
pub struct Append(Handle);

// An `Append` never holds a context's error, and no panic leaves a slab inconsistent.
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

    /// Lets the context continue in the background. Its callbacks report the outcome.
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

    /// Lets the append continue in the background. If it commits, it appears in the feed.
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
    use crate::connection::channel::permits::tests::call_permits;

    #[tokio::test]
    async fn a_task_whose_calls_have_all_ended_lets_others_work() {
        let (permits, calls) = call_permits(2000);
        let ended = |call| {
            let (mut waiter, end) = permits.admit(0, &calls).expect("room");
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
