//! Appends changes and repairs on condition of versions.
//!
//! An attempt compares the versions at one mark, and appends with that mark and the locks of all its entities. So the server
//! refuses it if anything has touched an entity since. That may have been a claim or a decision that has only read the
//! entity, so the next attempt compares the versions again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use waltz_entities::{BACKOFF, GIVE_UP_AFTER, Name, Retries};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;
use waltz_protocol::search::Order;
use waltz_protocol::time::Time;

use super::changes::Resolver;
use super::head::Head;
use super::walk::Walk;
use super::{CONCURRENT_SEARCHES, EntityId, InspectError, Inspector, MAX_PAGE};
use crate::connection::client::Client;
use crate::entities::driver::lone_decision;
use crate::entities::error::EntityError;
use crate::entities::format;
use crate::entities::layout::recorded_layout;
use crate::entities::model::{check_json, unwritable};
use crate::entities::placement::find_partition;
use crate::entities::registration::{UPGRADE_INTERVAL, is_busy, register_without_code};
use crate::entities::request::{self, Request};
use crate::entities::subject::{Member, Subject};
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, OnceError};
use crate::values::planted::ClientBug;

/// How often a call that waits for a claim reads the entities again.
const POLL: Duration = Duration::from_millis(10);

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

/// What the inspectors of one client share.
#[derive(Default)]
struct Writers(Mutex<State>);

#[derive(Default)]
struct State {
    retries: BTreeMap<PartitionId, Retries>,
    /// Each with the time at which to try again to have changes declared, unless they are.
    registered: BTreeMap<(PartitionId, String), Option<Time>>,
}

impl Writers {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One call of [`Inspector::append`].
struct Appending<'a> {
    client: &'a Client,
    writers: Arc<Writers>,
    partition: PartitionId,
    writes: &'a [Write],
    members: Arc<[Member]>,
    name: Option<Name>,
    request_text: Option<String>,
}

/// The outcome of the reads before an append.
enum Ready {
    Repeated(Vec<Mark>),
    /// The entities have their versions at this mark, and it is this client's turn.
    At(Mark),
}

