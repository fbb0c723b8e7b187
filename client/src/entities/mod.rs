//! Entities: state that is a fold over the changes of one lock, and decisions on it.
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

/// Something whose state follows from its changes alone, such as an account. It begins as its default.
///
/// Decisions work on a clone until their transaction is committed, so a large entity wants collections that are
/// cheap to clone.
pub trait Entity: Default + Clone + Send + Sync + 'static {
    /// What entities of this type are called in the log. The one with the key `7` has the lock `KIND=7`.
    const KIND: &'static str;

    /// What can happen to it. The log has changes as JSON, so every later version must read the former ones.
    type Change: Serialize + DeserializeOwned + Send;

    /// Applies one change. It must come to the same on every instance, and at any time.
    fn apply(&mut self, change: &Self::Change);

    /// The part of a key that chooses the partition; by default all of it. Entities that are
    /// [decided on together](Entities::decide_together) have it in common.
    fn home(key: &str) -> &str {
        key
    }
}

/// All entities of one type. Made by [`Client::entities`]; clones share their memory.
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
    /// The entities of one type, spread over the log's first so many partitions, which this client has to mount.
    ///
    /// The number must stay the same for ever and on all instances, also when the log gets more partitions: an
    /// entity's history is where its key once led. The log must not be trimmed: an archive is slow to search.
    ///
    /// # Panics
    /// If the number is 0.
    pub fn entities<E: Entity>(&self, partitions: u32) -> Entities<E> {
        assert!(partitions > 0, "entities need a partition");
        let cache = Arc::new(Cache::new(CAPACITY));
        Entities { client: self.clone(), partitions, snapshots: None, cache }
    }
}

impl<E: Entity> Entities<E> {
    /// Keeps so many entities in memory, beside those that are in use; 100,000 by default.
    #[must_use]
    pub fn capacity(self, entities: usize) -> Self {
        Self { cache: Arc::new(Cache::new(entities)), ..self }
    }

    /// Appends an entity's state to the log whenever its history has grown long, and begins at the newest such
    /// snapshot. Raise the version when the state's fields or [`Entity::apply`] change: snapshots of other
    /// versions are not read.
    #[must_use]
    pub fn snapshots(self, version: u32) -> Self
    where
        E: Serialize + DeserializeOwned,
    {
        Self { snapshots: Some(Snapshots::new(version)), ..self }
    }

    /// The partition that has an entity's history.
    pub fn partition(&self, key: &str) -> PartitionId {
        partition_of(E::home(key), self.partitions)
    }

    /// Decides on the entity's newest state, and appends the changes. `decide` returns them with a value, or
    /// declines. It runs again whenever another instance was first, so it must do nothing else.
    ///
    /// Decisions that wait for the same entity run in the order of the calls, each on what the former ones
    /// changed, and are appended as one transaction. Dropping the future withdraws a decision that was not sent.
    ///
    /// # Errors
    /// Why `decide` declined, or why nothing could be decided.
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

    /// As [`Self::decide`], on several entities of one partition: all of their changes are appended, or none.
    ///
    /// # Errors
    /// As there, and when the keys lead to several partitions or name an entity twice.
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

    /// Looks at the entity's newest state: it has whatever was committed before the call.
    ///
    /// # Errors
    /// Why the state can't be had.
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

    /// The changes in a transaction of a feed, each with its entity's key. A transaction of another kind has none.
    ///
    /// # Errors
    /// When its data can't be loaded, or has changes that this program does not know.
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
