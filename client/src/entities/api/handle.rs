//! `Entities`, the handle to the entities of one type.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::planted::Planted;

use super::changes::{catching, decode_change, encode_change};
use super::entity::Entity;
use super::program;
use super::set::EntityRef;
use super::typed::Typed;
use crate::connection::client::Client;
use crate::entities::engine::{Engine, Target};
use crate::entities::error::{ChangeError, DecideError, EntityError};
use crate::entities::format;
use crate::entities::recorded::{RecordedChange, recorded_changes};
use crate::entities::staging::Staging;
use crate::values::context::TransactionBuilder;
use crate::values::partitioning::partition_of;
use crate::values::transaction::Transaction;

/// Reads and changes the entities of one type. Created by [`Client::entities`]; clones share the cache.
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use waltz_client::errors::DecideError;
/// use waltz_client::{Client, Entity};
///
/// #[derive(Default, Clone)]
/// struct Concert {
///     sold: u32,
/// }
///
/// #[derive(Serialize, Deserialize)]
/// struct Sold;
///
/// impl Entity for Concert {
///     const KIND: &str = "concert";
///     type Change = Sold;
///
///     fn apply(&mut self, _: &Sold) {
///         self.sold += 1;
///     }
/// }
///
/// # async fn example(client: Client) -> Result<(), DecideError<&'static str>> {
/// let concerts = client.entities::<Concert>(4);
/// let sell = |concert: &Concert| match concert.sold {
///     100 => Err("sold out"),
///     seat => Ok((vec![Sold], seat)),
/// };
/// println!("seat {}", concerts.decide("2031-05-01", sell).await?);
/// # Ok(())
/// # }
/// ```
pub struct Entities<E: Entity> {
    engine: Engine,
    model: Typed<E>,
    timeout: Option<Duration>,
    /// Set in a handle whose decisions belong to a job.
    pub(crate) staging: Option<Arc<Staging>>,
}

impl Client {
    /// Returns a handle to the entities of one type. They are spread over the log's first `partitions` partitions,
    /// which this client must mount.
    ///
    /// The number determines where each entity's history is stored. It can never change, even if the log gets more
    /// partitions. The first change records it in the log, and calls with another number fail with
    /// [`EntityError::Layout`]. From then on, these partitions are trimmed only as far as the nodes can read them back
    /// from an archive.
    ///
    /// # Panics
    /// If `partitions` is 0.
    pub fn entities<E: Entity>(&self, partitions: u32) -> Entities<E> {
        let engine = Engine::new(self.clone(), E::KIND, Arc::new(Typed::<E>::new()), partitions);
        Entities { engine, model: Typed::new(), timeout: None, staging: None }
    }
}

impl<E: Entity> Entities<E> {
    /// Sets how many entities are cached; 100,000 by default. Entities that are in use are never evicted.
    #[must_use]
    pub fn capacity(self, entities: usize) -> Self {
        Self { engine: self.engine.capacity(entities), ..self }
    }

    /// Enables snapshots: an entity's state is appended to the log whenever its history has grown long, and loading
    /// starts from the newest snapshot that the same executable has written. Only an entity whose history is trimmed
    /// is loaded from another program's snapshot, with a warning.
    ///
    /// The first call reads the executable. Outside Linux, or if `E` is in a shared library, a snapshot serves only the
    /// process that wrote it.
    ///
    /// A snapshot is appended only if it restores to the same state; otherwise a warning names the field. That
    /// comparison can't see fields with `#[serde(skip)]`, unless you also call [`Self::with_equality`].
    #[must_use]
    pub fn with_snapshots(self) -> Self
    where
        E: Serialize + DeserializeOwned,
    {
        let code = program::identity(E::apply as fn(&mut E, &E::Change) as usize);
        Self { engine: self.engine.snapshots_of_code(code), ..self }
            .with_model(Typed::add_snapshots)
    }

    /// Like [`Self::with_snapshots`], but a snapshot serves all programs with the same `version` and the same fields.
    /// That is your promise that their [`Entity::apply`] and their upcasts do the same, so increase it when those change.
    #[must_use]
    pub fn snapshots(self, version: u32) -> Self
    where
        E: Serialize + DeserializeOwned,
    {
        Self { engine: self.engine.snapshots(version), ..self }.with_model(Typed::add_snapshots)
    }

    /// Has snapshots and [`Self::check`] compare states with `==`, instead of by what they serialize.
    #[must_use]
    pub fn with_equality(self) -> Self
    where
        E: PartialEq,
    {
        self.with_model(Typed::add_equality)
    }

    fn with_model(mut self, change: fn(&mut Typed<E>)) -> Self {
        change(&mut self.model);
        let model = Arc::new(self.model.clone());
        Self { engine: self.engine.changed(|store| store.kind.model = model), ..self }
    }

