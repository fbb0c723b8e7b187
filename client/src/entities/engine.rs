//! `Engine`, the entities of one type for any `Model`. The Rust API, the bindings and the simulator all use it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use waltz_entities::{Answer, Earlier, Entity};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;

use super::cache::Cache;
use super::driver::{Call, Driver};
use super::error::EntityError;
use super::format;
use super::kind::Kind;
use super::model::{Decision, Model, check_json};
use super::read_model::needs_repair;
use super::registration::read_rule;
use super::request::Request;
use super::snapshots::{Scope, Snapshots};
use super::staging::Staging;
use super::store::Store;
use super::subject::Member;
use crate::connection::client::Client;
use crate::connection::telemetry::Count;
use crate::reading::history::HistoryOptions;
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, FeedError, RefusedAppend};
use crate::values::partitioning::partition_of;

/// How many entities stay in memory by default.
const CAPACITY: usize = 100_000;

/// Loads, caches and changes the entities of one type. Clones share the cache.
#[derive(Clone)]
pub struct Engine(Arc<Store>);

/// One entity.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// Its type.
    pub engine: &'a Engine,
    /// Its key.
    pub key: &'a str,
    /// The part of its key that selects the partition.
    pub home: &'a str,
}

/// What a call has besides its entities and its function.
#[derive(Default)]
pub struct CallOptions {
    /// Makes it safe to repeat the call.
    pub request: Option<Request>,
    /// Takes the decision for a job to append.
    pub staging: Option<Arc<Staging>>,
    /// See [`Entities::with_timeout`](crate::Entities::with_timeout).
    pub timeout: Option<Duration>,
    /// The labels that carry the caller's trace, for all transactions of the decision.
    pub trace: Vec<(String, String)>,
}

impl Engine {
    /// See [`Client::entities`].
    ///
    /// # Panics
    /// If `partitions` is 0.
    pub fn new(owner: Client, kind: &str, model: Arc<dyn Model>, partitions: u32) -> Self {
        assert!(partitions > 0, "entities need a partition");
        let cache = Arc::new(Cache::new(&owner, CAPACITY));
        let kind = Kind::new(owner, kind, model, partitions);
        Self(Arc::new(Store { kind, cache, registration: Some(Arc::default()), snapshots: None }))
    }

    /// See [`Entities::capacity`](crate::Entities::capacity).
    #[must_use]
    pub fn capacity(self, entities: usize) -> Self {
        self.changed(|store| store.cache = Arc::new(Cache::new(&store.kind.owner, entities)))
    }

    /// See [`Entities::snapshots`](crate::Entities::snapshots).
    #[must_use]
    pub fn snapshots(self, version: u32) -> Self {
        self.with_scope(Scope::Version(version))
    }

    /// See [`Entities::with_snapshots`](crate::Entities::with_snapshots). `code` has to differ between any two programs
    /// whose `apply` may differ.
    #[must_use]
    pub fn snapshots_of_code(self, code: &[u8]) -> Self {
        self.with_scope(Scope::of_code(code))
    }

    fn with_scope(self, scope: Scope) -> Self {
        self.changed(|store| store.snapshots = Some(Arc::new(Snapshots::new(scope))))
    }

    /// Whether the changes of a committed transaction have to be understood completely. It costs a search.
    ///
    /// # Errors
    /// When the partition can't be read.
    pub async fn is_strict(
        &self,
        partition: PartitionId,
        id: TransactionId,
    ) -> Result<bool, EntityError> {
        let Kind { owner, text, .. } = self.kind();
        Ok(read_rule(owner, partition, text, HistoryOptions::new()).await?.is_strict(id))
    }

    pub(super) fn changed(mut self, change: impl FnOnce(&mut Store)) -> Self {
        change(Arc::make_mut(&mut self.0));
        self
    }

    pub(super) fn kind(&self) -> &Kind {
        &self.0.kind
    }

