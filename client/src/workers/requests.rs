//! Timers and messages. Each is a transaction, which applications put into an atomic group with their own.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use waltz_protocol::id::PartitionId;

use super::format::{CANCELLATION, Name, micros};
use crate::values::context::AppendRequest;
use crate::values::envelope::{MESSAGE, TIMER};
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
    worker: Name,
    key: String,
}

impl Timer {
    /// Names the timer of a worker. The key is stored as text, so keep personal data out of it.
    pub fn new(worker: &str, key: impl Into<String>) -> Self {
        Self { worker: Name::new(worker), key: key.into() }
    }

    /// Returns the transaction that schedules the job for `delay` after its own commit time.
    pub fn after(&self, delay: Duration, data: impl Into<Bytes>) -> AppendRequest {
        self.schedule(data.into()).label("after", micros(delay).to_string())
    }

    /// Returns the transaction that schedules the job for a time on the cluster's clock.
    pub fn at(&self, time: SystemTime, data: impl Into<Bytes>) -> AppendRequest {
        self.schedule(data.into()).label("at", wall_time_of(time).0.to_string())
    }

    /// Returns the transaction that cancels the timer, even if its handler is running. It conflicts if the timer was
    /// scheduled or completed after the transaction's mark, and has no effect if there is no such timer.
    pub fn cancel(&self) -> AppendRequest {
        let request = self.worker.record(CANCELLATION, Bytes::new()).label("key", &self.key);
        request.write_lock(self.worker.timer_lock(&self.key))
    }

    fn schedule(&self, data: Bytes) -> AppendRequest {
        self.worker
            .record(TIMER, data)
            .label("worker", &self.worker.text)
            .label("key", &self.key)
            .append_lock(self.worker.timer_lock(&self.key))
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
    Name::new(worker)
        .record(MESSAGE, data.into())
        .label("worker", worker)
        .label("key", key)
        .label("to", to.0.to_string())
}
