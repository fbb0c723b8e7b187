//! `Engine`, the entities of one type for any `Model`. The Rust API, the bindings and the simulator all use it.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::time::Time;
use waltz_protocol::wire::AppendRefusal;

use super::cache::Cache;
use super::deadline::{Deadline, within};
use super::format::{self, Entry, Name};
use super::model::{Model, try_out};
use super::queue::Job;
use super::registration::Registration;
use super::snapshots::Snapshots;
use super::staging::Staging;
use super::{EntityError, round};
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, FeedError, RefusedAppend};
use crate::values::partitioning::partition_of;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

/// How many entities stay in memory by default.
const CAPACITY: usize = 100_000;
/// How long another instance's claim is respected, and a busy server left alone.
pub(super) const BACKOFF: Duration = Duration::from_millis(20);
/// How long a caller whose timeout has passed waits for the result of its append, which has the same deadline.
const RESULT_DELAY: Duration = Duration::from_millis(100);

/// Loads, caches and changes the entities of one type. Clones share the cache.
#[derive(Clone)]
pub struct Engine<M: Model> {
    /// The application's client.
    pub(super) owner: Client,
    /// The client that reads and appends: the owner, or its companion if the owner has a read model. A companion
    /// may not know the cluster yet, so only rounds search through it, which wait for its feed first.
    pub(super) client: Client,
    pub(super) model: M,
    pub(super) partitions: u32,
    pub(super) planted: Planted,
    /// `None` for entities that get no layout record and no retention hold.
    pub(super) registration: Option<Arc<Registration>>,
    pub(super) snapshots: Option<Arc<Snapshots>>,
    /// Whether the owner's read model gets the changes of this type.
    pub(super) has_read_model: bool,
    pub(super) cache: Arc<Cache<M>>,
    /// The cache for the decisions of jobs, if there is a companion. A job commits them through the owner, so their
    /// marks have to come from the owner's feed.
    cache_of_jobs: Option<Arc<Cache<M>>>,
    timeout: Option<Duration>,
}

impl<M: Model> Engine<M> {
    /// See [`Client::entities`].
    ///
    /// # Panics
    /// If `partitions` is 0.
    pub fn new(owner: Client, model: M, partitions: u32) -> Self {
        assert!(partitions > 0, "entities need a partition");
        let client = owner.for_entities();
        Self {
            has_read_model: owner.shared.read_model_kinds().iter().any(|kind| kind == model.kind()),
            cache: Arc::new(Cache::new(CAPACITY)),
            cache_of_jobs: (client.id() != owner.id()).then(|| Arc::new(Cache::new(CAPACITY))),
            owner,
            client,
            model,
            partitions,
            planted: Planted::NONE,
            registration: Some(Arc::default()),
            snapshots: None,
            timeout: None,
        }
    }

    /// See [`Entities::capacity`](super::Entities::capacity).
    #[must_use]
    pub fn capacity(self, entities: usize) -> Self {
        let new_cache = || Arc::new(Cache::new(entities));
        Self { cache: new_cache(), cache_of_jobs: self.cache_of_jobs.map(|_| new_cache()), ..self }
    }

    /// See [`Entities::snapshots`](super::Entities::snapshots).
    #[must_use]
    pub fn snapshots(self, version: u32) -> Self {
        Self { snapshots: Some(Arc::new(Snapshots::new(version))), ..self }
    }

