//! Entities (event-sourced aggregates): state that is a fold over the changes under one lock, and decisions that append
//! further changes.
//!
//! ```text
//!   decide ─▶ queue of its keys ─▶ round ─▶ one append for all overlapping decisions that waited
//!                                    │
//!                 cache of entities ─┴─ history once, then the client's feed
//! ```
//!
//! This file, `typed.rs` and `outline.rs` are the Rust API. The rest knows no state type, and reaches the application only through
//! `model.rs` and the cluster only through the client, so the bindings and the simulator run it unchanged:
//!
//! | file | contents |
//! |---|---|
//! | `format.rs` | what the log holds, and which changes belong to an entity |
//! | `cursor.rs` | an entity's position in the log, its repairs, and when a snapshot is due |
//! | `engine.rs`, `queue.rs` | the calls, and which of them share a round |
//! | `cache.rs`, `known.rs` | the entities in memory; loading an entity |
//! | `round.rs`, `changes.rs` | deciding and appending; the transactions of a round |
//! | `snapshots.rs` | which snapshots are written and used |
//! | `deadline.rs` | timeouts of calls |
//! | `attachments.rs`, `staging.rs` | what a decision carries besides changes; decisions that a job appends |
//! | `registration.rs` | the layout record and the retention hold |
//! | `read_model/` | the changes that a SQL read model gets |
//! | `checks.rs` | the check for an application's tests |

mod attachments;
mod cache;
mod changes;
mod checks;
mod cursor;
mod deadline;
mod engine;
mod error;
pub(crate) mod format;
mod known;
mod model;
mod outline;
mod queue;
mod read_model;
mod registration;
mod round;
mod snapshots;
pub(crate) mod staging;
mod typed;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use attachments::Subject;
use engine::Engine;
pub use error::{DecideError, EntityError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use staging::Staging;
use typed::{Decider, Typed};
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::planted::Planted;

use crate::connection::client::Client;
use crate::values::context::TransactionBuilder;
use crate::values::partitioning::partition_of;
use crate::values::transaction::Transaction;

/// Entities whose states are not Rust types, for the Python and Java clients and for database integrations.
pub mod untyped_entities {
    pub use super::attachments::Subject;
    pub use super::engine::Engine;
    pub use super::format::{json_of, keyed_changes};
    pub use super::model::{Called, Change, Difference, Model, Proposal, Rejected, RoundTask};
    pub use super::read_model::{ChangeRun, changes_of_resolved, repairs_of_resolved};
    pub use super::staging::Staging;
}

/// An event-sourced aggregate, such as an account. Its state is the default value with all of its changes applied.
///
/// Decisions work on a clone until their transaction commits, so a large entity should use collections that are cheap
/// to clone.
pub trait Entity: Default + Clone + Send + Sync + 'static {
    /// The name of this entity type in the log. The entity with the key `7` has the lock `KIND=7`.
    const KIND: &'static str;

    /// An event that changes the entity. Changes are stored as JSON, so later versions of the type must be able to
    /// deserialize all earlier ones. A new change is deserialized before it is appended, and that value is applied.
    type Change: Serialize + DeserializeOwned + Send;

    /// Applies one change. It must be deterministic: the same on every instance and at any time.
    fn apply(&mut self, change: &Self::Change);

    /// Returns the part of a key that selects the partition; by default the whole key. Entities that are [decided on
    /// together](Entities::decide_together) should have the same home.
    fn home(key: &str) -> &str {
        key
    }
}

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
    engine: Engine<Typed<E>>,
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
        Entities { engine: Engine::new(self.clone(), Typed::new(), partitions), staging: None }
    }
}

impl<E: Entity> Entities<E> {
    /// Sets how many entities are cached; 100,000 by default. Entities that are in use are never evicted.
    #[must_use]
    pub fn capacity(self, entities: usize) -> Self {
        Self { engine: self.engine.capacity(entities), ..self }
    }

    /// Enables snapshots: an entity's state is appended to the log whenever its history has grown long, and loading
    /// starts from the newest snapshot. Increase `version` when [`Entity::apply`] changes; snapshots of other versions
    /// are ignored, and so are those that were written for other fields.
    ///
    /// A snapshot is appended only if it restores to the same state; otherwise a warning names the field. That
    /// comparison can't see fields with `#[serde(skip)]`, unless you also call [`Self::with_equality`].
    #[must_use]
    pub fn snapshots(mut self, version: u32) -> Self
    where
        E: Serialize + DeserializeOwned,
    {
        self.engine.model.add_snapshots();
        Self { engine: self.engine.snapshots(version), ..self }
    }

    /// Has snapshots and [`Self::check`] compare states with `==`, instead of by what they serialize.
    #[must_use]
    pub fn with_equality(mut self) -> Self
    where
        E: PartialEq,
    {
        self.engine.model.add_equality();
        self
    }

