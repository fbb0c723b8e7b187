//! Performs the tasks of one round: it runs the application's code on the round's states, and appends the results.
//! [`Task`] says what each task has to do.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use waltz_core_client::gate::Entrance;
use waltz_entities::{Append, Entity, Name, Outcome, Proposal, Task};
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::query::Query;
use waltz_protocol::record::RecordError;
use waltz_protocol::wire::{AppendRefusal, OverLimit};

use super::call::Call;
use super::group::{Decided, Group};
use super::loading::{Held, HeldEntities};
use crate::connection::client::Client;
use crate::entities::attachments::Attachments;
use crate::entities::error::EntityError;
use crate::entities::format;
use crate::entities::model::{self, Decision, State, check_json};
use crate::entities::placement::Access;
use crate::entities::registration::is_busy;
use crate::entities::store::Store;
use crate::entities::subject::{Subject, Version};
use crate::values::classify::{Classify, ErrorKind};
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, RefusedAppend};
use crate::values::gate::Facts;
use crate::values::planted::ClientBug;

type Ended = Outcome<EntityError>;

/// A task, with what its numbers stand for.
pub(super) struct Order {
    pub(super) task: Task,
    /// The call that the task names, or the first writer of an append.
    pub(super) call: Option<Arc<Call>>,
    /// For a load, the store of each entity that still has a call.
    pub(super) stores: Vec<Option<Arc<Store>>>,
}

pub(super) struct Workspace {
    held: HeldEntities,
    /// The decision that has run last, until it is applied.
    decided: Option<Decided>,
    /// The decisions that were applied.
    group: Group,
    /// The condition of the last one of those, for its job.
    condition: Option<Query>,
    /// The request names and the stored answer of the decision that has run last, if it belongs to a job.
    request: (Vec<Name>, Option<String>),
}

impl Workspace {
    pub(super) fn new(client: Client, partition: PartitionId) -> Self {
        Self {
            held: HeldEntities::new(client, partition),
            decided: None,
            group: Group::default(),
            condition: None,
            request: Default::default(),
        }
    }

    pub(super) fn end(self) {
        self.held.put_back();
    }

    pub(super) async fn perform(&mut self, Order { task, call, stores }: Order) -> Ended {
        // Here and in loading, the rare steps are boxed, so that they don't enlarge the future of every round.
        let named = call.as_deref();
        let call = || named.expect("the task names a call");
        let ended = match task {
            Task::FindEnd => Box::pin(self.held.find_end()).await.map(Outcome::End),
            Task::Load { entities, needed } => self
                .held
                .load(entities.into_iter().zip(stores).collect(), needed)
                .await
                .map(Outcome::Loaded),
            Task::Wait(until) => {
                Box::pin(self.held.wait_for_change(until)).await.map(|()| Outcome::Done)
            }
            Task::Claim { entities, lease } => self.claim(&entities, lease).await,
            Task::Decide { is_first, .. } => self.decide(call(), is_first).await,
            Task::Apply { is_careful, .. } => self.apply(call(), is_careful).await,
            Task::Prepare { tries_copies } => self.prepare(tries_copies).await,
            Task::Append(append) => self.append(append, named).await,
            Task::Stage(_) => Box::pin(self.stage(call())).await,
        };
        ended.unwrap_or_else(Outcome::Failed)
    }

    fn subject(&self, call: &Call) -> Subject {
        let HeldEntities { client, partition, at, all, .. } = &self.held;
        let version = |entity| {
            let cursor = &all[self.held.index_of(entity)].known.cursor;
            Version { mark: cursor.version, is_own: cursor.author == Some(client.id()) }
        };
        let without_code = call.entities.iter().filter(|_| !call.stores[0].kind.has_code);
        let versions = without_code.map(version).collect();
        Subject { partition: *partition, at: *at, members: call.members.clone(), versions }
    }

    fn discard_changes(&mut self) {
        self.held.all.iter_mut().for_each(|held| held.uncommitted = None);
        self.group = Group::default();
        self.condition = None;
    }

    async fn claim(&self, entities: &[Entity], lease: Duration) -> Result<Ended, EntityError> {
        let held = |entity| &self.held.all[self.held.index_of(entity)];
        let locks = entities.iter().map(|entity| held(entity).known.lock);
        let claim = format::claiming(locks, lease, !held(&entities[0]).store.kind.has_code);
        Ok(Outcome::Claimed(self.held.client.append(self.held.partition, claim).await?))
    }

