//! The settings of one process of a worker, and the limits that several modules share.

use std::time::Duration;

use waltz_protocol::planted::Planted;

use crate::queue::definitions::Definition;

/// The longest backoff, timeout or lease.
pub const YEAR: Duration = Duration::from_secs(365 * 86_400);
/// The most results in one append, and the most messages in one delivery.
pub(crate) const BATCH_JOBS: usize = 512;
/// A batch of results or messages takes no further one once it has this many bytes.
pub const BATCH_BYTES: usize = 256 << 10;

#[derive(Debug, Clone)]
pub struct Config {
    /// This process's definition of the worker. The log may have a newer one.
    pub definition: Definition,
    /// How long a silent process keeps its jobs.
    pub lease: Duration,
    /// The time between two updates of the worker's retention holds.
    pub hold_interval: Duration,
    /// Whether the handlers run in other processes, so that no job can kill this one.
    pub has_remote_handlers: bool,
    /// Whether the application applies the log to a database, which may lag or lose transactions.
    pub has_database: bool,
    pub planted: Planted,
}

/// How attempts are limited and retried. Each caller that asks for a job brings its own policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    pub attempts: u32,
    pub backoff: Duration,
    pub max_backoff: Duration,
    pub timeout: Duration,
    /// Whether a job whose attempts are used up is handed out as *exhausted*, and not parked. The caller then runs the
    /// application's function that ends such jobs, in place of the handler.
    pub hands_out_exhausted: bool,
}

impl Policy {
    /// The wait after this attempt has failed, or `None` if it was the last one.
    pub(crate) fn backoff_after(&self, attempt: u32) -> Option<Duration> {
        (attempt < self.attempts).then(|| self.wait_after(attempt))
    }

    /// The wait after so many failures, of which there must be at least one.
    pub(crate) fn wait_after(&self, failures: u32) -> Duration {
        let doubled = self.backoff.saturating_mul(1 << (failures - 1).min(31));
        doubled.min(self.max_backoff).max(self.backoff).min(YEAR)
    }
}