    /// Returns a handle to the same entities whose decisions, reads and repairs each give up after `timeout`. Such a
    /// call has appended nothing, unless its error [is in doubt](EntityError::is_in_doubt).
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self.clone() }
    }

    /// Leaves out the layout record and the retention hold, for a benchmark whose entities nobody reads later.
    #[doc(hidden)]
    #[must_use]
    pub fn disposable(self) -> Self {
        Self { engine: self.engine.changed(|store| store.registration = None), ..self }
    }

    /// Enables a deliberate bug, for Waltz's own simulations.
    #[doc(hidden)]
    #[must_use]
    pub fn planted(self, planted: Planted) -> Self {
        Self { engine: self.engine.changed(|store| store.kind.planted = planted), ..self }
    }

    /// Returns the partition that stores an entity's history.
    pub fn partition(&self, key: &str) -> PartitionId {
        partition_of(E::home(key), self.engine.kind().partitions)
    }

    /// Names an entity for [`Client::decide`], which takes entities of any types and a request name.
    pub fn entity(&self, key: impl Into<String>) -> EntityRef<E> {
        let Self { engine, timeout, staging, .. } = self.clone();
        EntityRef { engine, key: key.into(), timeout, staging, state: PhantomData }
    }

    pub(super) fn target<'a>(&'a self, key: &'a str) -> Target<'a> {
        Target { engine: &self.engine, key, home: E::home(key) }
    }

    /// Runs `decide` on the entity's latest state and appends the changes. It is [`Client::decide`] for one entity.
    ///
    /// # Errors
    /// [`DecideError::Declined`] with the closure's error, or [`DecideError::Failed`].
    pub async fn decide<T, R, F>(&self, key: &str, decide: F) -> Result<T, DecideError<R>>
    where
        F: FnMut(&E) -> Result<(Vec<E::Change>, T), R> + Send + 'static,
        T: Send + 'static,
        R: Send + 'static,
    {
        self.engine.kind().owner.decide(self.entity(key), decide).await
    }

    /// Like [`Self::decide`], for several entities of one partition. Their changes are appended atomically.
    ///
    /// # Errors
    /// As for [`Self::decide`], and when the keys map to different partitions or contain a duplicate.
    pub async fn decide_together<const N: usize, T, R, F>(
        &self,
        keys: [&str; N],
        decide: F,
    ) -> Result<T, DecideError<R>>
    where
        F: FnMut([&E; N]) -> Result<([Vec<E::Change>; N], T), R> + Send + 'static,
        T: Send + 'static,
        R: Send + 'static,
    {
        self.engine.kind().owner.decide(keys.map(|key| self.entity(key)), decide).await
    }

    /// Like [`Self::decide_together`], for a decision that carries more than changes. See [`Client::decide_with`].
    ///
    /// # Errors
    /// As for [`Client::decide_with`].
    pub async fn decide_with<const N: usize, T, R, F>(
        &self,
        keys: [&str; N],
        decide: F,
    ) -> Result<T, DecideError<R>>
    where
        F: FnMut([&E; N], &mut TransactionBuilder) -> Result<([Vec<E::Change>; N], T), R>
            + Send
            + 'static,
        T: Send + 'static,
        R: Send + 'static,
    {
        self.engine.kind().owner.decide_with(keys.map(|key| self.entity(key)), decide).await
    }

    /// Runs `look` on the entity's latest state, which includes everything committed before the call.
    ///
    /// # Errors
    /// When the state can't be loaded.
    pub async fn read<T, F>(&self, key: &str, mut look: F) -> Result<T, EntityError>
    where
        F: FnMut(&E) -> T + Send + 'static,
        T: Send + 'static,
    {
        match self.decide(key, move |entity| Err::<(_, ()), _>(look(entity))).await {
            Err(DecideError::Declined(seen)) => Ok(seen),
            Err(DecideError::Failed(error)) => Err(error),
            Ok(()) => unreachable!("a look declines"),
        }
    }

    /// Unblocks an entity that fails with [`EntityError::Unreadable`]: `changes` take the place of its changes in
    /// transaction `id`. Pass none to skip the transaction. The repair and its `reason` are appended to the log, and
    /// every instance rebuilds the entity, including those that could read the original.
    ///
    /// It also replaces changes that this client's read model refuses. It waits until the read model has reached them.
    ///
    /// # Errors
    /// [`EntityError::NotBlocked`] if the entity can be read, for example because it is already repaired. Otherwise as
    /// for [`Self::decide`].
    pub async fn repair(
        &self,
        key: &str,
        id: TransactionId,
        changes: Vec<E::Change>,
        reason: &str,
    ) -> Result<(), EntityError> {
        let changes = changes.into_iter().map(|change| encode_change::<E>(&change));
        let changes = changes.collect::<Result<Vec<_>, _>>()?;
        self.target(key).repair(id, &changes, reason, self.timeout).await
    }

    /// Waits until the client's read model has all changes of an entity that were committed before the call. Decisions
    /// don't wait for the read model, so call this before a query that has to show one.
    ///
    /// # Errors
    /// [`EntityError::NotApplied`] or [`EntityError::Read`] when the timeout passes,
    /// [`EntityError::Unreadable`] if the entity's newest change does not name its key, and
    /// [`EntityError::NoReadModel`] unless the client's callbacks are a read model of this type.
    pub async fn wait_until_applied(
        &self,
        key: &str,
        timeout: Duration,
    ) -> Result<(), EntityError> {
        self.target(key).wait_until_applied(timeout).await
    }

    /// Checks the entity type at the end of a test, and returns how many entities it has checked. It replays each
    /// entity's history, to find an `apply` that is not deterministic, clones that share something mutable, and
    /// snapshots that lose something. It appends nothing.
    ///
    /// # Errors
    /// [`EntityError::Mistake`] for the first finding, or another error if the log can't be read.
    pub async fn check(&self) -> Result<usize, EntityError>
    where
        E: Serialize,
    {
        self.clone().with_model(Typed::add_outline).engine.check().await
    }

    /// Decodes the changes that entities of this type take from a transaction, each with its entity's key. The keys
    /// come from the labels `key.0`, `key.1` and so on. A [repair](Self::repair) yields its new changes.
    ///
    /// # Errors
    /// When the data can't be fetched, or a change is not understood completely. For a log that version 0.1.5 or earlier
    /// has written to, use [`Self::changes_in`].
    pub async fn changes(
        transaction: &Transaction,
    ) -> Result<Vec<(String, E::Change)>, EntityError> {
        let changes = format::keyed_changes(E::KIND, transaction).await?;
        Self::decode_all(&changes, true).map_err(|error| format::unreadable(transaction, error))
    }

    /// Like [`Self::changes`], but it accepts all that the entities do: a transaction before the partition's layout record
    /// with the label `changes=declared` may have unknown fields. Only such a violation costs a search.
    ///
    /// # Errors
    /// When the data can't be fetched or decoded.
    pub async fn changes_in(
        &self,
        transaction: &Transaction,
    ) -> Result<Vec<(String, E::Change)>, EntityError> {
        let changes = format::keyed_changes(E::KIND, transaction).await?;
        let mut decoded = Vec::with_capacity(changes.len());
        for (key, json) in changes {
            decoded.push((key, self.decode_in(transaction, &json).await?));
        }
        Ok(decoded)
    }

    /// Decodes one change of a transaction. The rule of its partition is read only if the change violates it.
    pub(crate) async fn decode_in(
        &self,
        transaction: &Transaction,
        json: &[u8],
    ) -> Result<E::Change, EntityError> {
        let error = match decode_change::<E>(json, true) {
            Ok(change) => return Ok(change),
            Err(error) => error,
        };
        let (partition, id) = (transaction.partition(), transaction.id());
        let is_final = !error.is_partial() || self.engine.is_strict(partition, id).await?;
        let decoded = if is_final { Err(error) } else { decode_change::<E>(json, false) };
        decoded.map_err(|error| format::unreadable(transaction, error))
    }

    fn decode_all(
        changes: &[(String, Bytes)],
        is_strict: bool,
    ) -> Result<Vec<(String, E::Change)>, ChangeError> {
        let decode =
            |(key, json): &(String, Bytes)| Ok((key.clone(), decode_change::<E>(json, is_strict)?));
        changes.iter().map(decode).collect()
    }

    /// Checks this code against recorded changes, in a test without a cluster. `recording` is the output of
    /// `waltz feed --all --data --json`. Returns the state of each entity in it.
    ///
    /// # Errors
    /// When a change is not understood completely, `apply` panics, or the recording has no change of this type.
    pub fn replay_recorded(recording: &str) -> Result<BTreeMap<String, E>, ChangeError> {
        let unusable =
            |reason| ChangeError::unreadable(format!("the recording is unusable: {reason}"));
        let mut states = BTreeMap::<String, E>::new();
        for RecordedChange { place, key, json } in
            recorded_changes(E::KIND, recording).map_err(unusable)?
        {
            let change = decode_change::<E>(&json, true).map_err(|error| error.at(&place))?;
            let applied = catching(|| states.entry(key).or_default().apply(&change));
            applied.map_err(|reason| ChangeError::unreadable(reason).at(&place))?;
        }
        Ok(states)
    }
}

impl<E: Entity> Clone for Entities<E> {
    fn clone(&self) -> Self {
        Self {
            engine: self.engine.clone(),
            model: self.model.clone(),
            timeout: self.timeout,
            staging: self.staging.clone(),
        }
    }
}

impl<E: Entity> fmt::Debug for Entities<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entities")
            .field("kind", &E::KIND)
            .field("partitions", &self.engine.kind().partitions)
            .finish_non_exhaustive()
    }
}