    /// Returns a handle to the same entities whose decisions, reads and repairs each give up after `timeout`. Such a
    /// call has appended nothing, unless its error [is in doubt](EntityError::is_in_doubt).
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { engine: self.engine.with_timeout(timeout), staging: self.staging.clone() }
    }

    /// Leaves out the layout record and the retention hold, for a benchmark whose entities nobody reads later.
    #[doc(hidden)]
    #[must_use]
    pub fn disposable(mut self) -> Self {
        self.engine.registration = None;
        self
    }

    /// Enables a deliberate bug, for Waltz's own simulations.
    #[doc(hidden)]
    #[must_use]
    pub fn planted(mut self, planted: Planted) -> Self {
        self.engine.planted = planted;
        self
    }

    /// Returns the partition that stores an entity's history.
    pub fn partition(&self, key: &str) -> PartitionId {
        partition_of(E::home(key), self.engine.partitions)
    }

    /// Runs `decide` on the entity's latest state and appends the changes. The closure returns the changes and a value
    /// for the caller, or an error to decline. It runs again after a conflict, so it must have no side effects.
    ///
    /// Decisions that wait for the same entity run in call order, each seeing the changes of the earlier ones, and are
    /// committed together. Dropping the future cancels a decision that has not been sent.
    ///
    /// # Errors
    /// [`DecideError::Declined`] with the closure's error, or [`DecideError::Failed`].
    pub async fn decide<T, R, F>(&self, key: &str, mut decide: F) -> Result<T, DecideError<R>>
    where
        F: FnMut(&E) -> Result<(Vec<E::Change>, T), R> + Send + 'static,
        T: Send + 'static,
        R: Send + 'static,
    {
        let of_one =
            move |[entity]: [&E; 1]| decide(entity).map(|(changes, value)| ([changes], value));
        self.decide_together([key], of_one).await
    }

    /// Like [`Self::decide`], for several entities of one partition. Their changes are appended atomically.
    ///
    /// # Errors
    /// As for [`Self::decide`], and when the keys map to different partitions or contain a duplicate.
    pub async fn decide_together<const N: usize, T, R, F>(
        &self,
        keys: [&str; N],
        mut decide: F,
    ) -> Result<T, DecideError<R>>
    where
        F: FnMut([&E; N]) -> Result<([Vec<E::Change>; N], T), R> + Send + 'static,
        T: Send + 'static,
        R: Send + 'static,
    {
        self.run(keys, move |entities, _, _| decide(entities)).await
    }

    /// Like [`Self::decide_together`], for a decision that carries more than changes. The closure also gets the
    /// builder of the transaction that will have the changes. It can add labels, tags, locks, a condition and a
    /// [request name](TransactionBuilder::once), and then [further transactions](TransactionBuilder::followed_by) such
    /// as timers and messages. All of it is committed atomically with the changes, or dropped if the closure declines.
    /// Such a decision does not share its transaction with others.
    ///
    /// A conflict runs the closure again. If a lock or condition protects something that the caller has read earlier,
    /// pass the mark of that read to [`TransactionBuilder::computed_at`]. A match after that mark then fails the
    /// decision with [`AppendError::Conflict`](crate::errors::AppendError::Conflict).
    ///
    /// # Errors
    /// As for [`Self::decide_together`]. [`EntityError::Repeated`] if the request name is already in the log, and
    /// [`EntityError::Invalid`] if the closure sets the data or event of the changes' transaction.
    pub async fn decide_with<const N: usize, T, R, F>(
        &self,
        keys: [&str; N],
        mut decide: F,
    ) -> Result<T, DecideError<R>>
    where
        F: FnMut([&E; N], &mut TransactionBuilder) -> Result<([Vec<E::Change>; N], T), R>
            + Send
            + 'static,
        T: Send + 'static,
        R: Send + 'static,
    {
        self.run(keys, move |entities, subject, builder| {
            decide(entities, builder.insert(subject.builder()))
        })
        .await
    }

    async fn run<const N: usize, T, R, F>(
        &self,
        keys: [&str; N],
        decide: F,
    ) -> Result<T, DecideError<R>>
    where
        F: FnMut(
                [&E; N],
                &Subject,
                &mut Option<TransactionBuilder>,
            ) -> Result<([Vec<E::Change>; N], T), R>
            + Send
            + 'static,
        T: Send + 'static,
        R: Send + 'static,
    {
        const { assert!(N > 0, "a decision is about an entity") };
        let decider = Decider::<F, T, R, N>::new(decide);
        let entities = keys.map(|key| (key, E::home(key)));
        self.engine.decide(&entities, decider.clone(), self.staging.clone()).await?;
        decider.take_result()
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
        let changes = changes.into_iter().map(typed::encode).collect::<Result<Vec<_>, _>>()?;
        self.engine.repair((key, E::home(key)), id, &changes, reason).await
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
        self.engine.wait_until_applied((key, E::home(key)), timeout).await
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
        let mut engine = self.engine.clone();
        engine.model.add_outline();
        engine.check().await
    }

    /// Decodes the changes that entities of this type take from a transaction, each with its entity's key. The keys
    /// come from the labels `key.0`, `key.1` and so on. A [repair](Self::repair) yields its new changes.
    ///
    /// # Errors
    /// When the data can't be fetched or decoded.
    pub async fn changes(
        transaction: &Transaction,
    ) -> Result<Vec<(String, E::Change)>, EntityError> {
        let changes = format::keyed_changes(E::KIND, transaction).await?.into_iter();
        let decoded = changes.map(|(key, data)| Ok((key, serde_json::from_slice(&data)?)));
        decoded
            .collect::<serde_json::Result<_>>()
            .map_err(|error| format::unreadable(transaction, error))
    }
}

impl<E: Entity> Clone for Entities<E> {
    fn clone(&self) -> Self {
        Self { engine: self.engine.clone(), staging: self.staging.clone() }
    }
}

impl<E: Entity> fmt::Debug for Entities<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entities")
            .field("kind", &E::KIND)
            .field("partitions", &self.engine.partitions)
            .finish_non_exhaustive()
    }
}
