//! The format of entities in the log.
//!
//! | transaction | event | locks | data |
//! |---|---|---|---|
//! | changes | `KIND` | writes `KIND=key` of each entity | a batch of changes as JSON |
//! | claim | `waltz-claim` | appends to the same | an empty batch |
//! | snapshot | `waltz-snapshot` | appends to `waltz-snapshot=KIND/version/key` | the state as JSON |
//!
//! A change's header is the index of its entity among the locks, and the labels `key.0`, `key.1` and so on contain the
//! keys. Data that is not a batch is read as a single change, so other programs can easily append one. A snapshot's
//! label `next` is the first transaction that its state does not include.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use waltz_core::id::{Mark, TransactionId};
use waltz_core::locks::LockId;

use super::{Entity, EntityError};
use crate::batch::{Batch, BatchError, BatchRecord};
use crate::context::AppendRequest;
use crate::error::FeedError;
use crate::transaction::Transaction;

const CLAIM: &str = "waltz-claim";
const SNAPSHOT: &str = "waltz-snapshot";
const NEXT: &str = "next";

/// An entity's lock.
pub(super) fn lock_of<E: Entity>(key: &str) -> LockId {
    LockId::keyed(E::KIND, key.as_bytes())
}

fn key_label(place: usize) -> String {
    format!("key.{place}")
}

/// The transaction for changes of these entities.
pub(super) fn changing<E: Entity>(keys: &[String], changes: Batch) -> AppendRequest {
    let request = AppendRequest::new(changes).event(E::KIND);
    keys.iter().enumerate().fold(request, |request, (place, key)| {
        request.write_lock(lock_of::<E>(key)).label(key_label(place), key)
    })
}

/// The transaction that asks other instances to let this one change these entities next.
pub(super) fn claiming<E: Entity>(keys: &[String]) -> AppendRequest {
    let request = AppendRequest::new(Batch::new()).event(CLAIM);
    keys.iter().fold(request, |request, key| request.append_lock(lock_of::<E>(key)))
}

pub(super) fn is_claim(transaction: &Transaction) -> bool {
    transaction.event() == Some(CLAIM)
}

/// Applies what a transaction with its data changes of the entity with this lock.
pub(super) fn apply<E: Entity>(
    state: &mut E,
    lock: LockId,
    transaction: &Transaction,
) -> Result<(), EntityError> {
    let place = transaction.view().locks().position(|(_, its)| its == lock);
    for (of, data) in records(transaction)? {
        if of.is_none() || of == place {
            state.apply(&decode(transaction, &data)?);
        }
    }
    Ok(())
}

/// All changes of a transaction, with their entities' keys.
pub(super) async fn keyed_changes<E: Entity>(
    transaction: &Transaction,
) -> Result<Vec<(String, E::Change)>, EntityError> {
    if transaction.event() != Some(E::KIND) {
        return Ok(Vec::new());
    }
    let loaded = transaction.load().await.map_err(|error| FeedError::Failed(error.to_string()))?;
    let keyed = |(place, data): (Option<usize>, Bytes)| {
        let label = key_label(place.unwrap_or(0));
        let key = loaded.label(&label).ok_or_else(|| unreadable(&loaded, format!("no {label}")))?;
        Ok((key.to_owned(), decode(&loaded, &data)?))
    };
    records(&loaded)?.into_iter().map(keyed).collect()
}

/// The changes as bytes, each with its entity's place if it has one.
fn records(transaction: &Transaction) -> Result<Vec<(Option<usize>, Bytes)>, EntityError> {
    let data = transaction.data_at_hand();
    let placed = |BatchRecord { header, data }| (Some(header as usize), data);
    match Batch::read(&data) {
        Ok(records) => Ok(records.into_iter().map(placed).collect()),
        Err(BatchError::NotABatch) => Ok(vec![(None, data)]),
        Err(error) => Err(unreadable(transaction, error)),
    }
}

fn decode<T: DeserializeOwned>(transaction: &Transaction, data: &[u8]) -> Result<T, EntityError> {
    serde_json::from_slice(data).map_err(|error| unreadable(transaction, error))
}

fn unreadable(transaction: &Transaction, reason: impl ToString) -> EntityError {
    let (partition, id) = (transaction.partition(), transaction.id());
    EntityError::Unreadable { partition, id, reason: reason.to_string() }
}

/// How the snapshots of a type are written and read.
pub(super) struct Snapshots<E> {
    version: u32,
    encode: fn(&E) -> serde_json::Result<Vec<u8>>,
    decode: fn(&[u8]) -> serde_json::Result<E>,
}

impl<E: Entity> Snapshots<E> {
    pub(super) fn new(version: u32) -> Self
    where
        E: Serialize + DeserializeOwned,
    {
        Self { version, encode: serde_json::to_vec, decode: |data| serde_json::from_slice(data) }
    }

    /// The lock of an entity's snapshots.
    pub(super) fn lock(&self, key: &str) -> LockId {
        LockId::keyed(SNAPSHOT, format!("{}/{}/{key}", E::KIND, self.version).as_bytes())
    }

    /// The transaction for the state at a mark; none if the state has no form as JSON.
    pub(super) fn request(&self, key: &str, state: &E, mark: Mark) -> Option<AppendRequest> {
        let data = (self.encode)(state).inspect_err(|error| {
            tracing::warn!(kind = E::KIND, key, %error, "no snapshot can be written");
        });
        let request = AppendRequest::new(data.ok()?).event(SNAPSHOT).append_lock(self.lock(key));
        Some(request.label(NEXT, mark.count().to_string()))
    }

    /// The state in a snapshot, and its mark. One that can't be read is passed over: the history has all.
    pub(super) fn read(&self, snapshot: &Transaction) -> Option<(E, Mark)> {
        let next = snapshot.label(NEXT)?.parse().ok().filter(|next| *next <= snapshot.id().0)?;
        let state = (self.decode)(&snapshot.data_at_hand()).inspect_err(|error| {
            tracing::warn!(kind = E::KIND, %error, "a snapshot can't be read; increase the snapshot version");
        });
        Some((state.ok()?, Mark::before(TransactionId(next))))
    }
}

impl<E> Clone for Snapshots<E> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<E> Copy for Snapshots<E> {}