    async fn decide(&mut self, call: &Call, is_first: bool) -> Result<Ended, EntityError> {
        if is_first {
            self.discard_changes();
        }
        let subject = self.subject(call);
        let states = Vec::from_iter(
            call.entities.iter().map(|it| self.held.all[self.held.index_of(it)].state()),
        );
        let ran = match &call.decision {
            Some(decision) => decision.run(&states, &subject).await,
            None => {
                call.stores[0].kind.model.copy(states[0]).await.map(|_| model::Proposal::default())
            }
        };
        let model::Proposal { changes, mut builder, answer, lost_after, .. } = match ran {
            Ok(proposal) => proposal,
            Err(error) => return self.on_failed_copy(call, error).await,
        };
        builder.take_if(|_| {
            !is_first && call.stores[0].kind.planted.has(ClientBug::EntityDropsAttachments)
        });
        let inner_names = builder.iter_mut().flat_map(|builder| std::mem::take(&mut builder.names));
        let inner_names =
            inner_names.map(|name| Name { lock: name.lock, fingerprint: None, is_strict: false });
        let names = Vec::from_iter(call.request.iter().cloned().chain(inner_names));
        let attachments = changes
            .iter()
            .try_for_each(|(_, data)| check_json(data))
            .and_then(|()| answer.iter().try_for_each(|text| check_answer(text)))
            .and_then(|()| builder.map_or(Ok(None), |builder| Attachments::of(builder, &subject)))
            .and_then(|attachments| {
                let writes = !changes.is_empty()
                    || attachments.as_ref().is_some_and(Attachments::has_transactions);
                call.writes.store(writes, Ordering::Relaxed);
                match writes {
                    true => subject
                        .check_lengths()
                        .and_then(|()| {
                            pass_gate(call, &subject, attachments.as_ref(), !names.is_empty())
                        })
                        .map(|()| attachments),
                    false => Ok(attachments),
                }
            });
        if call.staging.is_some() {
            self.request = (names.clone(), answer.clone());
        }
        let mut proposal = Proposal {
            bytes: 0,
            names: names.clone(),
            is_conditional: false,
            changed_locks: Vec::new(),
            refusal: None,
            lost_after,
        };
        match attachments {
            Ok(attachments) => {
                if let Some(attachments) = &attachments {
                    proposal.is_conditional = attachments.is_conditional();
                    proposal.changed_locks = attachments.changed_locks();
                }
                let trace = call.trace.clone();
                let decided = Decided { subject, changes, attachments, names, answer, trace };
                let decided = self.decided.insert(decided);
                proposal.bytes = self.group.growth(decided);
            }
            Err(error) => proposal.refusal = Some(error),
        }
        Ok(Outcome::Proposed(proposal))
    }

    /// Finds out whether a committed state is the cause.
    async fn on_failed_copy(
        &mut self,
        call: &Call,
        error: EntityError,
    ) -> Result<Ended, EntityError> {
        if error == EntityError::Closed {
            return Err(error);
        }
        for entity in &call.entities {
            let index = self.held.index_of(entity);
            let held = &mut self.held.all[index];
            if held.store.kind.model.copy(held.known.current()).await.is_err() {
                held.is_suspect = true;
                return Ok(Outcome::Reload);
            }
        }
        Ok(Outcome::Rejected(error))
    }

