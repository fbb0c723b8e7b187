//! Reads keys, and checks them against the erasures in the log that the key store has not seen.
//!
//! Usually that takes one read of the store, for the replay position and the keys together, and then one query of the
//! log. An erasure up to that position had its tombstone before the position was stored, and the query finds every
//! later one that was committed before the call.

use std::collections::BTreeSet;
use std::sync::Arc;

use waltz_protocol::id::{CreationId, Mark, TransactionId};
use waltz_protocol::query::Query;

use super::scope::{LogScopes, Scope, ScopeHint};
use super::store::{Entries, get_or_insert, put_all};
use super::{ERASED_EVENT, FIRST, KeyStore, TOMBSTONE, Vault, VaultError};
use crate::reading::history::HistoryOptions;
use crate::reading::search::History;
use crate::values::error::{CallbackError, FeedError};
use crate::values::planted::ClientBug;

pub(super) const REPLAYED: &str = "replayed";
/// An operator sets [`REPLAYED`] to this to declare that the store has every erasure that was trimmed.
pub(super) const TRUSTED: &str = "trusted";
const IN_USE: &str = "in-use";
/// Without erasures, the replay position is stored after so many transactions.
const STORE_POSITION_EVERY: u64 = 10_000;

/// How far a scope has replayed the erasures.
pub(super) enum Position {
    /// Up to this mark of this log.
    At(CreationId, Mark),
    /// The scope has no key that a trimmed erasure should have destroyed: it is new, or an operator has said so.
    Clean,
    /// The scope may have keys, and its position is missing or unreadable.
    Lost,
}

impl Position {
    pub(super) fn parse(text: &str) -> Option<Self> {
        if text == TRUSTED {
            return Some(Self::Clean);
        }
        let (log, next) = text.split_once('/')?;
        let log = CreationId(u64::from_str_radix(log, 16).ok()?);
        Some(Self::At(log, Mark::before(TransactionId(next.parse().ok()?))))
    }
}

/// A person whose key a call needs, and the scope of the encrypted value. A new value has no scope yet.
pub(super) type Wanted<'a> = (&'a str, Option<Scope>);

/// The entries of some persons, after all erasures that were committed before the lookup began.
pub(super) struct Lookup {
    pub(super) scopes: Arc<LogScopes>,
    /// The name of each person's entry, in the order of the request.
    pub(super) names: Vec<String>,
    pub(super) entries: Entries,
}

pub(super) fn erasures() -> Query {
    Query::new().event(ERASED_EVENT)
}

/// The entries that these erasures destroy in a scope.
pub(super) fn erased_entries(scope: Scope, found: &History) -> BTreeSet<String> {
    found.transactions.iter().map(|erasure| scope.person_entry(&erasure.data_at_hand())).collect()
}

/// Refuses a value from another log's scope, because that log's erasures are not replayed.
fn entries_of(scopes: &LogScopes, wanted: &[Wanted<'_>]) -> Result<Vec<String>, VaultError> {
    let entry = |&(person, scope): &Wanted<'_>| match scope.unwrap_or(scopes.for_new_values()) {
        scope if scopes.all.contains(&scope) => Ok(scope.person_entry(person.as_bytes())),
        scope => Err(VaultError::Invalid(format!(
            "a value of person {person:?} was encrypted for another log, in the key store's scope `{scope}`; decrypt \
             it with that log's vault. If this log has replaced that one, set the store's entry `{}` to \
             `{scopes},{scope}`, so that its erasures destroy keys in that scope too",
            LogScopes::entry(scopes.log)
        ))),
    };
    wanted.iter().map(entry).collect()
}

fn distinct(names: &[String]) -> Vec<String> {
    BTreeSet::from_iter(names).into_iter().cloned().collect()
}

/// Says what to do if the erasures that a key store may lack were trimmed.
fn unverifiable(scope: Scope, cause: &str, error: FeedError) -> VaultError {
    let FeedError::Trimmed { start, .. } = error else { return error.into() };
    VaultError::Invalid(format!(
        "{cause}, and partition 0 is trimmed up to {start}, so the store may have keys of erased persons; restore a \
         newer backup of it, or set its entry `{}` to `{TRUSTED}` if you know that it has every erasure",
        scope.entry(REPLAYED)
    ))
}

