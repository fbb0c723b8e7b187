//! Erases a person from an immutable log by crypto-shredding: personal fields are encrypted with a key for each person,
//! and erasing destroys that key.
//!
//! The log is the authority on who is erased. The key store records how far it has replayed the erasures, and every use
//! of a key replays the newer ones first. A key store that was restored from a backup therefore brings nobody back.
//!
//! Keys are never cached, because an erasure would then have to wait for the caches of all processes.
//! To share a lookup among values, use a bulk call such as [`Vault::decrypt_many`].
//!
//! Logs that share a key store have a scope each. The first log's scope is `default`. Any other scope is 16 hex digits.
//!
//! | entry in the key store | value |
//! |---|---|
//! | `person.` and the SHA-256 of the person's id, in hex | a key in base64, or `erased` |
//! | `replayed` | the log's id in hex, `/`, and the first transaction of partition 0 that was not replayed; or `trusted` |
//! | `in-use` | `yes`; it is written after `replayed`, so that the loss of that entry is noticed |
//! | `SCOPE.person.`, `SCOPE.replayed`, `SCOPE.in-use` | the same for a further scope, with 24 bytes of each hash |
//! | `blinding` | the key of [`Vault::blind`], for all logs |
//! | `log.` and a log's id in 16 hex digits | the log's scopes, separated by commas; new values use the first |
//! | `scope.` and a number from 0 on | a scope other than `default` |
//! | `owner` | the id of the store's first log, and ` adopted` if version 0.1.2 used the store before it had this entry |
//! | `searched.`, a partition's id in 16 hex digits, `.` and its number | how many of its transactions have no values of other scopes, or `own` once the search has ended |
//! | `SCOPE.searched` | `trusted`, if an operator has declared that the scope's log is no copy of another |

mod assignment;
mod cipher;
mod copies;
mod directory;
mod replay;
mod scope;
#[doc(hidden)]
pub mod sql;
mod store;
mod table;

use std::collections::BTreeSet;

use cipher::{Key, Token};
use replay::{Lookup, Wanted};
use scope::{LogScopes, ScopeHint};
pub use store::KeyStore;
use store::{BATCH, Entries, get_or_insert, insert_all, put_all};
#[doc(hidden)]
pub use table::KeyTable;
use thiserror::Error;
use waltz_protocol::id::{Mark, PartitionId};

use crate::connection::client::Client;
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, CallbackError, ClientError, FeedError, OperateError};
use crate::values::gate::applying_database;
use crate::values::planted::ClientBug;

/// The event that [`Vault::erase`] appends to every partition. Its data is the person's id.
pub const ERASED_EVENT: &str = waltz_core_client::ERASURE;

/// The partition whose erasures are replayed.
const FIRST: PartitionId = PartitionId(0);
/// The consumer that keeps them from being trimmed.
pub(crate) const CONSUMER: &str = waltz_protocol::cluster::ERASURE_CONSUMER;
const TOMBSTONE: &str = "erased";
const BLINDING: &str = "blinding";
const LONGEST_ID: usize = 256;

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

fn check_id(person: &str) -> Result<(), VaultError> {
    match person.len() {
        1..=LONGEST_ID => Ok(()),
        length => Err(VaultError::Invalid(format!(
            "a person's id has 1 to {LONGEST_ID} bytes, not {length}"
        ))),
    }
}

