//! Finds the unfinished timers, messages and jobs of one entity.

use std::collections::BTreeSet;

use waltz_workers::queue::format::KeyHash;

use super::status::Inspected;
use super::{JobStatus, WorkerError, WorkerOptions};
use crate::entities::inspect::{EntityId, InspectError, Inspector, MAX_PAGE};

/// The result of [`Inspector::jobs`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntityJobs {
    /// Each job with the name of its worker.
    pub jobs: Vec<(String, JobStatus)>,
    /// Whether a limit may have left jobs out.
    pub has_more: bool,
}

impl Inspector {
    /// Returns up to [`MAX_PAGE`] unfinished jobs, timers and messages in an entity's partition: those that are one of its
    /// changes, that its decisions have attached, or that have its key, alone or as in `KIND-KEY`.
    ///
    /// # Errors
    /// As for [`Self::locate`], and when a worker's state can't be read.
    pub async fn jobs(&self, entity: &EntityId) -> Result<EntityJobs, InspectError> {
        let mut all = EntityJobs::default();
        let Some(partition) = self.locate(entity).await? else { return Ok(all) };
        let failed = |error: WorkerError| InspectError::Jobs(error.to_string());
        let keys = job_keys(entity);
        for worker in self.client.workers().await.map_err(failed)? {
            let options = WorkerOptions::new(&worker);
            let read = Inspected::read(&self.client, &options, partition).await;
            let Some(inspected) = read.map_err(failed)? else { continue };
            let ids = BTreeSet::from_iter(inspected.jobs().map(|job| job.id));
            let (mut own, has_given_up) = self.attached(entity, partition, ids).await?;
            let queue = &inspected.queue;
            own.extend(keys.iter().filter_map(|key| queue.timer(*key)));
            let keyed =
                queue.backlog.jobs().filter(|(_, it)| keys.iter().any(|key| key.0 == it.key));
            own.extend(keyed.map(|(id, _)| id));
            let mut jobs = Vec::from_iter(inspected.jobs().filter(|job| own.contains(&job.id)));
            let room = MAX_PAGE - all.jobs.len();
            all.has_more |= has_given_up || jobs.len() > room || queue.scanned < queue.mark;
            jobs.truncate(room);
            inspected.describe(&mut jobs).await.map_err(failed)?;
            all.jobs.extend(jobs.into_iter().map(|job| (worker.clone(), job)));
        }
        Ok(all)
    }
}

/// The empty key is left out, because jobs without a key share it.
fn job_keys(EntityId { kind, key }: &EntityId) -> Vec<KeyHash> {
    let prefixed = ['-', '_', '=', ':', '/'].map(|separator| format!("{kind}{separator}{key}"));
    prefixed.iter().chain([key]).filter(|key| !key.is_empty()).map(|key| KeyHash::of(key)).collect()
}