impl<S: KeyStore> Vault<S> {
    /// Reads the entries of up to [`BATCH`](super::store::BATCH) persons.
    pub(super) async fn look_up(&self, wanted: &[Wanted<'_>]) -> Result<Lookup, VaultError> {
        if let Some(lookup) = self.look_up_with_hint(wanted).await? {
            return Ok(lookup);
        }
        let scopes = self.scopes().await?;
        let names = entries_of(&scopes, wanted)?;
        let distinct = distinct(&names);
        self.replay_before_using(&scopes, &distinct).await?;
        let entries = self.store.get_entries(&distinct).await?;
        Ok(Lookup { scopes, names, entries })
    }

    /// Returns `None` unless each scope of the client's hint has a position in the current log.
    async fn look_up_with_hint(&self, wanted: &[Wanted<'_>]) -> Result<Option<Lookup>, VaultError> {
        let Some(scopes) = self.client.shared.extensions.get::<ScopeHint>().get() else {
            return Ok(None);
        };
        let Ok(names) = entries_of(&scopes, wanted) else { return Ok(None) };
        // The positions come first, for stores that read one entry after another.
        let mut read: Vec<_> = scopes.all.iter().map(|scope| scope.entry(REPLAYED)).collect();
        read.extend(distinct(&names));
        let mut entries = self.store.get_entries(&read).await?;
        for (&scope, position) in scopes.all.iter().zip(&read) {
            let mark = match entries.get(position).and_then(|text| Position::parse(text)) {
                Some(Position::At(log, mark)) if log == scopes.log => mark,
                _ => return Ok(None),
            };
            let found = match self.erasures_after(scopes.log, mark).await {
                Err(FeedError::OtherLog { .. } | FeedError::AheadOfLog { .. }) => return Ok(None),
                found => found?,
            };
            self.apply_erasures(scope, &found, false).await?;
            if !self.client.planted.has(ClientBug::KeepKeysAfterReplay)
                && !self.client.planted.has(ClientBug::SkipErasureReplay)
            {
                let erased = erased_entries(scope, &found).into_iter();
                entries.extend(erased.map(|name| (name, TOMBSTONE.to_owned())));
            }
        }
        Ok(Some(Lookup { scopes, names, entries }))
    }

    /// Replays all scopes, and returns the lowest mark that is stored for them. `needed` has the entries of the persons
    /// whose keys the caller needs.
    pub(super) async fn replay_before_using(
        &self,
        scopes: &LogScopes,
        needed: &[String],
    ) -> Result<Mark, VaultError> {
        let mut marks = Vec::new();
        for &scope in &scopes.all {
            let (is_new, found) = self.missed_erasures(scopes.log, scope, needed).await?;
            marks.push(self.apply_erasures(scope, &found, is_new).await?);
        }
        Ok(marks.into_iter().min().expect("a log has a scope"))
    }

    async fn erasures_after(&self, log: CreationId, mark: Mark) -> Result<History, FeedError> {
        let options = HistoryOptions::new().log(log).after(mark);
        self.client.history_with(FIRST, &erasures(), options).await
    }

    /// Returns whether the scope has no valid position in `log` yet, and the erasures that it may lack.
    async fn missed_erasures(
        &self,
        log: CreationId,
        scope: Scope,
        needed: &[String],
    ) -> Result<(bool, History), VaultError> {
        let position = self.position(scope, needed).await?;
        if let Position::At(user, mark) = position
            && user == log
        {
            match self.erasures_after(log, mark).await {
                Err(FeedError::AheadOfLog { .. }) => {}
                found => return Ok((false, found?)),
            }
        }
        self.register().await?;
        let (shared, cause) = match position {
            // After a restore or a recovery, the position counts only as far as the two logs are the same.
            Position::At(user, mark) if !self.client.planted.has(ClientBug::ReplayOnlyRetained) => {
                let forked = self.origin(log).await?.lineage.forked_after(user);
                let cause = "the key store was last used with another log, or with an earlier identity of this one";
                (forked.unwrap_or(Mark::NONE).min(mark), cause)
            }
            Position::Lost => (Mark::NONE, "the key store's position is missing or unreadable"),
            Position::At(..) | Position::Clean => {
                let options = HistoryOptions::new().log(log);
                let found = self.client.retained_history(FIRST, &erasures(), options).await?;
                return Ok((true, found));
            }
        };
        let found = self.erasures_after(log, shared).await;
        Ok((true, found.map_err(|error| unverifiable(scope, cause, error))?))
    }

    /// Destroys the keys of these erasures, and returns the mark that is stored as the scope's position afterwards.
    async fn apply_erasures(
        &self,
        scope: Scope,
        found: &History,
        is_new: bool,
    ) -> Result<Mark, CallbackError> {
        if !is_new
            && found.transactions.is_empty()
            && found.mark.count() < found.after.count() + STORE_POSITION_EVERY
        {
            return Ok(found.after);
        }
        if !self.client.planted.has(ClientBug::SkipErasureReplay) {
            put_all(&self.store, &erased_entries(scope, found), TOMBSTONE).await?;
        }
        let position = format!("{:x}/{}", found.log.0, found.mark.count());
        put_all(&self.store, &BTreeSet::from([scope.entry(REPLAYED)]), &position).await?;
        get_or_insert(&self.store, &scope.entry(IN_USE), "yes").await?;
        Ok(found.mark)
    }

    async fn position(&self, scope: Scope, needed: &[String]) -> Result<Position, CallbackError> {
        let entry = scope.entry(REPLAYED);
        let mut stored = self.store.get(&entry).await?;
        if stored.is_none() {
            // Keys and `IN_USE` are written only after the position. Version 0.1.2 wrote no `IN_USE`.
            let mut signs = vec![scope.entry(IN_USE)];
            if scope == Scope::Default {
                signs.extend_from_slice(needed);
            }
            if self.store.get_entries(&signs).await?.values().all(|value| value == TOMBSTONE) {
                return Ok(Position::Clean);
            }
            // Another process may have used a new store since the first read.
            stored = self.store.get(&entry).await?;
        }
        Ok(stored.as_deref().and_then(Position::parse).unwrap_or(Position::Lost))
    }
}
