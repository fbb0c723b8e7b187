//! What all workers of one client share.

use std::sync::{Arc, Mutex, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::time::Time;

use super::companion::Companion;
use crate::connection::taps::locked;

/// More than the attempts that a client can have at a time.
const PERMITS: u32 = 1 << 28;

#[derive(Debug)]
pub(super) struct Registry {
    pub(super) companion: Mutex<Weak<Companion>>,
    /// Each attempt holds a permit until its outcome is committed. An attempt that runs alone holds all.
    permits: Arc<Semaphore>,
    /// The attempts that run alone or wait to, the oldest first.
    isolated: Mutex<Vec<Weak<IsolatedJob>>>,
    /// When a closing worker last stopped waiting for the cluster.
    pub(super) leave_timed_out_at: Mutex<Option<Time>>,
}

/// A job that runs while all other handlers of the client wait, because it may have killed processes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct IsolatedJob {
    pub(super) worker: String,
    pub(super) partition: PartitionId,
    pub(super) id: TransactionId,
}

/// An attempt's right to run.
#[derive(Debug)]
pub(super) struct Permit {
    _permits: OwnedSemaphorePermit,
    _isolated: Option<Arc<IsolatedJob>>,
}

impl Default for Registry {
    fn default() -> Self {
        let (companion, isolated, leave_timed_out_at) = Default::default();
        let permits = Arc::new(Semaphore::new(PERMITS as usize));
        Self { companion, permits, isolated, leave_timed_out_at }
    }
}

impl Registry {
    /// Fails while an attempt runs alone or waits to.
    pub(super) fn try_admit(&self) -> Option<Permit> {
        Some(Permit { _permits: self.permits.clone().try_acquire_owned().ok()?, _isolated: None })
    }

    /// Waits until all other attempts have ended.
    pub(super) async fn admit_alone(&self, job: IsolatedJob) -> Option<Permit> {
        let job = Arc::new(job);
        locked(&self.isolated).push(Arc::downgrade(&job));
        let all = self.permits.clone().acquire_many_owned(PERMITS).await.ok()?;
        Some(Permit { _permits: all, _isolated: Some(job) })
    }

    /// Waits for the attempts that now run alone or wait to.
    pub(super) async fn isolation_ended(&self) {
        drop(self.permits.acquire().await);
    }

    pub(super) fn isolated_job(&self) -> Option<IsolatedJob> {
        let mut jobs = locked(&self.isolated);
        jobs.retain(|job| job.strong_count() > 0);
        jobs.first()?.upgrade().map(Arc::unwrap_or_clone)
    }
}