    async fn apply(&mut self, call: &Call, is_careful: bool) -> Result<Ended, EntityError> {
        let decided = self.decided.take().expect("a decision is applied after it has run");
        if let Some(attachments) = &decided.attachments
            && let Err(error) =
                Box::pin(attachments.check_older_mark(&self.held.client, &decided.subject)).await
        {
            return Ok(Outcome::Rejected(error));
        }
        let entities =
            Vec::from_iter(call.entities.iter().map(|entity| self.held.index_of(entity)));
        let mut changes = vec![Vec::new(); entities.len()];
        decided.changes.iter().for_each(|(member, data)| changes[*member].push(data.clone()));
        let mut results = Vec::new();
        for (&index, changes) in
            entities.iter().zip(changes).filter(|(_, changes)| !changes.is_empty())
        {
            match changed_state(
                &mut self.held.all[index],
                &changes,
                call.decision.as_deref(),
                is_careful,
            )
            .await
            {
                Ok(state) => results.push((index, state)),
                Err(error) => {
                    if !is_careful {
                        self.discard_changes();
                    }
                    return match error {
                        EntityError::Rejected(_) | EntityError::Unwritable(_) => {
                            Ok(Outcome::Rejected(error))
                        }
                        error => self.on_failed_copy(call, error).await,
                    };
                }
            }
        }
        results
            .into_iter()
            .for_each(|(index, state)| self.held.all[index].uncommitted = Some(state));
        self.condition = decided.condition();
        if decided.has_transactions() {
            self.group.push(decided, entities);
        }
        Ok(Outcome::Done)
    }

    async fn prepare(&mut self, tries_copies: bool) -> Result<Ended, EntityError> {
        for Held { store, uncommitted, .. } in
            self.held.all.iter().filter(|it| tries_copies && it.is_untried)
        {
            if let Some(state) = uncommitted
                && let Err(error) =
                    store.kind.model.try_copy(state).await.map_err(model::uncopyable)
            {
                return if error == EntityError::Closed {
                    Err(error)
                } else {
                    Ok(Outcome::Rejected(error))
                };
            }
        }
        Ok(self.register().await.map_or_else(refusal_or_failure, |()| Outcome::Done))
    }

    /// Registers the types of the entities that the group writes, and places the new entities.
    async fn register(&mut self) -> Result<(), EntityError> {
        let (partition, written) = (self.held.partition, self.group.entities());
        let mut checks = Vec::new();
        for (index, Held { store, known, .. }) in self.held.all.iter_mut().enumerate() {
            if let Some(registration) = &store.registration
                && written.contains(&index)
            {
                let place = (partition, known.cursor.log);
                let layout = registration.before_write(&store.kind, place, &known.key).await?;
                if !known.placement.is_settled {
                    checks.push(known.check_place(&store.kind, Some(layout), Access::Write));
                }
            }
        }
        join_all(checks).await.into_iter().collect()
    }

    async fn append(
        &mut self,
        Append { entities, unused_names, deadline, .. }: Append,
        first_writer: Option<&Call>,
    ) -> Result<Ended, EntityError> {
        let HeldEntities { client, partition, at, .. } = &self.held;
        let (request, written) = std::mem::take(&mut self.group).into_request();
        let request = request.expect("an append has a writer");
        let mut is_written = vec![false; self.held.all.len()];
        written.iter().for_each(|it| is_written[it.entity] = true);
        let read = entities
            .iter()
            .map(|entity| self.held.index_of(entity))
            .filter(|index| !is_written[*index]);
        let read_locks = read.map(|index| self.held.all[index].known.lock).chain(unused_names);
        let request = read_locks
            .fold(request, AppendRequest::read_lock)
            .at(*at)
            .retries(u32::MAX)
            .accepting_inexact()
            .forwarded();
        let time_left = deadline.map(|deadline| deadline.since(client.clock.now()));
        let request = time_left.into_iter().fold(request, AppendRequest::timeout);
        let preceding = request.draft.labels.preceding.len() as u64;
        let first = match client.append(*partition, request).await {
            Ok(TransactionId(last)) => last - preceding,
            Err(error) => return Ok(outcome_of(error)),
        };
        let own = client.id();
        for one in written {
            self.held.all[one.entity].known.cursor.committed(
                TransactionId(first + one.position),
                own,
                one.bytes,
                one.has_changes,
            );
        }
        for held in &mut self.held.all {
            if let Some(state) = held.uncommitted.take() {
                held.known.state = Some(state);
            }
        }
        if let Some(call @ Call { decision: Some(decision), .. }) = first_writer
            && !call.stores[0].kind.has_code
        {
            decision.on_commit(&self.subject(call));
        }
        self.save().await;
        Ok(Outcome::Done)
    }

