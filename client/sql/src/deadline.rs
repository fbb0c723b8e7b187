//! `Deadline`, the time limits of a decision that reads a snapshot.
//!
//! Under overload, a decision whose caller has given up would still take a connection from those that can succeed. So
//! its waits end with [`Overloaded`] once the result would come too late.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use waltz_client::errors::Overloaded;

/// A point in time after which work is useless. By default there is none.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Deadline(Option<Instant>);

/// The deadlines of one execution of a decision.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Deadlines {
    /// When the caller gives up.
    pub(crate) call: Deadline,
    /// When it is too late to leave the queue for a connection.
    pub(crate) queue: Deadline,
}

impl Deadline {
    pub(crate) fn after(time: Option<Duration>) -> Self {
        Self(time.and_then(|time| Instant::now().checked_add(time)))
    }

    pub(crate) fn check(self) -> Result<(), Overloaded> {
        if self.0.is_some_and(|at| at <= Instant::now()) { Err(Overloaded) } else { Ok(()) }
    }

    pub(crate) async fn limit<T>(self, wait: impl Future<Output = T>) -> Result<T, Overloaded> {
        match self.0 {
            Some(at) => timeout_at(at, wait).await.map_err(|_| Overloaded),
            None => Ok(wait.await),
        }
    }
}
