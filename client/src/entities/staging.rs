//! Holds the decisions on entities that a job has made, until they are appended with the job's completion.

use std::sync::{Mutex, MutexGuard, PoisonError};

use waltz_protocol::id::{ClientId, Mark, PartitionId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;

use super::EntityError;
use super::attachments::Subject;
use crate::values::context::AppendRequest;

/// The decisions of one attempt at a job.
#[derive(Debug)]
pub struct Staging {
    client: ClientId,
    partition: PartitionId,
    /// `None` once the attempt has ended.
    staged: Mutex<Option<Staged>>,
}

#[derive(Debug, Default)]
pub(crate) struct Staged {
    pub(crate) request: Option<AppendRequest>,
    /// Matches every transaction that outdates one of the decisions.
    pub(crate) unless: Option<Query>,
    /// The oldest mark at which one of them was made.
    pub(crate) at: Option<Mark>,
    /// The entities whose changes are in `request`.
    changed: Vec<PartitionLocalLock>,
}

#[cfg_attr(not(feature = "workers"), expect(dead_code, reason = "only jobs stage decisions"))]
impl Staging {
    pub(crate) fn new(client: ClientId, partition: PartitionId) -> Self {
        Self { client, partition, staged: Mutex::new(Some(Staged::default())) }
    }

    /// Returns what was staged, and refuses all later decisions.
    pub(crate) fn close(&self) -> Staged {
        self.staged().take().unwrap_or_default()
    }

    /// Starts with nothing staged, for an execution of the job's final decision.
    pub(crate) fn reopen(&self) {
        *self.staged() = Some(Staged::default());
    }
}

impl Staging {
    fn staged(&self) -> MutexGuard<'_, Option<Staged>> {
        self.staged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks that an entity can share an atomic group with the job.
    pub(super) fn admit(
        &self,
        client: ClientId,
        partition: PartitionId,
        key: &str,
    ) -> Result<(), EntityError> {
        if client != self.client {
            let reason =
                "its entities belong to another client than its job; use the worker's client";
            return Err(EntityError::Invalid(reason.to_owned()));
        }
        if partition != self.partition {
            let key = key.to_owned();
            let job = self.partition;
            return Err(EntityError::OutsideJob { key, partition, job });
        }
        Ok(())
    }

    /// Stages a decision. Even if the decision appends nothing, the job's result depends on the states that it has read.
    pub(super) fn add(
        &self,
        subject: &Subject,
        request: Option<AppendRequest>,
        has_changes: bool,
        unless: Option<Query>,
    ) -> Result<(), EntityError> {
        let mut staged = self.staged();
        let Some(staged) = &mut *staged else {
            let reason = "its job has ended; decide before the handler returns, or in the final decision of a client without trials";
            return Err(EntityError::Invalid(reason.to_owned()));
        };
        let is_changed = |lock| staged.changed.iter().any(|other| other.has_key_of(lock));
        if let Some(index) = subject.locks().position(is_changed) {
            return Err(EntityError::Invalid(format!(
                "its job has already changed {:?}, and it would not see those changes; make one decision of both",
                subject.keys[index]
            )));
        }
        staged.changed.extend(subject.locks().filter(|_| has_changes));
        let entities = subject.locks().map(|lock| Query::new().lock(lock));
        staged.unless = entities.chain(unless).chain(staged.unless.take()).reduce(Query::or);
        let requests = staged.request.take().into_iter().chain(request);
        staged.request = requests.reduce(AppendRequest::followed_by);
        staged.at = staged.at.into_iter().chain([subject.at]).min();
        Ok(())
    }
}