/// Validates the arguments of a bulk call. An error names the index of the invalid one, if there are several.
fn validate<T, U>(
    items: &[T],
    check: impl Fn(&T) -> Result<U, VaultError>,
) -> Result<Vec<U>, VaultError> {
    let check = |(index, item)| match check(item) {
        Err(error) if items.len() > 1 => {
            Err(VaultError::Invalid(format!("the value at index {index}: {error}")))
        }
        checked => checked,
    };
    items.iter().enumerate().map(check).collect()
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
        let values = [(person, value.as_ref())];
        let encrypted = self.encrypt_many(&values).await?.pop().flatten();
        encrypted.ok_or_else(|| VaultError::Erased(person.to_owned()))
    }

    /// Encrypts pairs of a person and a value, and returns the results in the same order. A result is `None` if its
    /// person was erased. Each 1,000 values take one query of the log and a few operations of the key store.
    ///
    /// # Errors
    /// When a person's id is invalid, the key store has lost its keys, or it or the log is unavailable.
    pub async fn encrypt_many(
        &self,
        values: &[(impl AsRef<str>, impl AsRef<[u8]>)],
    ) -> Result<Vec<Option<String>>, VaultError> {
        validate(values, |(person, _)| check_id(person.as_ref()))?;
        let mut encrypted = Vec::with_capacity(values.len());
        for values in values.chunks(BATCH) {
            let wanted: Vec<Wanted<'_>> =
                values.iter().map(|(person, _)| (person.as_ref(), None)).collect();
            let mut lookup = self.look_up(&wanted).await?;
            self.create_missing_keys(&mut lookup).await?;
            let scope = lookup.scopes.for_new_values();
            let nonces = cipher::nonces(values.len())?;
            for (((person, value), name), nonce) in values.iter().zip(&lookup.names).zip(nonces) {
                let person = person.as_ref();
                let value = value.as_ref();
                encrypted.push(match lookup.entries[name].as_str() {
                    TOMBSTONE => None,
                    key => Some(Key::parse(key)?.seal(scope, person, nonce, value)?),
                });
            }
        }
        Ok(encrypted)
    }

    /// Like [`Self::encrypt_many`], for a column that may be `NULL`. The result for `None` is `None`.
    ///
    /// # Errors
    /// See [`Self::encrypt_many`].
    pub async fn encrypt_nullable(
        &self,
        values: &[(impl AsRef<str>, Option<impl AsRef<[u8]>>)],
    ) -> Result<Vec<Option<String>>, VaultError> {
        validate(values, |(person, value)| {
            value.as_ref().map_or(Ok(()), |_| check_id(person.as_ref()))
        })?;
        let present: Vec<_> =
            values.iter().filter_map(|(person, value)| Some((person, value.as_ref()?))).collect();
        let mut results = self.encrypt_many(&present).await?.into_iter();
        Ok(values.iter().map(|(_, value)| value.as_ref().and_then(|_| results.next()?)).collect())
    }

    /// Decrypts a result of [`Self::encrypt`]. Returns `None` if its person was erased.
    ///
    /// # Errors
    /// When the text was changed or belongs to another log, or the key store has lost the key. None of these is
    /// mistaken for an erasure.
    pub async fn decrypt(&self, encrypted: &str) -> Result<Option<Vec<u8>>, VaultError> {
        Ok(self.decrypt_many(&[encrypted]).await?.pop().flatten())
    }

    /// Decrypts many values, and returns the results in the same order. Each 1,000 values take one query of the log and
    /// one read of the key store.
    ///
    /// # Errors
    /// When [`Self::decrypt`] would fail for any of the values.
    pub async fn decrypt_many(
        &self,
        encrypted: &[impl AsRef<str>],
    ) -> Result<Vec<Option<Vec<u8>>>, VaultError> {
        let texts: Vec<_> = encrypted.iter().map(|text| Some(text.as_ref())).collect();
        self.decrypt_nullable(&texts).await
    }

    /// Like [`Self::decrypt_many`], for a column that may be `NULL`. The result for `None` is `None`.
    ///
    /// # Errors
    /// See [`Self::decrypt_many`].
    pub async fn decrypt_nullable(
        &self,
        encrypted: &[Option<impl AsRef<str>>],
    ) -> Result<Vec<Option<Vec<u8>>>, VaultError> {
        for events in self.client.shared.events.get().into_iter().chain(&applying_database()) {
            events.check_decrypt().map_err(|refusal| VaultError::Invalid(refusal.to_string()))?;
        }
        let tokens = validate(encrypted, |text| {
            let Some(text) = text else { return Ok(None) };
            let token = Token::parse(text.as_ref())?;
            check_id(&token.person).map(|()| Some(token))
        })?;
        let tokens: Vec<_> = tokens.into_iter().flatten().collect();
        let mut values = Vec::with_capacity(tokens.len());
        for tokens in tokens.chunks(BATCH) {
            let wanted: Vec<Wanted<'_>> =
                tokens.iter().map(|token| (token.person.as_str(), Some(token.scope))).collect();
            let lookup = self.look_up(&wanted).await?;
            for (token, name) in tokens.iter().zip(&lookup.names) {
                let Some(key) = lookup.entries.get(name) else {
                    return Err(VaultError::Invalid(format!(
                        "the key store has no key of person {:?}, who was not erased; connect the right key store, or restore a newer backup of it",
                        token.person
                    )));
                };
                values.push(match key.as_str() {
                    TOMBSTONE => None,
                    key => Some(Key::parse(key)?.open(token)?),
                });
            }
        }
        let mut values = values.into_iter();
        Ok(encrypted.iter().map(|text| text.as_ref().and_then(|_| values.next()?)).collect())
    }

    /// Returns a keyed hash of a value, for use as the key of a lock. Without the key store, a reader of the log can't
    /// confirm a guess of the value.
    ///
    /// # Errors
    /// When the key store is unavailable, or has lost its keys.
    pub async fn blind(&self, value: impl AsRef<[u8]>) -> Result<String, VaultError> {
        let values = [value.as_ref()];
        Ok(self.blind_many(&values).await?.remove(0))
    }

    /// Like [`Self::blind`] for many values, with one read of the key store.
    ///
    /// # Errors
    /// See [`Self::blind`].
    pub async fn blind_many(&self, values: &[impl AsRef<[u8]>]) -> Result<Vec<String>, VaultError> {
        Ok(self.blinding_key().await?.blind(values))
    }

    /// Destroys a person's key, and appends [`ERASED_EVENT`] to every partition. The client must mount all of them.
    /// Once this has returned, no call that begins later decrypts the person's values, in any process.
    ///
    /// # Errors
    /// When the key store or a partition is unavailable. Repeat the call until it succeeds.
    /// [`VaultError::Invalid`] if the log may be a copy of another log that has the person's key.
    pub async fn erase(&self, person: &str) -> Result<(), VaultError> {
        check_id(person)?;
        let scopes = self.scopes().await?;
        self.refuse_incomplete_erasure(&scopes, person).await?;
        self.register().await?;
        let event = AppendRequest::new(person.to_owned()).event(ERASED_EVENT).retries(u32::MAX);
        self.client.append(FIRST, event.clone()).await?;
        let entries: BTreeSet<_> =
            scopes.all.iter().map(|scope| scope.person_entry(person.as_bytes())).collect();
        put_all(&self.store, &entries, TOMBSTONE).await?;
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
        let scopes = self.scopes().await?;
        self.replay_before_using(&scopes, &[]).await
    }

    /// Gives each person of the lookup an entry. A rival's key or tombstone wins over a new key.
    async fn create_missing_keys(&self, lookup: &mut Lookup) -> Result<(), VaultError> {
        let missing: Vec<_> =
            lookup.names.iter().filter(|name| !lookup.entries.contains_key(*name)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let keys = Key::generate(missing.len())?;
        let new: Entries = missing.into_iter().cloned().zip(keys).collect();
        // This refuses a store that has lost its contents.
        self.blinding_key().await?;
        let own = self.client.planted.has(ClientBug::IgnoreRivalKeys).then(|| new.clone());
        let stored = insert_all(&self.store, new).await?;
        lookup.entries.extend(own.unwrap_or(stored));
        Ok(())
    }

    async fn has_used_a_vault(&self) -> Result<bool, ClientError> {
        Ok(self.client.wait_for_consumer_marks(CONSUMER).await?.partitions().next().is_some())
    }

    /// Registers the consumer, once the log has its scopes. The log's first key store gets its blinding key before
    /// that. So a store that lacks this key although the consumer exists is a wrong one, or has lost its contents.
    async fn register(&self) -> Result<(), VaultError> {
        if self.store.get(BLINDING).await?.is_none() && !self.has_used_a_vault().await? {
            let key = Key::generate(1)?.remove(0);
            get_or_insert(&self.store, BLINDING, &key).await?;
        }
        Ok(self.client.advance_consumer(FIRST, CONSUMER, Mark::NONE).await?)
    }

    /// Refuses to replace a lost key, because locks that were blinded with another key would not conflict.
    async fn blinding_key(&self) -> Result<Key, VaultError> {
        if let Some(hint) = self.client.shared.extensions.get::<ScopeHint>().get() {
            // In a store that does not list this log, another log may have created a new key.
            let names = [LogScopes::entry(hint.log), BLINDING.to_owned()];
            let found = self.store.get_entries(&names).await?;
            if let (Some(_), Some(key)) = (found.get(&names[0]), found.get(BLINDING)) {
                return Key::parse(key);
            }
        }
        self.scopes().await?;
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
}
