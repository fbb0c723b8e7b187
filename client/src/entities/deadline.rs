//! The deadline of a queued decision, on which its caller and its round have to agree.
//!
//! A caller that gives up must learn whether its changes can still be committed. So a round reserves its decisions
//! before it appends them, and a caller can only withdraw a decision that is not reserved:
//!
//! ```text
//!   Expired ◀── the caller gives up ── Waiting ── the round appends ──▶ Appending
//!                                         ▲────── the append has failed ──┘
//! ```
//!
//! Decisions with different deadlines can share a transaction. Its append gets the latest of them, so that one caller's
//! short timeout leaves no other caller in doubt.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use waltz_protocol::time::Time;

use crate::connection::client::Client;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Waiting,
    Appending,
    Expired,
}

#[derive(Debug)]
pub(super) struct Deadline {
    pub(super) at: Time,
    stage: Mutex<Stage>,
}

impl Deadline {
    pub(super) fn new(at: Time) -> Self {
        Self { at, stage: Mutex::new(Stage::Waiting) }
    }

    fn stage(&self) -> MutexGuard<'_, Stage> {
        self.stage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn shift(&self, from: Stage, to: Stage) -> Stage {
        let mut stage = self.stage();
        if *stage == from {
            *stage = to;
        }
        *stage
    }

    /// Withdraws the decision unless it is being appended. Returns whether it is withdrawn.
    pub(super) fn expire(&self) -> bool {
        self.shift(Stage::Waiting, Stage::Expired) == Stage::Expired
    }

    /// Returns whether the decision may be appended. If so, it can't expire until [`Self::release`].
    pub(super) fn reserve(&self) -> bool {
        self.shift(Stage::Waiting, Stage::Appending) == Stage::Appending
    }

    /// Notes that the decision is certainly not in the log.
    pub(super) fn release(&self) {
        self.shift(Stage::Appending, Stage::Waiting);
    }
}

/// Runs `work`, and drops it with the result `None` once `limit` has passed. Unlike the clock's own timers, this works
/// on any thread. When the client closes, the work is left to report that.
pub(super) async fn within<T>(
    client: &Client,
    limit: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    let mut timer = pin!(async {
        if client.pause(limit).await.is_err() {
            std::future::pending::<()>().await;
        }
    });
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending => timer.as_mut().poll(cx).map(|()| None),
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decision_is_either_withdrawn_or_appended() {
        let deadline = Deadline::new(Time::ZERO);
        assert!(deadline.reserve());
        assert!(!deadline.expire());
        deadline.release();
        assert!(deadline.expire());
        deadline.release();
        assert!(!deadline.reserve());
    }
}
