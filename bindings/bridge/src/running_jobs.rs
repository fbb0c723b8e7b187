//! Lets a client's entities find its running jobs. A binding can't pass objects as arguments, so it passes numbers.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use waltz_client::untyped_entities::Staging;

use crate::engine::locked;
use crate::value::fault::Fault;

/// All clients share this counter, so that no client finds a job under the number of another client's job.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Default)]
pub(crate) struct RunningJobs(Arc<Mutex<HashMap<u64, Arc<Staging>>>>);

/// A job's entry, which is removed when this is dropped.
pub(crate) struct Listed {
    jobs: RunningJobs,
    pub(crate) number: u64,
}

impl RunningJobs {
    pub(crate) fn list(&self, staging: Arc<Staging>) -> Listed {
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        locked(&self.0).insert(number, staging);
        Listed { jobs: self.clone(), number }
    }

    pub(crate) fn find(&self, number: u64) -> Result<Arc<Staging>, Fault> {
        locked(&self.0).get(&number).cloned().ok_or_else(|| {
            Fault::invalid(
                "the job has ended, or belongs to another client than these entities; decide before the handler \
                 returns, with the entities of the worker's client",
            )
        })
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        locked(&self.jobs.0).remove(&self.number);
    }
}
