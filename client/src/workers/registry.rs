//! What all workers of one client share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::companion::Companion;
use crate::taps::locked;

/// More than the attempts that a client can have at a time.
const PERMITS: u32 = 1 << 28;

#[derive(Debug)]
pub(crate) struct Registry {
    pub(super) companion: Mutex<Weak<Companion>>,
    /// Each attempt holds a permit until its outcome is committed. An attempt that runs alone holds all.
    permits: Arc<Semaphore>,
    /// The workers that have stuck handlers, each with their number, by a number that tells instances apart.
    pub(super) stuck: Mutex<BTreeMap<u64, (String, usize)>>,
}

impl Default for Registry {
    fn default() -> Self {
        let permits = Arc::new(Semaphore::new(PERMITS as usize));
        Self { companion: Mutex::default(), permits, stuck: Mutex::default() }
    }
}

impl Registry {
    /// Fails while an attempt runs alone or waits to.
    pub(super) fn try_admit(&self) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_owned().ok()
    }

    pub(super) async fn admit(&self, is_alone: bool) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().acquire_many_owned(if is_alone { PERMITS } else { 1 }).await.ok()
    }

    /// Describes the workers that have stuck handlers, for health checks.
    pub(crate) fn problems(&self) -> BTreeMap<String, String> {
        let describe = |(worker, count): &(String, usize)| {
            let text = format!(
                "{count} of its handlers still run after their timeout; give their calls a timeout, or restart the process"
            );
            (worker.clone(), text)
        };
        locked(&self.stuck).values().map(describe).collect()
    }
}