    /// The cache learns of a job's changes from the log, like those of another instance.
    async fn stage(&mut self, call: &Call) -> Result<Ended, EntityError> {
        let partition = self.held.partition;
        // The job's client commits the decision, so the decision's mark has to belong to that client's log.
        let followed = call.stores[0].kind.owner.shared.watches.place(partition).log;
        let log = self.held.all[self.held.index_of(&call.entities[0])].known.cursor.log;
        if followed.is_some() && followed != log {
            return Err(EntityError::NotFed(partition));
        }
        let changed = self.group.changed_locks();
        let (request, _) = std::mem::take(&mut self.group).into_request();
        if request.is_some() {
            self.save().await;
        }
        let staging = call.staging.as_ref().expect("only a job's decision is staged");
        staging.advance(&self.held.client, self.held.at).await;
        let (unless, named) = (self.condition.take(), std::mem::take(&mut self.request));
        let earlier =
            staging.add(&self.subject(call), request, changed.into_iter(), unless, named)?;
        Ok(earlier.map_or(Outcome::Done, |(name, earlier)| Outcome::Repeated(name, earlier)))
    }

    /// Appends the snapshots that are due.
    async fn save(&mut self) {
        for Held { store, known, .. } in self.held.usable_mut().collect::<Vec<_>>() {
            known.save(&store.kind, store.snapshots.as_deref()).await;
        }
    }
}

/// Checks a decision that has transactions. The transaction of the first entity's type stands for all changes.
fn pass_gate(
    call: &Call,
    subject: &Subject,
    attachments: Option<&Attachments>,
    is_named: bool,
) -> Result<(), EntityError> {
    let entrance = if call.staging.is_some() { Entrance::WithinJob } else { Entrance::Entities };
    let facts = Facts { is_named, ..Facts::default() };
    let checked = match attachments {
        Some(attachments) => call.gate.check(entrance, attachments.draft(), facts),
        None if call.gate.is_open() => Ok(()),
        None => call.gate.check(entrance, &subject.blank(), facts),
    };
    Ok(checked.map_err(AppendError::from)?)
}

fn check_answer(text: &str) -> Result<(), EntityError> {
    let invalid =
        |error| EntityError::Invalid(format!("the answer that it stores is not JSON: {error}"));
    serde_json::from_str::<serde::de::IgnoredAny>(text).map(drop).map_err(invalid)
}

/// Returns an entity's state after further changes. Unless `is_careful` is set, that consumes its uncommitted state.
async fn changed_state(
    held: &mut Held,
    changes: &[Bytes],
    decision: Option<&dyn Decision>,
    is_careful: bool,
) -> Result<State, EntityError> {
    let model = &held.store.kind.model;
    let Some(mut state) = held.uncommitted.take_if(|_| !is_careful) else {
        held.is_untried = false;
        return model.derive(held.state(), changes, decision).await;
    };
    held.is_untried = true;
    match model.apply(Some(&mut state), changes, decision, true).await? {
        Some(rejected) => Err(rejected.into_refusal()),
        None => Ok(state),
    }
}

fn outcome_of(error: AppendError) -> Ended {
    let limit = match &error {
        AppendError::Conflict { id, lock, .. } => {
            return Outcome::Conflict { id: *id, lock: *lock };
        }
        busy if is_busy(busy) => return Outcome::Busy(error.into()),
        AppendError::Refused(
            RefusedAppend::Record(RecordError::TooLong { limit, .. })
            | RefusedAppend::Server(AppendRefusal::OverLimit(
                OverLimit::Record { limit, .. } | OverLimit::Group { limit, .. },
            )),
        ) => *limit as usize,
        _ => return refusal_or_failure(error.into()),
    };
    Outcome::TooLong { limit, error: error.into() }
}

/// An error that has waited for the log, or may follow a commit, is never tried again for each decision.
fn refusal_or_failure(error: EntityError) -> Ended {
    let is_refusal = match &error {
        EntityError::Append(cause) => matches!(cause, AppendError::Refused(_)),
        EntityError::Hold(_, cause) => {
            !matches!(cause.kind(), ErrorKind::TimedOut | ErrorKind::Unavailable)
        }
        EntityError::Layout { .. }
        | EntityError::TooFewPartitions { .. }
        | EntityError::Unlocatable { .. }
        | EntityError::Application(_) => true,
        _ => false,
    };
    if is_refusal { Outcome::Refused(error) } else { Outcome::Failed(error) }
}
