//! Entities (event-sourced aggregates): state that is a fold over the changes under one lock, and decisions that append
//! further changes.
//!
//! ```text
//!   decide ─▶ queue of its keys ─▶ round ─▶ one transaction for all decisions that waited
//!                                    │
//!                 cache of entities ─┴─ history once, then the client's feed
//! ```
//!
//! `cache.rs` has the queues and the entities in memory, `known.rs` keeps an entity current, `round.rs` decides
//! and appends, `job.rs` is one decision, and `format.rs` says what the log holds.

mod cache;
mod error;
mod format;
mod job;
mod known;
mod round;

use std::fmt;
use std::sync::Arc;

use cache::{Cache, Queue};
pub use error::{DecideError, EntityError};
use format::Snapshots;
use job::Decider;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use waltz_core::id::PartitionId;

use crate::channel::call::Call;
use crate::client::Client;
use crate::partitioning::partition_of;
use crate::transaction::Transaction;

/// How many entities stay in memory, unless that is set.
const CAPACITY: usize = 100_000;

/// An event-sourced aggregate, such as an account. Its state is the default value with all of its changes applied.
///
/// Decisions work on a clone until their transaction commits, so a large entity should use collections that are cheap
/// to clone.
pub trait Entity: Default + Clone + Send + Sync + 'static {
    /// The name of this entity type in the log. The entity with the key `7` has the lock `KIND=7`.
    const KIND: &'static str;

    /// An event that changes the entity. Changes are stored as JSON, so later versions of the type must be able to
    /// deserialize all earlier ones.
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
/// use waltz_client::{Client, DecideError, Entity};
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
    client: Client,
    partitions: u32,
    snapshots: Option<Snapshots<E>>,
    cache: Arc<Cache<E>>,
}

impl Client {
    /// Returns a handle to the entities of one type. They are spread over the log's first `partitions` partitions,
    /// which this client must mount.
    ///
    /// The number determines where each entity's history is stored. It must be the same on all instances and never
    /// change, even if the log gets more partitions. Do not trim the log, because searching an archive is slow.
    ///
    /// # Panics
    /// If `partitions` is 0.
    pub fn entities<E: Entity>(&self, partitions: u32) -> Entities<E> {
        assert!(partitions > 0, "entities need a partition");
        let cache = Arc::new(Cache::new(CAPACITY));
        Entities { client: self.clone(), partitions, snapshots: None, cache }
    }
}

impl<E: Entity> Entities<E> {
    /// Sets how many entities are cached; 100,000 by default. Entities that are in use are never evicted.
    #[must_use]
    pub fn capacity(self, entities: usize) -> Self {
        Self { cache: Arc::new(Cache::new(entities)), ..self }
    }

    /// Enables snapshots: an entity's state is appended to the log whenever its history has grown long, and loading
    /// starts from the newest snapshot. Increase `version` when the state's fields or [`Entity::apply`] change;
    /// snapshots of other versions are ignored.
    #[must_use]
    pub fn snapshots(self, version: u32) -> Self
    where
        E: Serialize + DeserializeOwned,
    {
        Self { snapshots: Some(Snapshots::new(version)), ..self }
    }

    /// Returns the partition that stores an entity's history.
    pub fn partition(&self, key: &str) -> PartitionId {
        partition_of(E::home(key), self.partitions)
    }

    /// Runs `decide` on the entity's latest state and appends the changes. The closure returns the changes and a value
    /// for the caller, or an error to decline. It runs again after a conflict, so it must have no side effects.
    ///
    /// Decisions that wait for the same entity run in call order, each seeing the changes of the earlier ones, and are
    /// appended as one transaction. Dropping the future cancels a decision that has not been sent.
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
        decide: F,
    ) -> Result<T, DecideError<R>>
    where
        F: FnMut([&E; N]) -> Result<([Vec<E::Change>; N], T), R> + Send + 'static,
        T: Send + 'static,
        R: Send + 'static,
    {
        const { assert!(N > 0, "a decision is about an entity") };
        let partition = self.partition(keys[0]);
        for (index, key) in keys.iter().enumerate().skip(1) {
            if keys[..index].contains(key) {
                return Err(EntityError::Twice((*key).to_owned()).into());
            }
            if self.partition(key) != partition {
                return Err(EntityError::Apart(keys[0].to_owned(), (*key).to_owned()).into());
            }
        }
        let (caller, decided) = oneshot::channel();
        let job = Box::new(Decider::new(decide, caller));
        if let Some(queue) = Queue::join(&self.cache, keys.map(str::to_owned).into(), job) {
            let rounds = Box::pin(round::work(self.clone(), partition, queue));
            self.client.calls.send(Call::Spawn(rounds)).map_err(|_| EntityError::Closed)?;
        }
        decided.await.unwrap_or(Err(EntityError::Abandoned.into()))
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

    /// Decodes the changes in a transaction, each with its entity's key. The list is empty if the transaction's event
    /// is not [`Entity::KIND`].
    ///
    /// # Errors
    /// When the data can't be fetched or decoded.
    pub async fn changes(
        transaction: &Transaction,
    ) -> Result<Vec<(String, E::Change)>, EntityError> {
        format::keyed_changes::<E>(transaction).await
    }
}

impl<E: Entity> Clone for Entities<E> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), cache: self.cache.clone(), ..*self }
    }
}

impl<E: Entity> fmt::Debug for Entities<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entities")
            .field("kind", &E::KIND)
            .field("partitions", &self.partitions)
            .finish_non_exhaustive()
    }
}