impl Inspector {
    /// Appends changes to entities of one partition atomically, if each entity has the given version. The log gets the same
    /// transactions as from a decision. The partition must be mounted.
    ///
    /// **The application's `apply` does not see the changes first.** One that it can't read blocks its entity until a
    /// [repair](Self::repair).
    ///
    /// The call waits for the claims of other clients. If a caller reads again and loses three times in a row, the call
    /// claims the entities and waits for its turn before it fails, so that an immediate retry succeeds.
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
        let request_text = request.as_ref().and_then(Request::text);
        let name = request.map(Request::into_name).transpose()?;
        let partition = until(client, deadline, PartitionId(0), self.partition_of(writes)).await?;
        let member = |Write { entity, .. }: &Write| Member {
            kind: entity.kind.as_str().into(),
            key: entity.key.as_str().into(),
            lock: entity.name().exact_lock(),
        };
        let members = writes.iter().map(member).collect();
        let writers = client.shared.extensions.get::<Writers>();
        Appending { client, writers, partition, writes, members, name, request_text }
            .run(deadline)
            .await
    }

    async fn partition_of(&self, writes: &[Write]) -> Result<PartitionId, InspectError> {
        let mut layouts = BTreeMap::new();
        let mut common = None;
        for Write { entity, .. } in writes {
            let EntityId { kind, key } = entity;
            if !layouts.contains_key(kind) {
                let layout = recorded_layout(&self.client, kind).await?;
                layouts
                    .insert(kind, layout.ok_or_else(|| InspectError::UnknownKind(kind.clone()))?);
            }
            let found = find_partition(&self.client, kind, key, &layouts[kind]).await?;
            let partition = found.ok_or_else(|| InspectError::Unplaced(entity.clone()))?;
            if *common.get_or_insert(partition) != partition {
                return Err(EntityError::Apart(writes[0].entity.key.clone(), key.clone()).into());
            }
        }
        Ok(common.expect("an append has an entity"))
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

    /// Returns an entity's partition, and its entry for one transaction without the request name and the other entities.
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

impl Appending<'_> {
    async fn run(&self, deadline: Option<Time>) -> Result<Appended, InspectError> {
        let Self { client, partition, .. } = *self;
        let began = client.clock.now();
        let mut lost_at = None;
        loop {
            let attempted_at = client.clock.now();
            let at = match until(client, deadline, partition, self.prepare(lost_at)).await? {
                Ready::At(at) => at,
                Ready::Repeated(versions) => {
                    return Ok(Appended { partition, versions, is_repeated: true });
                }
            };
            match self.send(at, deadline).await {
                Ok(versions) => {
                    self.retries(|retries| retries.on_commit(&self.locks()));
                    return Ok(Appended { partition, versions, is_repeated: false });
                }
                Err(AppendError::Conflict { .. }) => lost_at = Some(at),
                Err(error) if is_busy(&error) => self.pause(BACKOFF).await?,
                Err(error) => return Err(error.into()),
            }
            expect_patience(client, began, attempted_at, &self.writes[0].entity)?;
        }
    }

    fn retries<T>(&self, step: impl FnOnce(&mut Retries) -> T) -> T {
        step(self.writers.state().retries.entry(self.partition).or_default())
    }

    fn locks(&self) -> Vec<LockId> {
        self.members.iter().map(|member| member.lock.id()).collect()
    }

    async fn pause(&self, time: Duration) -> Result<(), EntityError> {
        self.client.pause(time).await.map_err(|_| EntityError::Closed)
    }

    /// Checks the request name and the versions, and waits for this client's turn. `lost_at` is the mark of the call's last
    /// append, if that has met a conflict.
    async fn prepare(&self, mut lost_at: Option<Mark>) -> Result<Ready, InspectError> {
        let (client, own) = (self.client, self.client.id());
        let began = client.clock.now();
        let mut has_claimed = false;
        let is_trusted =
            lost_at.is_some() && client.planted.has(ClientBug::InspectorTrustsOldVersion);
        self.register().await?;
        loop {
            let attempted_at = client.clock.now();
            let (at, earlier) = self.search_name().await?;
            let heads = self.heads(earlier.map_or(at, TransactionId::mark)).await?;
            if earlier.is_some() {
                return Ok(Ready::Repeated(heads.iter().map(|head| head.version).collect()));
            }
            let stale = self.stale(&heads)?.filter(|_| !is_trusted);
            // A caller that has lost to this client's other callers would gain nothing from a claim.
            let loss = match stale {
                Some((_, head)) if head.author == Some(own) => None,
                Some(_) => self.writes.iter().map(|write| write.version).max(),
                None => lost_at.take(),
            };
            let now = client.clock.now();
            // Another claim would move this client to the end of the queue.
            if !has_claimed
                && let Some(seen) = loss
                && !heads.iter().all(|head| head.claims.includes(own))
                && let Some(lease) = self.retries(|it| it.on_loss(&self.locks(), seen, now))
            {
                let claim = format::claiming(self.members.iter().map(|it| it.lock), lease);
                // A claim in doubt has changed nothing, and must not look like changes in doubt.
                has_claimed = client.append(self.partition, claim).await.is_ok();
                continue;
            }
            let awaited = match stale.is_none() || has_claimed {
                true => self.retries(|it| it.awaited(own, heads.iter().map(|it| &it.claims), now)),
                false => None,
            };
            match (awaited, stale) {
                (Some(end), _) => self.pause(POLL.min(end.since(now))).await?,
                (None, None) => return Ok(Ready::At(at)),
                (None, Some((write, head))) => {
                    let (entity, expected) = (write.entity.clone(), write.version);
                    return Err(InspectError::Stale { entity, expected, current: head.version });
                }
            }
            expect_patience(client, began, attempted_at, &self.writes[0].entity)?;
        }
    }

    /// Returns the first entity with another version. Fails if one has no known version or no state.
    fn stale<'h>(&self, heads: &'h [Head]) -> Result<Option<(&Write, &'h Head)>, InspectError> {
        for (Write { entity, .. }, head) in self.writes.iter().zip(heads) {
            head.certain_version()?;
            if let Some((id, reason)) = head.obstacle.clone() {
                return Err(InspectError::Blocked { entity: entity.clone(), id, reason });
            }
        }
        Ok(self.writes.iter().zip(heads).find(|(write, head)| write.version != head.version))
    }

    /// Registers the retention hold, and has changes declared, as the first decision of an instance does.
    async fn register(&self) -> Result<(), EntityError> {
        let changed = self.writes.iter().filter(|write| !write.changes.is_empty());
        let kinds = BTreeSet::from_iter(changed.map(|write| &write.entity.kind));
        for kind in kinds {
            let (place, now) = ((self.partition, kind.clone()), self.client.clock.now());
            let retry = self.writers.state().registered.get(&place).copied();
            if retry.is_none_or(|retry| retry.is_some_and(|time| time <= now)) {
                let is_declared = register_without_code(self.client, kind, self.partition).await?;
                let retry = (!is_declared).then(|| now + UPGRADE_INTERVAL);
                self.writers.state().registered.insert(place, retry);
            }
        }
        Ok(())
    }

    /// Returns the log's end, and the transaction up to it that has the request name.
    async fn search_name(&self) -> Result<(Mark, Option<TransactionId>), EntityError> {
        let Some(name) = &self.name else {
            return Ok((self.client.searched_end(self.partition).await?, None));
        };
        let found = match self.client.earlier_attempts(self.partition, &[name.lock]).await {
            Ok(found) => found,
            Err(OnceError::Search(error)) => return Err(error.into()),
            Err(OnceError::Append(error)) => return Err(error.into()),
        };
        match found.transactions.first().map(request::earlier) {
            Some(earlier) if name.is_reused_after(&earlier) => Err(EntityError::Reused(earlier.id)),
            earlier => Ok((found.newest, earlier.map(|it| it.id))),
        }
    }

    async fn heads(&self, upto: Mark) -> Result<Vec<Head>, EntityError> {
        let mut heads = Vec::with_capacity(self.writes.len());
        for some in self.writes.chunks(CONCURRENT_SEARCHES) {
            let names = some.iter().map(|write| write.entity.name());
            let reads = Vec::from_iter(
                names.map(|name| Head::read(self.client, self.partition, name, upto)),
            );
            heads.extend(try_join_all(reads).await?);
        }
        Ok(heads)
    }

    /// Appends the changes unless an entity was touched after a mark. Returns the new versions.
    async fn send(&self, at: Mark, deadline: Option<Time>) -> Result<Vec<Mark>, AppendError> {
        let Self { client, partition, writes, .. } = *self;
        let mut changes = Vec::new();
        for (index, write) in writes.iter().enumerate() {
            changes.extend(write.changes.iter().map(|change| (index, change.clone())));
        }
        let subject = Subject { partition, at, members: self.members.clone() };
        let (request, written) =
            lone_decision(subject, changes, self.name.clone(), self.request_text.clone());
        let positions = BTreeMap::from_iter(written.iter().map(|it| (it.entity, it.position)));
        let read = self.members.iter().enumerate().filter(|(it, _)| !positions.contains_key(it));
        let request = read.map(|(_, member)| member.lock).fold(request, AppendRequest::read_lock);
        let request = request.at(at).retries(u32::MAX).accepting_inexact();
        let time_left = deadline.map(|deadline| deadline.since(client.clock.now()));
        let request = time_left.into_iter().fold(request, AppendRequest::timeout);
        let preceding = request.draft.labels.preceding.len() as u64;
        let first = client.append(partition, request).await?.0 - preceding;
        assert!(
            !at.includes(TransactionId(first)),
            "changes follow the versions that they require"
        );
        let version = |(index, write): (usize, &Write)| match write.changes.is_empty() {
            true => write.version,
            false => TransactionId(first + positions[&index]).mark(),
        };
        Ok(writes.iter().enumerate().map(version).collect())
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
    partition: PartitionId,
    step: impl Future<Output = Result<T, InspectError>>,
) -> Result<T, InspectError> {
    let Some(deadline) = deadline else { return step.await };
    let ended = client.within(deadline.since(client.clock.now()), step).await;
    ended.map_err(|_| EntityError::Closed)?.ok_or(EntityError::TimedOut(partition))?
}
