//! Holds the decisions on entities that a job has made, until they are appended with the job's completion.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use waltz_entities::{Earlier, Job, JobId, Name};
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::{ClientId, Mark, PartitionId, TransactionId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;

use super::error::EntityError;
use super::subject::Subject;
use crate::connection::client::Client;
use crate::values::context::AppendRequest;
use crate::values::transaction::Transaction;

/// The decisions of one attempt at a job.
pub struct Staging {
    id: JobId,
    client: ClientId,
    partition: PartitionId,
    /// The transaction that has caused the job.
    cause: TransactionId,
    state: Mutex<State>,
}

struct State {
    /// `None` once the handler or the final decision has returned.
    staged: Option<Staged>,
    conflicts: u32,
    /// Whether the final decision has been executed.
    was_reopened: bool,
    /// Whether the final decision is running in a trial, where it can't use entities, and whether it has tried to.
    is_in_trial: bool,
    was_used_in_trial: bool,
    /// Frees the entities that the job keeps.
    on_end: Option<Box<dyn FnOnce() + Send>>,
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
    /// The request names in `request`, each with what a repeat learns.
    names: Vec<(PartitionLocalLock, Earlier)>,
}

/// The attempt's own reference to its decisions. Dropping it refuses all later ones, and frees the job's entities for
/// other calls. So it has to be kept until the job's result is committed or discarded.
pub(crate) struct OpenStaging(pub(crate) Arc<Staging>);

#[cfg_attr(not(feature = "workers"), expect(dead_code, reason = "only jobs stage decisions"))]
impl OpenStaging {
    /// `job` is the id that all attempts of the job have. `conflicts` counts those of the earlier attempts.
    pub(crate) fn new(client: &Client, cause: &Transaction, job: &str, conflicts: u32) -> Self {
        let id = JobId(stable_hash(job.bytes()));
        let state = State {
            staged: Some(Staged::default()),
            conflicts,
            was_reopened: false,
            is_in_trial: false,
            was_used_in_trial: false,
            on_end: None,
        };
        let (partition, cause) = (cause.partition(), cause.id());
        Self(Arc::new(Staging {
            id,
            client: client.id(),
            partition,
            cause,
            state: Mutex::new(state),
        }))
    }

    /// Leaves the job's entities to its next attempt, or else to the end of their lease.
    pub(crate) fn keep_entities(self) {
        self.0.state().on_end = None;
    }

    /// Returns what was staged, and refuses all later decisions.
    pub(crate) fn close(&self) -> Staged {
        self.0.state().staged.take().unwrap_or_default()
    }

    /// Starts with nothing staged, for an execution of the job's final decision. Each further one follows a conflict.
    pub(crate) fn reopen(&self, is_in_trial: bool) {
        let state = &mut *self.0.state();
        state.is_in_trial = is_in_trial;
        if !is_in_trial {
            state.staged = Some(Staged::default());
            state.conflicts += u32::from(std::mem::replace(&mut state.was_reopened, true));
        }
    }

    /// Whether the final decision has to run outside of a trial.
    pub(crate) fn was_used_in_trial(&self) -> bool {
        self.0.state().was_used_in_trial
    }
}

impl Drop for OpenStaging {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.staged = None;
        let on_end = state.on_end.take();
        drop(state);
        on_end.into_iter().for_each(|free| free());
    }
}

impl Staging {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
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
        let state = &mut *self.state();
        if state.is_in_trial {
            state.was_used_in_trial = true;
            let reason = "it runs in a trial; Waltz discards this run of the final decision, and starts another outside of it";
            return Err(EntityError::Invalid(reason.to_owned()));
        }
        Ok(())
    }

    /// Describes the job for a call. `on_end` is called when the attempt has ended.
    pub(super) fn begin_call(&self, on_end: impl FnOnce(JobId) + Send + 'static) -> Job {
        let id = self.id;
        let mut state = self.state();
        state.on_end = Some(Box::new(move || on_end(id)));
        Job { id, conflicts: state.conflicts }
    }

    /// Moves the earlier decisions to a later mark, if nothing in between outdates them. The job's result has one mark, so
    /// any change of a further entity between two decisions would otherwise be a conflict.
    pub(super) async fn advance(&self, client: &Client, upto: Mark) {
        let described = |state: &State| {
            let Staged { request, unless, at, .. } = state.staged.as_ref()?;
            Some((
                request.clone().unwrap_or_default().draft,
                unless.clone(),
                at.filter(|at| *at < upto)?,
            ))
        };
        let before = described(&self.state());
        let Some((draft, unless, at)) = &before else { return };
        if client.has_conflict(self.partition, draft, unless.as_ref(), *at, upto).await == Ok(false)
        {
            let mut state = self.state();
            // Another decision of the job may have been staged meanwhile.
            if described(&state) == before {
                state.staged.iter_mut().for_each(|staged| staged.at = Some(upto));
            }
        }
    }

    /// Stages a decision. Even if the decision appends nothing, the job's result depends on the states that it has read.
    ///
    /// If an earlier decision of the job has one of its names, this stages nothing and returns that. The earlier one has no
    /// transaction yet, so the job's own stands for it.
    pub(super) fn add(
        &self,
        subject: &Subject,
        request: Option<AppendRequest>,
        changed: impl Iterator<Item = PartitionLocalLock>,
        unless: Option<Query>,
        (names, answer): (Vec<Name>, Option<String>),
    ) -> Result<Option<(PartitionLocalLock, Earlier)>, EntityError> {
        let Some(staged) = &mut self.state().staged else {
            let reason =
                "its job has ended; decide before the handler returns, or in its final decision";
            return Err(EntityError::Invalid(reason.to_owned()));
        };
        let is_repeated = |lock| names.iter().any(|name| name.lock.has_key_of(lock));
        if let Some(earlier) = staged.names.iter().find(|(lock, _)| is_repeated(*lock)) {
            return Ok(Some(earlier.clone()));
        }
        let is_changed = |lock| staged.changed.iter().any(|other| other.has_key_of(lock));
        if let Some(member) = subject.members.iter().find(|member| is_changed(member.lock)) {
            return Err(EntityError::Invalid(format!(
                "its job has already changed {:?}, and it would not see those changes; make one decision of both",
                member.key
            )));
        }
        staged.changed.extend(changed);
        for Name { lock, fingerprint, .. } in names.into_iter().filter(|_| request.is_some()) {
            staged
                .names
                .push((lock, Earlier { id: self.cause, fingerprint, answer: answer.clone() }));
        }
        let entities = subject.members.iter().map(|member| Query::new().lock(member.lock));
        staged.unless = entities.chain(unless).chain(staged.unless.take()).reduce(Query::or);
        let requests = staged.request.take().into_iter().chain(request);
        staged.request = requests.reduce(AppendRequest::followed_by);
        staged.at = staged.at.into_iter().chain([subject.at]).min();
        Ok(None)
    }
}

impl fmt::Debug for Staging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Staging").field("partition", &self.partition).finish_non_exhaustive()
    }
}
