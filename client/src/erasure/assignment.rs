//! Decides which scope of a key store a log uses, and records that in the store.
//!
//! A wrong choice is costly both ways. In another log's scope, an erasure destroys that log's keys. In a new scope, it
//! misses the log's own keys. So the first rule that applies decides, and an unclear case is left to the operator:
//!
//! | the log | its scope |
//! |---|---|
//! | is listed in the store, or its ancestor is | as listed |
//! | is the store's first log, or version 0.1.2 has last used the store with it; ancestors count too | the default one |
//! | has never used a vault, and its cluster has never been restored or lost its metadata | a new one |
//! | has used a vault, and may have shared this store under version 0.1.2 | the default one |
//! | anything else | none: calls are refused |

use std::sync::Arc;
use std::time::Duration;

use waltz_protocol::id::CreationId;
use waltz_protocol::log::lineage::Lineage;

use super::replay::{Position, REPLAYED, erased_entries, erasures};
use super::scope::{LogScopes, Scope, ScopeHint};
use super::store::{BATCH, get_or_insert};
use super::{FIRST, KeyStore, TOMBSTONE, Vault, VaultError, directory};
use crate::reading::history::HistoryOptions;
use crate::values::error::FeedError;
use crate::values::planted::ClientBug;

/// The entry that names the store's first log. Logs that race for an empty store are decided by its insert.
const OWNER: &str = "owner";
/// Ends the value of [`OWNER`] if the store was in use before it had that entry.
const ADOPTED: &str = " adopted";
/// How long a node's metadata may lag behind the server of partition 0, and how often it is asked meanwhile.
const METADATA_LAG: Duration = Duration::from_secs(10);
const ASK_EVERY: Duration = Duration::from_millis(20);

/// Where a log comes from.
pub(super) struct Origin {
    pub(super) lineage: Lineage,
    /// Whether its cluster is still being copied from an archive. The lineage has no ancestors until that ends.
    is_standby: bool,
}

impl Origin {
    fn includes(&self, log: CreationId) -> bool {
        self.lineage.names().any(|(known, _)| known == log)
    }
}

impl<S: KeyStore> Vault<S> {
    /// Returns the log's scopes, and assigns it one if the store does not list it yet.
    pub(super) async fn scopes(&self) -> Result<Arc<LogScopes>, VaultError> {
        let log = self.identity().await?;
        let entry = LogScopes::entry(log);
        let listed = match self.store.get(&entry).await? {
            Some(listed) => listed,
            None => self.assign(log, &entry).await?,
        };
        let scopes = Arc::new(LogScopes::parse(log, &listed).ok_or_else(|| {
            VaultError::Invalid(format!(
                "the key store's entry `{entry}` is {listed:?}, but it has to list scopes, separated by commas; a \
                 scope is `default` or 16 lower-case hex digits"
            ))
        })?);
        directory::add(&self.store, scopes.for_new_values()).await?;
        self.client.shared.extensions.get::<ScopeHint>().set(scopes.clone());
        Ok(scopes)
    }

    /// The current identity of partition 0, as its server reports it.
    async fn identity(&self) -> Result<CreationId, FeedError> {
        let nothing = HistoryOptions::new().limit(0).without_archive();
        Ok(self.client.retained_history(FIRST, &erasures(), nothing).await?.log)
    }

    /// Any node may answer, so this waits until the answer is about `log`.
    pub(super) async fn origin(&self, log: CreationId) -> Result<Origin, FeedError> {
        let clock = self.client.clock();
        let deadline = clock.now() + METADATA_LAG;
        loop {
            let mut known =
                self.client.lineages(Some(FIRST)).await.map_err(FeedError::of_request)?;
            match known.partitions.pop() {
                Some((_, lineage)) if lineage.log() == log => {
                    return Ok(Origin { lineage, is_standby: known.source.is_some() });
                }
                _ if clock.now() < deadline => clock.sleep(ASK_EVERY).await,
                _ => {
                    let reason = "the nodes disagree about the identity of partition 0; try again";
                    return Err(FeedError::TimedOut(reason.to_owned()));
                }
            }
        }
    }

    /// Returns the value of the log's `entry`.
    async fn assign(&self, log: CreationId, entry: &str) -> Result<String, VaultError> {
        match self.choose(log).await? {
            Ok(scopes) => Ok(get_or_insert(&self.store, entry, &scopes).await?),
            // Another process may have listed a new log, and registered its consumer, since the first read.
            Err(doubt) => self.store.get(entry).await?.ok_or_else(|| {
                VaultError::Invalid(format!(
                    "the key store belongs to other logs, and {doubt}. Connect the right key store, or restore a newer \
                     backup of it. Otherwise add the entry `{entry}` to it: with the value `{}` if this log has no keys \
                     there, or else with the scope that has them, which is `default` for the store's first log",
                    Scope::Numbered(log.0)
                ))
            }),
        }
    }

    /// Applies the module's rules. The inner error says why none of them holds.
    async fn choose(&self, log: CreationId) -> Result<Result<String, &'static str>, VaultError> {
        let origin = self.origin(log).await?;
        let ancestors: Vec<_> =
            origin.lineage.names().skip(1).map(|(log, _)| LogScopes::entry(log)).collect();
        for ancestor in &ancestors {
            if let Some(scopes) = self.store.get(ancestor).await? {
                return Ok(Ok(scopes));
            }
        }

        let last_user = match self.store.get(REPLAYED).await?.as_deref().and_then(Position::parse) {
            Some(Position::At(user, _)) => Some(user),
            _ => None,
        };
        let claim = match last_user {
            Some(user) => format!("{:016x}{ADOPTED}", user.0),
            None => format!("{:016x}", log.0),
        };
        let owner = get_or_insert(&self.store, OWNER, &claim).await?;
        let first = u64::from_str_radix(owner.trim_end_matches(ADOPTED), 16).ok().map(CreationId);
        if first.is_some_and(|first| origin.includes(first))
            || last_user.is_some_and(|user| origin.includes(user))
            || self.client.planted.has(ClientBug::SharePersonsOfLogs)
        {
            return Ok(Ok(Scope::Default.to_string()));
        }

        if origin.is_standby {
            return Ok(Err("this log does not know its original until its cluster takes over"));
        }
        if !self.has_used_a_vault().await? {
            return Ok(match self.client.terms().await?.losses() {
                0 => Ok(Scope::Numbered(log.0).to_string()),
                _ => Err(
                    "after a restore or a loss of its metadata, the cluster can't tell whether this log is a \
                          copy of one of them",
                ),
            });
        }
        if !owner.ends_with(ADOPTED) || self.would_destroy_default_keys().await? {
            return Ok(Err("this log has used a vault before, but the store does not list it"));
        }
        tracing::warn!(
            "log {log} keeps sharing the persons of its key store with another log, as under version 0.1.2, so an \
             erasure in either destroys the person's key for both; the guide to erasure says how to separate them"
        );
        Ok(Ok(Scope::Default.to_string()))
    }

    /// Whether the default scope has a key of a person whom this log has erased. If the log had used that scope, it
    /// would have destroyed the key.
    async fn would_destroy_default_keys(&self) -> Result<bool, VaultError> {
        let found = self.client.retained_history(FIRST, &erasures(), HistoryOptions::new()).await?;
        let names = Vec::from_iter(erased_entries(Scope::Default, &found));
        for names in names.chunks(BATCH) {
            if self.store.get_entries(names).await?.values().any(|value| value != TOMBSTONE) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
