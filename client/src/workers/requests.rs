//! Timers and messages. Each is a transaction, which applications put into an atomic group with their own.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use waltz_protocol::id::PartitionId;
use waltz_workers::queue::envelope;
use waltz_workers::queue::format::{LockText, TIMER, timer_lock_text};

use super::convert::append_request;
use crate::values::context::AppendRequest;
use crate::values::transaction::wall_time_of;

/// Names a job for a later time. A worker has at most one timer per key and partition, and scheduling it again replaces
/// it.
///
/// ```
/// # use std::time::Duration;
/// # use waltz_client::{AppendRequest, workers::Timer};
/// let expiry = Timer::new("expire", "reservation-17");
/// let reserve = AppendRequest::new("17").event("reserved").followed_by(expiry.after(Duration::from_secs(900), "17"));
/// let pay = AppendRequest::new("17").event("paid").followed_by(expiry.cancel());
/// # let _ = (reserve, pay);
/// ```
#[derive(Debug, Clone)]
pub struct Timer {
    worker: String,
    key: String,
}

impl Timer {
    /// Names the timer of a worker. The key is stored as text, so keep personal data out of it.
    pub fn new(worker: &str, key: impl Into<String>) -> Self {
        Self { worker: worker.to_owned(), key: key.into() }
    }

    /// Returns the transaction that schedules the job for `delay` after its own commit time.
    pub fn after(&self, delay: Duration, data: impl Into<Bytes>) -> AppendRequest {
        Envelope::timer_after(self, delay).with_data(data.into())
    }

    /// Returns the transaction that schedules the job for a time on the cluster's clock.
    pub fn at(&self, time: SystemTime, data: impl Into<Bytes>) -> AppendRequest {
        Envelope::timer_at(self, time).with_data(data.into())
    }

    /// Returns the transaction that cancels the timer, even if its handler is running. It conflicts if the timer was
    /// scheduled or completed after the transaction's mark, and has no effect if there is no such timer.
    pub fn cancel(&self) -> AppendRequest {
        Envelope::cancellation(self).with_data(Bytes::new())
    }

    /// Returns the event and the lock that find the transactions that have scheduled this timer.
    #[doc(hidden)]
    pub fn event_and_lock(&self) -> (&'static str, LockText) {
        (TIMER, timer_lock_text(&self.worker, &self.key))
    }
}

/// Returns a transaction that becomes a job of `worker` in the partition `to`, exactly once: a transactional outbox.
/// Messages from one partition with the same destination and key run in order.
pub fn message(
    worker: &str,
    to: PartitionId,
    key: impl Into<String>,
    data: impl Into<Bytes>,
) -> AppendRequest {
    Envelope::message(worker, to, key.into()).with_data(data.into())
}

/// A timer, cancellation or message without its data. The Python and Java clients build their drafts from it, because
/// those show the names and keys of their locks, which an [`AppendRequest`] no longer has.
#[doc(hidden)]
#[derive(Debug)]
pub struct Envelope {
    pub event: &'static str,
    pub labels: Vec<(&'static str, String)>,
    pub write_locks: Vec<LockText>,
    pub append_locks: Vec<LockText>,
}

impl Envelope {
    pub fn timer_after(timer: &Timer, delay: Duration) -> Self {
        Self::of(envelope::Envelope::timer_after(&timer.worker, &timer.key, delay))
    }

    pub fn timer_at(timer: &Timer, time: SystemTime) -> Self {
        Self::of(envelope::Envelope::timer_at(&timer.worker, &timer.key, wall_time_of(time)))
    }

    pub fn cancellation(timer: &Timer) -> Self {
        Self::of(envelope::Envelope::cancellation(&timer.worker, &timer.key))
    }

    pub fn message(worker: &str, to: PartitionId, key: String) -> Self {
        Self::of(envelope::Envelope::message(worker, to, key))
    }

    fn of(
        envelope::Envelope { event, labels, write_locks, append_locks }: envelope::Envelope,
    ) -> Self {
        Self { event, labels, write_locks, append_locks }
    }

    fn with_data(self, data: Bytes) -> AppendRequest {
        let Self { event, labels, write_locks, append_locks } = self;
        append_request(
            envelope::Envelope { event, labels, write_locks, append_locks }.with_data(data),
        )
    }
}
