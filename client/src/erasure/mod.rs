//! Erases a person from an immutable log by crypto-shredding: personal fields are encrypted with a key for each person,
//! and erasing destroys that key.
//!
//! The log is the authority on who is erased. The key store records how far it has replayed the erasures, and every use
//! of a key replays the newer ones first. A key store that was restored from a backup therefore brings nobody back.
//! Keys are never cached.
//!
//! | entry in the key store | value |
//! |---|---|
//! | `person.` and the SHA-256 of the person's id, in hex | a key in base64, or `erased` |
//! | `blinding` | the key of [`Vault::blind`] |
//! | `replayed` | the log's id in hex, `/`, and the first transaction of partition 0 that was not replayed; or `trusted` |
//! | `in-use` | `yes`; it is written after `replayed`, so that the loss of that entry is noticed |

mod cipher;
mod table;

use cipher::{Key, Token};
#[doc(hidden)]
pub use table::KeyTable;
use thiserror::Error;
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::log::lineage::Lineage;
use waltz_protocol::planted::PlantedBug;
use waltz_protocol::query::Query;

use crate::client::Client;
use crate::context::AppendRequest;
use crate::error::{AppendError, CallbackError, ClientError, FeedError, OperateError};
use crate::history::HistoryOptions;

/// The event that [`Vault::erase`] appends to every partition. Its data is the person's id.
pub const ERASED_EVENT: &str = "waltz-erased";

/// The partition whose erasures are replayed.
const FIRST: PartitionId = PartitionId(0);
/// The consumer that keeps them from being trimmed.
pub(crate) const CONSUMER: &str = "erasures";
const TOMBSTONE: &str = "erased";
const REPLAYED: &str = "replayed";
/// An operator sets [`REPLAYED`] to this to declare that the store has every erasure that was trimmed.
const TRUSTED: &str = "trusted";
const IN_USE: &str = "in-use";
const BLINDING: &str = "blinding";
/// Without erasures, the replay position is stored after so many transactions.
const STORE_POSITION_EVERY: u64 = 10_000;
const LONGEST_ID: usize = 256;

/// Durable storage for the keys of one log, outside that log and its archive. Names and values are ASCII, and have at
/// most 80 characters. A read must see all completed writes, and a write must be durable when it returns.
pub trait KeyStore: Send + Sync {
    /// Returns an entry's value.
    fn get(&self, name: &str)
    -> impl Future<Output = Result<Option<String>, CallbackError>> + Send;

