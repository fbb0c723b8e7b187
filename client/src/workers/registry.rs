//! What all workers of one client share.

use std::sync::{Arc, Mutex, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::companion::Companion;

/// More than the attempts that a client can have at a time.
const PERMITS: u32 = 1 << 28;

#[derive(Debug)]
pub(super) struct Registry {
    pub(super) companion: Mutex<Weak<Companion>>,
    /// Each attempt holds a permit until its outcome is committed. An attempt that runs alone holds all.
    permits: Arc<Semaphore>,
}

impl Default for Registry {
    fn default() -> Self {
        let permits = Arc::new(Semaphore::new(PERMITS as usize));
        Self { companion: Mutex::default(), permits }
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
}