    /// See [`Entities::with_timeout`](super::Entities::with_timeout).
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self.clone() }
    }

    /// Runs a decision on entities, each given by its key and its home, until its latest run is final. With
    /// `staging`, it is left there for a job to append.
    ///
    /// # Errors
    /// See [`Entities::decide_together`](super::Entities::decide_together).
    ///
    /// # Panics
    /// If there is no entity.
    pub async fn decide(
        &self,
        entities: &[(&str, &str)],
        decision: M::Decision,
        staging: Option<Arc<Staging>>,
    ) -> Result<(), EntityError> {
        self.run(entities, Some(decision), staging, self.deadline()).await
    }

    /// Replaces the changes of an entity, given by its key and its home, in the transaction that blocks it.
    ///
    /// # Errors
    /// See [`Entities::repair`](super::Entities::repair).
    pub async fn repair(
        &self,
        (key, home): (&str, &str),
        id: TransactionId,
        changes: &[Bytes],
        reason: &str,
    ) -> Result<(), EntityError> {
        let name = self.name(key);
        let partition = partition_of(home, self.partitions);
        let deadline = self.deadline();
        let time_left = || deadline.map(|deadline| deadline.since(self.client.clock.now()));
        loop {
            let checking = self.check_repair((key, home), id, changes);
            let mark = match time_left() {
                Some(left) => within(&self.client, left, checking)
                    .await
                    .ok_or(EntityError::TimedOut(partition))?,
                None => checking.await,
            }?;
            let request = name.repairing(id, changes, reason).retries(u32::MAX);
            let request = time_left().into_iter().fold(request, AppendRequest::timeout);
            match self.client.append_unless(partition, request, &name.repairs(), mark).await {
                // Another instance may have repaired the same transaction.
                Err(AppendError::Conflict { .. }) => {}
                appended => return Ok(appended.map(drop)?),
            }
        }
    }

    /// Checks that a repair is readable and needed. Returns a mark up to which no other repair has made it unnecessary.
    async fn check_repair(
        &self,
        (key, home): (&str, &str),
        id: TransactionId,
        changes: &[Bytes],
    ) -> Result<Mark, EntityError> {
        if let Some(error) = try_out(&self.model, None, changes).await? {
            return Err(error);
        }
        let partition = partition_of(home, self.partitions);
        let mark = end_of(&self.owner, partition).await?;
        match self.run(&[(key, home)], None, None, None).await {
            Err(EntityError::Unreadable { id: blocking, .. }) if blocking == id => Ok(mark),
            Ok(()) if self.frees_read_model(partition, key, id, changes).await? => Ok(mark),
            Ok(()) => Err(EntityError::NotBlocked(key.to_owned(), id)),
            Err(error) => Err(error),
        }
    }

    /// Whether the read model needs this repair of a transaction without a key, although the entity is not blocked. The
    /// entity may have started from a later snapshot. Or the transaction belongs to no entity, and has to be skipped.
    async fn frees_read_model(
        &self,
        partition: PartitionId,
        key: &str,
        id: TransactionId,
        changes: &[Bytes],
    ) -> Result<bool, EntityError> {
        let stall = self.owner.shared.standstills.failure(partition);
        if !self.has_read_model || stall.is_none_or(|(stalled_at, _)| stalled_at != id) {
            return Ok(false);
        }
        let only = HistoryOptions::new().after(Mark::before(id)).upto(id.mark());
        let found = self.owner.history_with(partition, &Query::new(), only).await?.transactions;
        let Some(transaction) = found.first() else { return Ok(false) };
        let name = self.name(key);
        // The stall outlasts its repair by a moment. A second repair would replace changes that are in use by then.
        let later = HistoryOptions::new().after(id.mark());
        let repairs = self.owner.history_with(partition, &name.repairs(), later).await?;
        let replaces_it = |repair: &Transaction| matches!(name.entry(repair, Planted::NONE), Ok(Entry::Repair(replaced, _)) if replaced == id);
        let is_repaired = repairs.transactions.iter().any(replaces_it);
        if is_repaired && !self.planted.has(ClientBug::EntityRepairsTwice) {
            return Ok(false);
        }
        Ok(match transaction.matches(&Query::new().lock(name.lock())) {
            true => name.has_unnamed_change(transaction),
            false => changes.is_empty() && format::lacks_keys(name.kind, transaction),
        })
    }

    /// Waits until the owner's read model has all changes of an entity, given by its key and its home, that were
    /// committed before the call.
    ///
    /// # Errors
    /// See [`Entities::wait_until_applied`](super::Entities::wait_until_applied).
    pub async fn wait_until_applied(
        &self,
        (key, home): (&str, &str),
        timeout: Duration,
    ) -> Result<(), EntityError> {
        if !self.has_read_model {
            return Err(EntityError::NoReadModel(self.model.kind().to_owned()));
        }
        let partition = partition_of(home, self.partitions);
        let deadline = self.client.clock.now() + timeout;
        let query = Query::new().lock(self.name(key).lock());
        let newest = HistoryOptions::new().newest_first().limit(1);
        let searching = self.owner.retained_history(partition, &query, newest);
        let found = within(&self.client, timeout, searching).await.ok_or_else(|| {
            FeedError::TimedOut(format!(
                "partition {partition} did not report the newest change of {key:?}"
            ))
        })??;
        let Some(change) = found.transactions.first() else { return Ok(()) };
        if self.name(key).has_unnamed_change(change) {
            return Err(format::unreadable(change, format::NO_KEY));
        }
        let time_left = deadline.since(self.client.clock.now());
        self.owner
            .wait_until_applied(partition, change.id(), time_left)
            .await
            .map_err(EntityError::NotApplied)
    }

    fn deadline(&self) -> Option<Time> {
        self.timeout.map(|timeout| self.client.clock.now() + timeout)
    }

    async fn run(
        &self,
        entities: &[(&str, &str)],
        decision: Option<M::Decision>,
        staging: Option<Arc<Staging>>,
        deadline: Option<Time>,
    ) -> Result<(), EntityError> {
        let partition = partition_of(entities[0].1, self.partitions);
        let mut keys: Vec<String> = Vec::with_capacity(entities.len());
        for &(key, home) in entities {
            if keys.iter().any(|earlier| earlier == key) {
                return Err(EntityError::Twice(key.to_owned()));
            }
            if partition_of(home, self.partitions) != partition {
                return Err(EntityError::Apart(keys.swap_remove(0), key.to_owned()));
            }
            keys.push(key.to_owned());
        }
        if let Some(staging) = &staging {
            staging.admit(self.owner.id(), partition, &keys[0])?;
        }
        let for_job = self.cache_of_jobs.clone().filter(|_| staging.is_some());
        let for_job =
            for_job.map(|cache| Self { client: self.owner.clone(), cache, ..self.clone() });
        let engine = for_job.as_ref().unwrap_or(self);
        let deadline = deadline.map(|at| Arc::new(Deadline::new(at)));
        let (caller, decided) = oneshot::channel();
        let job = Job { keys: keys.into(), decision, staging, deadline: deadline.clone(), caller };
        if let Some(turn) = engine.cache.queue.join(job) {
            round::start(engine, partition, turn)?;
        }
        let decided = async { decided.await.unwrap_or(Err(EntityError::Abandoned)) };
        match deadline {
            Some(deadline) => self.await_until(&deadline, partition, decided).await,
            None => decided.await,
        }
    }

    async fn await_until(
        &self,
        deadline: &Deadline,
        partition: PartitionId,
        decided: impl Future<Output = Result<(), EntityError>>,
    ) -> Result<(), EntityError> {
        let mut decided = pin!(decided);
        let time_left = deadline.at.since(self.client.clock.now());
        if let Some(result) = within(&self.client, time_left, decided.as_mut()).await {
            return result;
        }
        if deadline.expire() || self.planted.has(ClientBug::EntityTimeoutHidesAppend) {
            return Err(EntityError::TimedOut(partition));
        }
        within(&self.client, RESULT_DELAY, decided)
            .await
            .unwrap_or(Err(EntityError::InDoubt(partition)))
    }

    pub(super) fn name<'a>(&'a self, key: &'a str) -> Name<'a> {
        Name { kind: self.model.kind(), key }
    }
}

/// Returns a mark that includes everything committed before the call.
pub(super) async fn end_of(client: &Client, partition: PartitionId) -> Result<Mark, EntityError> {
    let none = HistoryOptions::new().limit(0);
    Ok(client.history_with(partition, &Query::new(), none).await?.newest)
}

/// Whether an append was refused only for the moment.
pub(super) fn is_busy(error: &AppendError) -> bool {
    matches!(
        error,
        AppendError::Refused(
            RefusedAppend::Server(AppendRefusal::Busy) | RefusedAppend::TooManyPending(1..)
        )
    )
}