    /// Adds an entry. If the name exists, this must leave it unchanged, and may fail.
    fn insert(
        &self,
        name: &str,
        value: &str,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;

    /// Overwrites an existing entry.
    fn update(
        &self,
        name: &str,
        value: &str,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;
}

/// Why a call of a [`Vault`] failed. Every call can be repeated safely.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum VaultError {
    /// Nothing can be encrypted for an erased person.
    #[error("person {0:?} was erased; a person who returns needs a new id")]
    Erased(String),
    /// An argument is invalid, or a value can't be decrypted although its person was not erased.
    #[error("{0}")]
    Invalid(String),
    /// The key store has failed.
    #[error("the key store failed: {0}")]
    Store(#[from] CallbackError),
    /// The erasures can't be read, so no key is used.
    #[error("the key store can't be checked against the log's erasures: {0}")]
    Replay(#[from] FeedError),
    /// The erasure has not reached every partition.
    #[error("the erasure is incomplete, so repeat it: {0}")]
    Append(#[from] AppendError),
    /// The consumer that retains erasures can't be registered.
    #[error("the retention hold of erasures can't be registered: {0}")]
    Hold(#[from] OperateError),
    /// The cluster can't tell whether the log has had a key store before.
    #[error("a new key store can't be checked against the log's consumers: {0}")]
    Consumers(#[from] ClientError),
}

/// Encrypts, decrypts and erases personal data. Created by [`Client::vault`].
///
/// A person's id stays readable in the log, so use a random id and not a name or an address.
#[derive(Debug, Clone)]
pub struct Vault<S> {
    client: Client,
    store: S,
}

impl Client {
    /// Returns a vault that keeps its keys in `store`, and its erasures in this client's log.
    pub fn vault<S: KeyStore>(&self, store: S) -> Vault<S> {
        Vault { client: self.clone(), store }
    }
}

/// How far a key store has replayed the erasures.
enum Position {
    /// Up to this mark of this log.
    At(CreationId, Mark),
    /// The store has no key that a trimmed erasure should have destroyed: it is new, or an operator has said so.
    Clean,
    /// The store may have keys, and its position is missing or unreadable.
    Lost,
}

impl Position {
    fn parse(text: &str) -> Option<Self> {
        if text == TRUSTED {
            return Some(Self::Clean);
        }
        let (log, next) = text.split_once('/')?;
        let log = CreationId(u64::from_str_radix(log, 16).ok()?);
        Some(Self::At(log, Mark::before(TransactionId(next.parse().ok()?))))
    }
}

fn entry_of(person: &str) -> Result<String, VaultError> {
    match person.len() {
        1..=LONGEST_ID => Ok(cipher::entry_name(person.as_bytes())),
        length => Err(VaultError::Invalid(format!(
            "a person's id has 1 to {LONGEST_ID} bytes, not {length}"
        ))),
    }
}

/// Says what to do if the erasures that a key store may lack were trimmed.
fn unverifiable(cause: &str, error: FeedError) -> VaultError {
    let FeedError::Trimmed { start, .. } = error else { return error.into() };
    VaultError::Invalid(format!(
        "{cause}, and partition 0 is trimmed up to {start}, so the store may have keys of erased persons; restore a \
         newer backup of it, or set its entry `{REPLAYED}` to `{TRUSTED}` if you know that it has every erasure"
    ))
}

impl<S: KeyStore> Vault<S> {
    /// Encrypts a value with a person's key, which is created on first use. The result is ASCII text for a JSON field.
    ///
    /// # Errors
    /// When the person was erased, the key store has lost its keys, or it or the log is unavailable.
    pub async fn encrypt(
        &self,
        person: &str,
        value: impl AsRef<[u8]>,
    ) -> Result<String, VaultError> {
        let entry = entry_of(person)?;
        self.replay_before_using(Some(&entry)).await?;
        let key = match self.store.get(&entry).await? {
            Some(key) => key,
            None => {
                self.blinding_key().await?;
                self.get_or_insert(&entry, &Key::generate()?).await?
            }
        };
        match key.as_str() {
            TOMBSTONE => Err(VaultError::Erased(person.to_owned())),
            key => Key::parse(key)?.seal(person, value.as_ref()),
        }
    }

    /// Decrypts a result of [`Self::encrypt`]. Returns `None` if its person was erased.
    ///
    /// # Errors
    /// When the text was changed, or the key store has lost the key. Neither is mistaken for an erasure.
    pub async fn decrypt(&self, encrypted: &str) -> Result<Option<Vec<u8>>, VaultError> {
        let token = Token::parse(encrypted)?;
        let entry = entry_of(&token.person)?;
        self.replay_before_using(Some(&entry)).await?;
        match self.store.get(&entry).await?.as_deref() {
            Some(TOMBSTONE) => Ok(None),
            Some(key) => Key::parse(key)?.open(token).map(Some),
            None => Err(VaultError::Invalid(format!(
                "the key store has no key of person {:?}, who was not erased; connect the right key store, or restore a newer backup of it",
                token.person
            ))),
        }
    }

    /// Returns a keyed hash of a value, for use as the key of a lock. Without the key store, a reader of the log can't
    /// confirm a guess of the value.
    ///
    /// # Errors
    /// When the key store is unavailable, or has lost its keys.
    pub async fn blind(&self, value: impl AsRef<[u8]>) -> Result<String, VaultError> {
        Ok(self.blinding_key().await?.blind(value.as_ref()))
    }

    /// Destroys a person's key, and appends [`ERASED_EVENT`] to every partition. The client must mount all of them.
    ///
    /// # Errors
    /// When the key store or a partition is unavailable. Repeat the call until it succeeds.
    pub async fn erase(&self, person: &str) -> Result<(), VaultError> {
        let entry = entry_of(person)?;
        self.register().await?;
        let event = AppendRequest::new(person.to_owned()).event(ERASED_EVENT).retries(u32::MAX);
        self.client.append(FIRST, event.clone()).await?;
        self.put(&entry, TOMBSTONE).await?;
        for partition in (1..self.client.partitions()).map(PartitionId) {
            self.client.append(partition, event.clone()).await?;
        }
        Ok(())
    }

    /// Destroys the keys of all erasures that the store has not seen, and returns the mark of partition 0 that it has
    /// reached. Other calls do this first, so call it only to clean a restored key store at once.
    ///
    /// # Errors
    /// When the key store or the log is unavailable, or erasures that the store may lack were trimmed.
    pub async fn replay(&self) -> Result<Mark, VaultError> {
        self.replay_before_using(None).await
    }

    /// `entry` is that of the person whose key the caller needs.
    async fn replay_before_using(&self, entry: Option<&str>) -> Result<Mark, VaultError> {
        let (client, query) = (&self.client, Query::new().event(ERASED_EVENT));
        let erasures_after = |log, mark| {
            client.history_with(FIRST, &query, HistoryOptions::new().log(log).after(mark))
        };
        let retained_erasures = || client.retained_history(FIRST, &query, HistoryOptions::new());
        let (is_new, found) = match self.position(entry).await? {
            Position::At(log, mark) => match erasures_after(log, mark).await {
                Err(FeedError::OtherLog { .. } | FeedError::AheadOfLog { .. })
                    if client.planted.has(PlantedBug::ReplayOnlyRetained) =>
                {
                    self.register().await?;
                    (true, retained_erasures().await?)
                }
                // After a restore or a recovery, the position counts only as far as the two logs are the same.
                Err(FeedError::OtherLog { .. } | FeedError::AheadOfLog { .. }) => {
                    self.register().await?;
                    let lineage = self.lineage().await?;
                    let shared = lineage.forked_after(log).unwrap_or(Mark::NONE).min(mark);
                    let cause = "the key store was last used with another log, or with an earlier identity of this one";
                    let found = erasures_after(lineage.log(), shared).await;
                    (true, found.map_err(|error| unverifiable(cause, error))?)
                }
                found => (false, found?),
            },
            Position::Clean => {
                self.register().await?;
                (true, retained_erasures().await?)
            }
            Position::Lost => {
                self.register().await?;
                let cause = "the key store's position is missing or unreadable";
                let found = client.history(FIRST, &query).await;
                (true, found.map_err(|error| unverifiable(cause, error))?)
            }
        };
        if !client.planted.has(PlantedBug::SkipErasureReplay) {
            for erasure in &found.transactions {
                self.put(&cipher::entry_name(&erasure.data_at_hand()), TOMBSTONE).await?;
            }
        }
        if is_new
            || !found.transactions.is_empty()
            || found.mark.count() >= found.after.count() + STORE_POSITION_EVERY
        {
            self.put(REPLAYED, &format!("{:x}/{}", found.log.0, found.mark.count())).await?;
            self.get_or_insert(IN_USE, "yes").await?;
            return Ok(found.mark);
        }
        Ok(found.after)
    }

    async fn position(&self, entry: Option<&str>) -> Result<Position, CallbackError> {
        let mut stored = self.store.get(REPLAYED).await?;
        if stored.is_none() {
            // Keys and `IN_USE` are written only after the position. Version 0.1.2 does not write `IN_USE`.
            let has_key = match entry {
                Some(entry) => self.store.get(entry).await?.is_some_and(|key| key != TOMBSTONE),
                None => false,
            };
            if !has_key && self.store.get(IN_USE).await?.is_none() {
                return Ok(Position::Clean);
            }
            // Another process may have used a new store since the first read.
            stored = self.store.get(REPLAYED).await?;
        }
        Ok(stored.as_deref().and_then(Position::parse).unwrap_or(Position::Lost))
    }

    async fn lineage(&self) -> Result<Lineage, FeedError> {
        let mut known = self.client.lineages(Some(FIRST)).await.map_err(FeedError::of_request)?;
        Ok(known.partitions.pop().ok_or(FeedError::UnknownPartition(FIRST))?.1)
    }

    /// Registers the consumer. The log's first key store gets its blinding key before that. So a store that lacks this
    /// key although the consumer exists is a wrong one, or has lost its contents.
    async fn register(&self) -> Result<(), VaultError> {
        if self.store.get(BLINDING).await?.is_none()
            && self.client.wait_for_consumer_marks(CONSUMER).await?.partitions().next().is_none()
        {
            self.get_or_insert(BLINDING, &Key::generate()?).await?;
        }
        Ok(self.client.advance_consumer(FIRST, CONSUMER, Mark::NONE).await?)
    }

    /// Refuses to replace a lost key, because locks that were blinded with another key would not conflict.
    async fn blinding_key(&self) -> Result<Key, VaultError> {
        if let Some(key) = self.store.get(BLINDING).await? {
            return Key::parse(&key);
        }
        self.register().await?;
        Key::parse(&self.store.get(BLINDING).await?.ok_or_else(|| {
            VaultError::Invalid(format!(
                "the key store has no keys, but this log has used a vault before; connect the right key store or \
                 restore its backup, or give up the old keys with `waltz consumer remove --partition 0 --name {CONSUMER}`"
            ))
        })?)
    }

    /// Returns an entry's value. If processes race to create the entry, all get the value of the first.
    async fn get_or_insert(&self, name: &str, value: &str) -> Result<String, CallbackError> {
        if let Some(stored) = self.store.get(name).await? {
            return Ok(stored);
        }
        let failure = self.store.insert(name, value).await.err();
        self.store
            .get(name)
            .await?
            .ok_or_else(|| failure.unwrap_or_else(|| "an inserted entry is missing".into()))
    }

    async fn put(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        if self.get_or_insert(name, value).await? != value {
            self.store.update(name, value).await?;
        }
        Ok(())
    }
}
