//! Appends changes and repairs on condition of versions. An append is a decision of `codeless.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use waltz_entities::GIVE_UP_AFTER;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;
use waltz_protocol::search::Order;
use waltz_protocol::time::Time;

use super::changes::Resolver;
use super::{CONCURRENT_SEARCHES, EntityId, InspectError, Inspector, MAX_PAGE};
use crate::connection::client::Client;
use crate::entities::codeless::{self, IfUnchanged};
use crate::entities::engine::{CallOptions, call_in};
use crate::entities::error::EntityError;
use crate::entities::head::Head;
use crate::entities::layout::recorded_layout;
use crate::entities::model::{check_json, unwritable};
use crate::entities::placement::find_partition;
use crate::entities::registration::{UPGRADE_INTERVAL, register_without_code};
use crate::entities::request::Request;
use crate::entities::store::Store;
use crate::entities::walk::Walk;
use crate::values::error::AppendError;

/// One entity's part in [`Inspector::append`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The entity.
    pub entity: EntityId,
    /// The version that the entity must have.
    pub version: Mark,
    /// Its changes as JSON. Without any, the entity is only a condition.
    pub changes: Vec<Bytes>,
}

/// The result of an append or a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appended {
    /// The partition of the entities.
    pub partition: PartitionId,
    /// The version of each entity directly after the changes.
    pub versions: Vec<Mark>,
    /// Whether an earlier call with the same request name has appended the changes.
    pub is_repeated: bool,
}

/// The kinds that the inspectors of one client have registered in each partition. Each has the time at which to try again to
/// have changes declared, unless they are.
#[derive(Default)]
struct Registered(Mutex<BTreeMap<(PartitionId, String), Option<Time>>>);

impl Inspector {
    /// Appends changes to entities of one partition atomically, if each entity has the given version. The log gets the same
    /// transactions as from a decision. The partition must be mounted.
    ///
    /// **The application's `apply` does not see the changes first.** One that it can't read blocks its entity until a
    /// [repair](Self::repair).
    ///
    /// The call waits for the claims of other clients. If a caller reads again and loses three times in a row, the call
    /// claims the entities and waits for its turn before it fails, so that an immediate retry succeeds, through any client.
    ///
    /// # Errors
    /// [`InspectError::Stale`] if an entity has another version, unless the request name is already in the log. Otherwise
    /// as for [`Client::decide`].
    pub async fn append(
        &self,
        writes: &[Write],
        request: Option<Request>,
        timeout: Option<Duration>,
    ) -> Result<Appended, InspectError> {
        check_writes(writes)?;
        let client = &self.client;
        let deadline = timeout.map(|timeout| client.clock.now() + timeout);
        let (partition, stores) = until(client, deadline, self.prepare(writes)).await?;
        let entities =
            writes.iter().map(|Write { entity, .. }| (stores[&*entity.kind].clone(), &*entity.key));
        let expected = writes.iter().map(|write| (write.version, write.changes.clone()));
        let decision = Arc::new(IfUnchanged::new(client, expected.collect()));
        let timeout = deadline.map(|deadline| deadline.since(client.clock.now()));
        let options = CallOptions { request, timeout, ..CallOptions::default() };
        let entities = Vec::from_iter(entities);
        match (
            call_in(partition, entities, Some(decision.clone()), options).await,
            decision.result(),
        ) {
            (Ok(None), (versions, None)) => {
                Ok(Appended { partition, versions, is_repeated: false })
            }
            (Ok(None), (versions, Some(index))) => {
                let Write { entity, version: expected, .. } = writes[index].clone();
                Err(InspectError::Stale { entity, expected, current: versions[index] })
            }
            (Ok(Some(earlier)), _) => {
                let heads =
                    until(client, deadline, self.heads(partition, writes, earlier.id)).await?;
                let versions = heads.iter().map(|head| head.version).collect();
                Ok(Appended { partition, versions, is_repeated: true })
            }
            // The error does not say which entity is blocked.
            (Err(error @ EntityError::Unreadable { id, .. }), _) => {
                let heads = until(client, deadline, self.heads(partition, writes, id)).await?;
                let blocked = writes.iter().zip(heads).find_map(|(write, head)| {
                    let (id, reason) = head.obstacle?;
                    Some(InspectError::Blocked { entity: write.entity.clone(), id, reason })
                });
                Err(blocked.unwrap_or(error.into()))
            }
            (Err(error), _) => Err(error.into()),
        }
    }