    /// Runs a decision on entities until its latest run is final. Returns the earlier attempt if the decision was
    /// discarded because of a request name.
    ///
    /// # Errors
    /// See [`Client::decide`].
    pub async fn decide(
        targets: &[Target<'_>],
        decision: Arc<dyn Decision>,
        options: CallOptions,
    ) -> Result<Option<Earlier>, EntityError> {
        call(targets, Some(decision), options).await
    }

    /// Checks the entities that the log's decisions have changed, and those in the cache. Returns their number.
    ///
    /// # Errors
    /// See [`Entities::check`](crate::Entities::check).
    pub async fn check(&self) -> Result<usize, EntityError> {
        self.0.check().await
    }
}

async fn call(
    targets: &[Target<'_>],
    decision: Option<Arc<dyn Decision>>,
    options: CallOptions,
) -> Result<Option<Earlier>, EntityError> {
    let first =
        targets.first().ok_or_else(|| EntityError::Invalid("it has no entity".to_owned()))?;
    check_targets(targets)?;
    let entities = targets.iter().map(|target| (target.engine.0.clone(), target.key));
    call_in(first.partition(), entities.collect(), decision, options).await
}

/// Runs a call on distinct entities of one client and partition, each given by its store and its key, and counts it.
pub(super) async fn call_in(
    partition: PartitionId,
    entities: Vec<(Arc<Store>, &str)>,
    decision: Option<Arc<dyn Decision>>,
    CallOptions { request, staging, timeout, trace }: CallOptions,
) -> Result<Option<Earlier>, EntityError> {
    let (first, first_key) = entities[0].clone();
    let kind @ Kind { owner, client, .. } = &first.kind;
    let began = client.clock.now();
    entities.iter().try_for_each(|(store, _)| store.kind.check_partitions())?;
    if let Some(staging) = &staging {
        staging.admit(owner.id(), partition, first_key)?;
    }
    let member = |(store, key): &(Arc<Store>, &str)| Member {
        kind: store.kind.text.clone(),
        key: (*key).into(),
        lock: store.kind.name(key).exact_lock(),
    };
    let members: Arc<[Member]> = entities.iter().map(member).collect();
    let stores = Vec::from_iter(entities.into_iter().map(|(store, _)| store));
    let entity = |(store, member): (&Arc<Store>, &Member)| Entity {
        lock: member.lock.id(),
        handle: store.cache.number,
        key: member.key.clone(),
    };
    let writes = Arc::<AtomicBool>::default();
    let call = Call {
        entities: stores.iter().zip(&*members).map(entity).collect(),
        members,
        stores,
        decision,
        request: request.map(Request::into_name).transpose()?,
        staging,
        trace,
        gate: owner.shared.gate().for_caller(),
        writes: writes.clone(),
    };
    let telemetry = &owner.shared.telemetry;
    telemetry.add(Count::EntityCalls, 1);
    let deadline = timeout.map(|timeout| began + timeout);
    let result = result_of(Driver::of(kind, partition).call(call, deadline).await, partition);
    let end = match &result {
        Ok(None) if writes.load(Ordering::Relaxed) => Count::EntityCommits,
        Ok(_) => Count::EntityCallsDeclined,
        Err(error) if error.is_in_doubt() => Count::EntityCallsInDoubt,
        Err(_) => Count::EntityCallsFailed,
    };
    telemetry.add(end, 1);
    telemetry.entity_calls.record(client.clock.now().since(began));
    result
}

fn result_of(
    answer: Answer<EntityError>,
    partition: PartitionId,
) -> Result<Option<Earlier>, EntityError> {
    Err(match answer {
        Answer::Final => return Ok(None),
        Answer::Repeated(earlier) => return Ok(Some(earlier)),
        Answer::Reused(id) => EntityError::Reused(id),
        Answer::Failed(error) => error,
        Answer::Contended { key, attempt } => {
            EntityError::Contended { key: key.to_string(), attempt }
        }
        Answer::Overloaded(calls) => {
            AppendError::Refused(RefusedAppend::TooManyPending(calls)).into()
        }
        Answer::TimedOut => EntityError::TimedOut(partition),
        Answer::InDoubt => EntityError::InDoubt(partition),
        Answer::Closed => EntityError::Closed,
        Answer::Cancelled => unreachable!("nobody waits for a cancelled call"),
    })
}

/// Checks that the entities can share an atomic group.
fn check_targets(targets: &[Target<'_>]) -> Result<(), EntityError> {
    let [first, others @ ..] = targets else { return Ok(()) };
    let mut seen = BTreeSet::new();
    for other in others {
        if other.engine.kind().owner.id() != first.engine.kind().owner.id() {
            return Err(EntityError::Invalid(format!(
                "{:?} and {:?} belong to different clients; get the handles of all types from one client",
                first.key, other.key
            )));
        }
        if other.name() == first.name() || !seen.insert(other.name()) {
            return Err(EntityError::Twice(other.key.to_owned()));
        }
        if other.partition() != first.partition() {
            return Err(EntityError::Apart(first.key.to_owned(), other.key.to_owned()));
        }
    }
    Ok(())
}

impl Target<'_> {
    pub(super) fn partition(&self) -> PartitionId {
        partition_of(self.home, self.engine.kind().partitions)
    }

    fn name(&self) -> (&str, &str) {
        (&self.engine.kind().text, self.key)
    }

    /// Replaces the entity's changes in the transaction that blocks it.
    ///
    /// # Errors
    /// See [`Entities::repair`](crate::Entities::repair).
    pub async fn repair(
        self,
        id: TransactionId,
        changes: &[Bytes],
        reason: &str,
        timeout: Option<Duration>,
    ) -> Result<(), EntityError> {
        let kind @ Kind { client, .. } = self.engine.kind();
        let (name, partition) = (kind.name(self.key), self.partition());
        let deadline = timeout.map(|timeout| client.clock.now() + timeout);
        let time_left = || deadline.map(|deadline| deadline.since(client.clock.now()));
        loop {
            let checking = self.check_repair(id, changes);
            let mark = match time_left() {
                Some(left) => {
                    let checked =
                        client.within(left, checking).await.map_err(|_| EntityError::Closed)?;
                    checked.ok_or(EntityError::TimedOut(partition))?
                }
                None => checking.await,
            }?;
            let request = name.repairing(id, changes, reason).retries(u32::MAX);
            let request = time_left().into_iter().fold(request, AppendRequest::timeout);
            match client.append_unless(partition, request, &name.repairs(), mark).await {
                // Another instance may have repaired the same transaction.
                Err(AppendError::Conflict { .. }) => {}
                appended => return Ok(appended.map(drop)?),
            }
        }
    }

    /// Checks that a repair is readable and needed. Returns a mark up to which no other repair has made it unnecessary.
    async fn check_repair(self, id: TransactionId, changes: &[Bytes]) -> Result<Mark, EntityError> {
        let kind @ Kind { owner, model, .. } = self.engine.kind();
        changes.iter().try_for_each(|change| check_json(change))?;
        if let Some(rejected) = model.apply(None, changes, None, true).await? {
            return Err(rejected.into_refusal());
        }
        let mark = owner.searched_end(self.partition()).await?;
        match call(&[self], None, CallOptions::default()).await {
            Err(EntityError::Unreadable { id: blocking, .. }) if blocking == id => Ok(mark),
            Ok(_) if needs_repair(kind, self.partition(), self.key, id, changes).await? => Ok(mark),
            Ok(_) => Err(EntityError::NotBlocked(self.key.to_owned(), id)),
            Err(error) => Err(error),
        }
    }

    /// Waits until the owner's read model has all changes of the entity that were committed before the call.
    ///
    /// # Errors
    /// See [`Entities::wait_until_applied`](crate::Entities::wait_until_applied).
    pub async fn wait_until_applied(self, timeout: Duration) -> Result<(), EntityError> {
        let kind @ Kind { owner, client, .. } = self.engine.kind();
        if !kind.has_read_model {
            return Err(EntityError::NoReadModel(kind.text.to_string()));
        }
        let (name, partition) = (kind.name(self.key), self.partition());
        let deadline = client.clock.now() + timeout;
        let query = Query::new().lock(name.lock());
        let searching = owner.retained_history(
            partition,
            &query,
            HistoryOptions::new().newest_first().limit(1),
        );
        let found =
            client.within(timeout, searching).await.map_err(|_| EntityError::Closed)?.ok_or_else(
                || {
                    FeedError::TimedOut(format!(
                        "partition {partition} did not report the newest change of {:?}",
                        self.key
                    ))
                },
            )??;
        let Some(change) = found.transactions.first() else { return Ok(()) };
        if name.has_unnamed_change(change) {
            return Err(format::unreadable(change, format::NO_KEY));
        }
        let time_left = deadline.since(client.clock.now());
        owner
            .wait_until_applied(partition, change.id(), time_left)
            .await
            .map_err(EntityError::NotApplied)
    }
}
