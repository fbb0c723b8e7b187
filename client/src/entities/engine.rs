//! `Engine`, the entities of one type for any `Model`. The Rust API, the bindings and the simulator all use it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::wire::AppendRefusal;

use super::cache::{Cache, Job, Queue};
use super::format::{Name, Snapshots};
use super::model::{Model, try_out};
use super::registration::Registration;
use super::staging::Staging;
use super::{EntityError, round};
use crate::connection::channel::call::Call;
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::error::{AppendError, RefusedAppend};
use crate::values::partitioning::partition_of;

/// How many entities stay in memory by default.
const CAPACITY: usize = 100_000;
/// How long another instance's claim is respected, and a busy server left alone.
pub(super) const BACKOFF: Duration = Duration::from_millis(20);

/// Loads, caches and changes the entities of one type. Clones share the cache.
#[derive(Clone)]
pub struct Engine<M: Model> {
    pub(super) client: Client,
    pub(super) model: M,
    pub(super) partitions: u32,
    pub(super) planted: Planted,
    /// `None` for entities that get no layout record and no retention hold.
    pub(super) registration: Option<Arc<Registration>>,
    snapshot_version: Option<u32>,
    cache: Arc<Cache<M>>,
}

impl<M: Model> Engine<M> {
    /// See [`Client::entities`].
    ///
    /// # Panics
    /// If `partitions` is 0.
    pub fn new(client: Client, model: M, partitions: u32) -> Self {
        assert!(partitions > 0, "entities need a partition");
        let registration = Some(Arc::default());
        let cache = Arc::new(Cache::new(CAPACITY));
        Self {
            client,
            model,
            partitions,
            planted: Planted::NONE,
            registration,
            snapshot_version: None,
            cache,
        }
    }

    /// See [`Entities::capacity`](super::Entities::capacity).
    #[must_use]
    pub fn capacity(self, entities: usize) -> Self {
        Self { cache: Arc::new(Cache::new(entities)), ..self }
    }

    /// See [`Entities::snapshots`](super::Entities::snapshots).
    #[must_use]
    pub fn snapshots(self, version: u32) -> Self {
        Self { snapshot_version: Some(version), ..self }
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
        self.run(entities, Some(decision), staging).await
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
        if let Some(error) = try_out(&self.model, None, changes).await? {
            return Err(error);
        }
        let name = self.name(key);
        let partition = partition_of(home, self.partitions);
        loop {
            let mark = self.end_of(partition).await?;
            match self.run(&[(key, home)], None, None).await {
                Err(EntityError::Unreadable { id: blocking, .. }) if blocking == id => {}
                Ok(()) => return Err(EntityError::NotBlocked(key.to_owned(), id)),
                Err(error) => return Err(error),
            }
            let request = name.repairing(id, changes, reason).retries(u32::MAX);
            match self.client.append_unless(partition, request, &name.repairs(), mark).await {
                // Another instance may have repaired the same transaction.
                Err(AppendError::Conflict { .. }) => {}
                appended => return Ok(appended.map(drop)?),
            }
        }
    }

    async fn run(
        &self,
        entities: &[(&str, &str)],
        decision: Option<M::Decision>,
        staging: Option<Arc<Staging>>,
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
            staging.admit(self.client.id(), partition, &keys[0])?;
        }
        let (caller, decided) = oneshot::channel();
        if let Some(queue) = Queue::join(&self.cache, keys, Job { decision, staging, caller }) {
            let rounds = Box::pin(round::work(self.clone(), partition, queue));
            self.client.calls.send(Call::Spawn(rounds)).map_err(|_| EntityError::Closed)?;
        }
        decided.await.unwrap_or(Err(EntityError::Abandoned))
    }

    pub(super) fn name<'a>(&'a self, key: &'a str) -> Name<'a> {
        Name { kind: self.model.kind(), key }
    }

    pub(super) fn snapshots_of(&self, key: &str) -> Option<Snapshots> {
        self.snapshot_version.map(|version| Snapshots::new(self.name(key), version))
    }

    /// Returns a mark that includes everything committed before the call.
    pub(super) async fn end_of(&self, partition: PartitionId) -> Result<Mark, EntityError> {
        let none = HistoryOptions::new().limit(0);
        Ok(self.client.history_with(partition, &Query::new(), none).await?.newest)
    }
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