    /// Finds the entities' partition and the store of each kind, and registers the kinds that get changes.
    async fn prepare<'a>(
        &self,
        writes: &'a [Write],
    ) -> Result<(PartitionId, BTreeMap<&'a str, Arc<Store>>), InspectError> {
        let client = &self.client;
        let mut layouts = BTreeMap::new();
        let mut common = None;
        for Write { entity, .. } in writes {
            let (kind, key) = (entity.kind.as_str(), &entity.key);
            if !layouts.contains_key(kind) {
                let layout = recorded_layout(client, kind).await?;
                layouts.insert(kind, layout.ok_or_else(|| InspectError::UnknownKind(kind.into()))?);
            }
            let found = find_partition(client, kind, key, &layouts[kind]).await?;
            let partition = found.ok_or_else(|| InspectError::Unplaced(entity.clone()))?;
            if *common.get_or_insert(partition) != partition {
                return Err(EntityError::Apart(writes[0].entity.key.clone(), key.clone()).into());
            }
        }
        let partition = common.expect("an append has an entity");
        let changed = writes.iter().filter(|write| !write.changes.is_empty());
        for kind in BTreeSet::from_iter(changed.map(|write| &write.entity.kind)) {
            self.register(partition, kind).await?;
        }
        let stores =
            layouts.iter().map(|(kind, it)| (*kind, codeless::store(client, kind, it.partitions)));
        Ok((partition, stores.collect()))
    }

    /// Registers the retention hold, and has changes declared, as the first decision of an instance does.
    async fn register(&self, partition: PartitionId, kind: &str) -> Result<(), EntityError> {
        let registered = self.client.shared.extensions.get::<Registered>();
        let places = || registered.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (place, now) = ((partition, kind.to_owned()), self.client.clock.now());
        let retry = places().get(&place).copied();
        if retry.is_none_or(|retry| retry.is_some_and(|time| time <= now)) {
            let is_declared = register_without_code(&self.client, kind, partition).await?;
            places().insert(place, (!is_declared).then(|| now + UPGRADE_INTERVAL));
        }
        Ok(())
    }

    /// Reads the end of each entity's history, up to a transaction.
    async fn heads(
        &self,
        partition: PartitionId,
        writes: &[Write],
        upto: TransactionId,
    ) -> Result<Vec<Head>, InspectError> {
        let mut heads = Vec::with_capacity(writes.len());
        for some in writes.chunks(CONCURRENT_SEARCHES) {
            let names = some.iter().map(|write| write.entity.name());
            let reads = names.map(|name| Head::read(&self.client, partition, name, upto.mark()));
            heads.extend(try_join_all(Vec::from_iter(reads)).await?);
        }
        Ok(heads)
    }

    /// Replaces an entity's changes in transaction `id` with others, or with none. With a `version`, the entity must have
    /// it. The partition must be mounted.
    ///
    /// Unlike [`Entities::repair`](crate::Entities::repair), this can't tell whether the application is blocked, so it
    /// replaces any [entry](super::ChangeEntry). Later changes stay, although they were decided on the original. A read model
    /// that has applied the original stops until it is rebuilt.
    ///
    /// # Errors
    /// When a change is not JSON, the transaction is not among the entity's changes, or the append fails.
    pub async fn repair(
        &self,
        entity: &EntityId,
        id: TransactionId,
        changes: &[Bytes],
        reason: &str,
        version: Option<Mark>,
    ) -> Result<Appended, InspectError> {
        changes.iter().try_for_each(check_change)?;
        let (client, name) = (&self.client, entity.name());
        let (partition, _) = self.entry(entity, id).await?;
        let request = name.repairing(id, changes, reason).retries(u32::MAX);
        let began = client.clock.now();
        let repair = loop {
            let Some(expected) = version else { break client.append(partition, request).await? };
            let attempted_at = client.clock.now();
            let at = client.searched_end(partition).await?;
            let current = Head::read(client, partition, name, at).await?.certain_version()?;
            if current != expected {
                return Err(InspectError::Stale { entity: entity.clone(), expected, current });
            }
            let touching = Query::new().lock(name.exact_lock());
            match client.append_unless(partition, request.clone(), &touching, at).await {
                Err(AppendError::Conflict { .. }) => {
                    expect_patience(client, began, attempted_at, entity)?
                }
                appended => break appended?,
            }
        };
        Ok(Appended { partition, versions: vec![repair.mark()], is_repeated: false })
    }

    /// Returns an entity's partition, and its entry for one transaction without the other entities.
    ///
    /// # Errors
    /// As for [`Self::locate`], and when the transaction is not among the entity's changes.
    pub async fn entry(
        &self,
        entity: &EntityId,
        id: TransactionId,
    ) -> Result<(PartitionId, super::ChangeEntry), InspectError> {
        let (client, name) = (&self.client, entity.name());
        let missing = || InspectError::NoSuchChange(entity.clone(), id);
        let partition = self.locate(entity).await?.ok_or_else(missing)?;
        let end = client.searched_end(partition).await?;
        if !end.includes(id) {
            return Err(missing());
        }
        let (query, range) = (Query::new().lock(name.lock()), (Mark::before(id), id.mark()));
        let mut walk = Walk::new(client, partition, query, range, Order::OldestFirst, 1);
        let transaction = walk.next().await?.ok_or_else(missing)?;
        let rule = walk.rule_for(name, &transaction).await?;
        let mut resolver = Resolver::read(client, partition, name, (range.0, end)).await?;
        Ok((partition, resolver.entry(&transaction, rule).ok_or_else(missing)?))
    }
}

fn check_writes(writes: &[Write]) -> Result<(), InspectError> {
    if writes.len() > MAX_PAGE {
        let reason = format!("an append has {} entities; the limit is {MAX_PAGE}", writes.len());
        return Err(InspectError::Invalid(reason));
    }
    if writes.iter().all(|write| write.changes.is_empty()) {
        return Err(InspectError::Invalid("an append needs at least one change".to_owned()));
    }
    let mut seen = BTreeSet::new();
    if let Some(twice) = writes.iter().find(|write| !seen.insert(&write.entity)) {
        return Err(EntityError::Twice(twice.entity.key.clone()).into());
    }
    Ok(writes.iter().flat_map(|write| &write.changes).try_for_each(check_change)?)
}

/// A decision's changes come from a serializer, but these may be any bytes.
fn check_change(change: &Bytes) -> Result<(), EntityError> {
    str::from_utf8(change).map_err(unwritable)?;
    check_json(change)
}

/// Fails if a call has kept losing for as long as a decision would try.
fn expect_patience(
    client: &Client,
    began: Time,
    attempted_at: Time,
    entity: &EntityId,
) -> Result<(), EntityError> {
    let now = client.clock.now();
    match now.since(began) < GIVE_UP_AFTER {
        true => Ok(()),
        false => Err(EntityError::Contended {
            key: entity.key.clone(),
            attempt: now.since(attempted_at),
        }),
    }
}

/// Bounds a step that appends none of the call's changes.
async fn until<T>(
    client: &Client,
    deadline: Option<Time>,
    step: impl Future<Output = Result<T, InspectError>>,
) -> Result<T, InspectError> {
    let Some(deadline) = deadline else { return step.await };
    let ended = client.within(deadline.since(client.clock.now()), step).await;
    ended.map_err(|_| EntityError::Closed)?.ok_or(EntityError::TimedOut(PartitionId(0)))?
}
