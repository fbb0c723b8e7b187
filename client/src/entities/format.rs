//! The format of entities in the log, and the rule that decides which changes belong to an entity.
//!
//! | event | locks | labels | data |
//! |---|---|---|---|
//! | `KIND` | writes `KIND=key` of each entity | `key.0`, `key.1`, … | a batch of changes as JSON |
//! | `waltz-claim` | appends to the locks of entities | `lease`, `for` | an empty batch |
//! | `waltz-claim`, as a place | appends to `waltz-place=KIND/key` | `kind`, `of`, `partition` | an empty batch |
//! | `waltz-repair` | appends to `KIND=key` | `kind`, `key.0`, `replaces` | a batch: a note, then the new changes with header 1 |
//! | `waltz-snapshot` | appends to `waltz-snapshot=KIND/version/key` | `of`, `next`, `fields`, `code` | the state as JSON |
//! | `waltz-layout` | appends to `waltz-layout=KIND` | see `layout.rs` | an empty batch |
//!
//! Changes in one atomic group also have the label `waltz-part`, and the last one may read further locks; see
//! `driver/group.rs`. `request.rs` has the labels of named decisions. A claim's `lease` is in milliseconds, and versions
//! up to 0.1.5 did not write it. With `for=remote`, it belongs to all callers without the entity's code, and not to
//! the client that has appended it. Changes and repairs have [aliases](waltz_protocol::locks) from 0.3 on.
//! The layout is that of the newest record in partition 0. `placement.rs` explains places.
//! A snapshot's `of` is the key of its lock, and `next` is the first transaction that its state does not include.
//! `fields` is a hash of the state's fields, which versions 0.1.1 to 0.1.4 did not write; see `snapshots.rs`.
//! A snapshot that serves only the code that wrote it has `code` in place of the version, and that code's hash in `code`.
//! A repair's note is not JSON, so a program that doesn't know repairs stops there instead of applying it. Its label
//! `kind` is only shown to operators, and versions up to 0.1.5 did not write it.
//!
//! # Which changes belong to an entity
//!
//! The transaction has to change the entity's lock, by digest if it has one. Its event name, its other locks and its
//! writer do not matter.
//!
//! - If it has the label `waltz-changes`, only entities of the kind in that label get anything. Writers use `none` for
//!   a transaction that is not a change.
//! - If a label `key.N` is the entity's key, the entity gets the records with header `N`.
//! - If a label is another key with the same lock, the hashes collide, and the entity gets nothing.
//! - If no label explains the lock, the entity gets the records whose header is the lock's index.
//!
//! Data that is not a batch counts as one record for each of these entities, so other programs can easily append one.
//!
//! A partition's first layout record with the label `changes=declared` begins a stricter rule, [`Rule`], for the later
//! transactions in which no label `key.N` has the entity's key. Such a transaction is *declared* if its event or its label
//! `waltz-changes` is the kind.
//!
//! - If the lock is a tag, the entity gets nothing, unless the transaction is declared and has no label `key.N` at all.
//! - Otherwise the transaction blocks the entity, unless it is declared.
//!
//! All changes after that record also have to be understood completely; see `losses.rs`.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde::de::IgnoredAny;
use waltz_core_client::Draft;
use waltz_entities::ANY_REMOTE_CALLER;
use waltz_protocol::id::{ClientId, Mark, TransactionId};
use waltz_protocol::locks::{LockId, PartitionLocalLock};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;

use super::error::EntityError;
use crate::values::batch::{Batch, BatchError, BatchRecord};
use crate::values::context::AppendRequest;
use crate::values::error::{CallbackError, FeedError};
use crate::values::import_labels::IMPORT_LABEL;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

pub(super) const CLAIM: &str = "waltz-claim";
pub(super) const REPAIR: &str = waltz_core_client::REPAIR;
pub(super) const SNAPSHOT: &str = "waltz-snapshot";
pub(crate) const LAYOUT: &str = "waltz-layout";

/// The label that names the only kind of entities that a transaction changes.
pub(crate) const CHANGES: &str = waltz_core_client::gate::CHANGES_LABEL;

/// Why a read model can't use a change.
pub(super) const NO_KEY: &str = "no label key.0 says which entity it changes";

/// The header of the changes in a repair.
pub(super) const REPLACEMENT: u32 = 1;
/// How the note of a repair begins.
const REASON: &str = "reason: ";

/// The label of a layout record that begins the stricter rule, and its text.
pub(super) const DECLARED: (&str, &str) = ("changes", "declared");
/// The label of a claim for [`ANY_REMOTE_CALLER`], and its text.
const FOR_REMOTE: (&str, &str) = ("for", "remote");
/// How long versions up to 0.1.5 respect a claim.
const UNSTATED_LEASE: Duration = Duration::from_millis(20);

/// Where changes have to be declared in one partition, for one kind.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Rule {
    /// The layout record after which they have to, if there is one.
    pub(super) declared_after: Option<TransactionId>,
}

impl Rule {
    /// Takes a partition's layout records of one kind, oldest first.
    pub(super) fn of(layouts: &[Transaction]) -> Self {
        let first = layouts.iter().find(|record| record.label(DECLARED.0) == Some(DECLARED.1));
        Self { declared_after: first.map(Transaction::id) }
    }

    /// Whether a transaction's changes have to be understood completely.
    pub(super) fn is_strict(self, id: TransactionId) -> bool {
        self.declared_after.is_some_and(|after| after < id)
    }

    /// Returns how a transaction touches an entity without changing it, if so.
    pub(super) fn mention(self, name: Name<'_>, transaction: &Transaction) -> Option<Mention> {
        self.is_strict(transaction.id()).then(|| name.mention(transaction)).flatten()
    }
}

/// How a transaction has changed an entity's lock without declaring a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mention {
    Tag,
    Lock,
}

/// Why [`Mention::Lock`] blocks an entity.
pub(super) const UNDECLARED: &str =
    "it changes the entity's lock, but no label key.N has the entity's key";

pub(super) fn lock_of(name: &str, key: &str) -> PartitionLocalLock {
    PartitionLocalLock::keyed(name, key)
}

/// The identity of an entity.
#[derive(Debug, Clone, Copy)]
pub(super) struct Name<'a> {
    pub(super) kind: &'a str,
    pub(super) key: &'a str,
}

/// What a transaction means for one entity.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Entry {
    /// The entity's changes, each with its index in the batch. There may be none.
    Changes(Vec<(usize, Bytes)>),
    /// An instance asks to change the entity next, within this lease.
    Claim(Duration),
    /// These changes take the place of an earlier transaction's.
    Repair(TransactionId, Vec<Bytes>),
}

impl Name<'_> {
    /// Finds candidates. The rule of this module drops those of colliding keys.
    pub(super) fn lock(self) -> LockId {
        LockId::keyed(self.kind, self.key.as_bytes())
    }

    pub(super) fn exact_lock(self) -> PartitionLocalLock {
        lock_of(self.kind, self.key)
    }

    /// Applies the rule of this module to a transaction with its data. An error says why it can't be read.
    pub(super) fn entry(
        self,
        transaction: &Transaction,
        planted: Planted,
    ) -> Result<Entry, String> {
        let lock = match planted.has(ClientBug::EntityByLockAlone) {
            true => self.lock().into(),
            false => lock_of(self.kind, self.key),
        };
        let event = transaction.event();
        let locks = transaction.raw().exact_locks().collect::<Vec<_>>();
        let nothing = Ok(Entry::Changes(Vec::new()));
        let Some(position) =
            locks.iter().position(|(how, its)| how.changes() && its.has_key_of(lock))
        else {
            return nothing;
        };
        match event {
            Some(CLAIM) => {
                let lease = transaction.label("lease").and_then(|text| text.parse().ok());
                return Ok(Entry::Claim(lease.map_or(UNSTATED_LEASE, Duration::from_millis)));
            }
            Some(SNAPSHOT | LAYOUT) => return nothing,
            _ if !may_change(self.kind, transaction.label(CHANGES)) => return nothing,
            _ => {}
        }
        let named = keys(transaction).filter(|(_, key)| *key == self.key);
        let mut headers: Vec<_> = named.map(|(header, _)| header).collect();
        let is_named = !headers.is_empty();
        if !is_named {
            if self.collides(transaction) && !planted.has(ClientBug::EntityByLockAlone) {
                return nothing;
            }
            headers.push(position as u32);
        }
        let data = transaction.data_at_hand();
        let records = match Batch::read(&data) {
            Ok(records) => records,
            Err(BatchError::NotABatch) if event != Some(REPAIR) => {
                return Ok(Entry::Changes(vec![(0, data)]));
            }
            Err(error) => return Err(error.to_string()),
        };
        if event == Some(REPAIR) {
            let replaced = transaction.label("replaces").and_then(|id| id.parse().ok());
            let replaced = replaced.ok_or("its label `replaces` is not a transaction id")?;
            let changes = records.into_iter().filter(|record| record.header == REPLACEMENT);
            return Ok(Entry::Repair(
                TransactionId(replaced),
                changes.map(|record| record.data).collect(),
            ));
        }
        // Locks are stored grouped by kind, so a lock's index may not be the one that the writer had in mind.
        let has_owner = |header: u32| {
            keys(transaction).any(|(its, _)| its == header)
                || locks.get(header as usize).is_some_and(|(how, _)| *how == locks[position].0)
        };
        if let Some(stray) = records.iter().find(|record| !is_named && !has_owner(record.header)) {
            return Err(format!("no label key.{} says which entity it changes", stray.header));
        }
        let own =
            records.into_iter().enumerate().filter(|(_, record)| headers.contains(&record.header));
        Ok(Entry::Changes(own.map(|(index, record)| (index, record.data)).collect()))
    }

    /// Whether a label of the transaction has a key whose lock has the same hash as this entity's.
    fn collides(self, transaction: &Transaction) -> bool {
        // The event name is the kind of the keys, if entities of another type wrote the transaction.
        let kinds = || transaction.event().into_iter().chain([self.kind]);
        keys(transaction)
            .any(|(_, key)| kinds().any(|kind| LockId::keyed(kind, key.as_bytes()) == self.lock()))
    }

    /// Returns `None` for the transactions whose meaning does not depend on the [`Rule`].
    pub(super) fn mention(self, transaction: &Transaction) -> Option<Mention> {
        let (event, label) = (transaction.event(), transaction.label(CHANGES));
        if keys(transaction).any(|(_, key)| key == self.key)
            || matches!(event, Some(CLAIM | REPAIR | SNAPSHOT | LAYOUT))
            || !may_change(self.kind, label)
            || !transaction.matches(&Query::new().lock(self.exact_lock()))
            || self.collides(transaction)
        {
            return None;
        }
        let is_declared = event == Some(self.kind) || label.is_some();
        match tagged_keys(self.kind, transaction).any(|key| key == self.key) {
            true => (!is_declared || keys(transaction).next().is_some()).then_some(Mention::Tag),
            false => (!is_declared).then_some(Mention::Lock),
        }
    }

    /// Whether a transaction with its data changes or blocks the entity, although it does not name the key.
    pub(super) fn has_unnamed_change(self, transaction: &Transaction) -> bool {
        let is_change = match self.entry(transaction, Planted::NONE) {
            Ok(Entry::Changes(own)) => !own.is_empty(),
            Ok(Entry::Claim(_) | Entry::Repair(..)) => false,
            Err(_) => true,
        };
        is_change && !named_keys(self.kind, transaction).contains(&self.key)
    }

    /// The query for the entity's repairs.
    pub(super) fn repairs(self) -> Query {
        Query::new().event(REPAIR).lock(self.lock())
    }

    /// The transaction that replaces the entity's changes in transaction `id`.
    pub(super) fn repairing(
        self,
        id: TransactionId,
        changes: &[Bytes],
        reason: &str,
    ) -> AppendRequest {
        let mut batch = Batch::new();
        batch.push(0, format!("{REASON}{reason}"));
        changes.iter().for_each(|change| _ = batch.push(REPLACEMENT, change));
        let request =
            AppendRequest::new(batch).event(REPAIR).append_lock(lock_of(self.kind, self.key));
        let request = request.label("kind", self.kind).label("key.0", self.key);
        request.label("replaces", id.0.to_string())
    }
}

/// The reason in a repair's note.
pub(super) fn reason_of(repair: &Transaction) -> String {
    let records = Batch::read(&repair.data_at_hand()).unwrap_or_default();
    let note = records.iter().find(|record| record.header != REPLACEMENT);
    let text = note.map(|note| String::from_utf8_lossy(&note.data)).unwrap_or_default();
    text.strip_prefix(REASON).unwrap_or(&text).to_owned()
}

/// The keys in a transaction's labels, each with the header of its records.
pub(super) fn keys(transaction: &Transaction) -> impl Iterator<Item = (u32, &str)> {
    transaction.labels().filter_map(|(name, key)| Some((key_header(name)?, key)))
}

/// The `N` of a label `key.N`.
pub(super) fn key_header(label: &str) -> Option<u32> {
    label.strip_prefix("key.")?.parse().ok()
}

pub(crate) fn key_label(header: usize) -> String {
    format!("key.{header}")
}

/// Whether a transaction with this value of the label [`CHANGES`] can change entities of a kind.
pub(crate) fn may_change(kind: &str, label: Option<&str>) -> bool {
    label.is_none_or(|only| only == kind)
}

/// Keeps entities of other kinds from reading a transaction, although its tags may be their locks.
pub(super) fn restrict_to(kind: &str, draft: &mut Draft) {
    draft.labels.set(CHANGES, kind).expect("the name is not reserved");
}

/// The keys of a kind in a transaction's tags.
pub(super) fn tagged_keys<'a>(
    kind: &str,
    transaction: &'a Transaction,
) -> impl Iterator<Item = &'a str> {
    transaction.tags().filter_map(move |tag| tag.strip_prefix(kind)?.strip_prefix('='))
}

/// The transaction for changes of these entities, each given by its key and its lock.
pub(super) fn changing_locked<'a>(
    kind: &str,
    entities: impl Iterator<Item = (&'a str, PartitionLocalLock)>,
    changes: Batch,
) -> AppendRequest {
    let request = AppendRequest::new(changes).event(kind);
    entities.enumerate().fold(request, |request, (index, (key, lock))| {
        request.write_lock(lock).label(key_label(index), key)
    })
}

#[cfg(test)]
pub(super) fn changing(kind: &str, keys: &[String], changes: Batch) -> AppendRequest {
    changing_locked(kind, keys.iter().map(|key| (key.as_str(), lock_of(kind, key))), changes)
}

/// The transaction that asks other instances to let this one change the entities with these locks next.
pub(super) fn claiming(
    locks: impl IntoIterator<Item = PartitionLocalLock>,
    lease: Duration,
    is_for_remote: bool,
) -> AppendRequest {
    let request =
        AppendRequest::new(Batch::new()).event(CLAIM).label("lease", lease.as_millis().to_string());
    let request = if is_for_remote { request.label(FOR_REMOTE.0, FOR_REMOTE.1) } else { request };
    locks.into_iter().fold(request, AppendRequest::append_lock)
}

/// Whose turn a claim asks for.
pub(super) fn claimant(claim: &Transaction) -> ClientId {
    match claim.label(FOR_REMOTE.0) == Some(FOR_REMOTE.1) {
        true => ANY_REMOTE_CALLER,
        false => claim.req_id().client,
    }
}

/// The distinct keys in a transaction's labels whose entities of this kind it changes.
pub(super) fn changed_keys<'a>(kind: &str, transaction: &'a Transaction) -> Vec<&'a str> {
    if keys(transaction).next().is_none() || !may_change(kind, transaction.label(CHANGES)) {
        return Vec::new();
    }
    let locks = transaction.raw().locks().filter(|(how, _)| how.changes());
    let mut locks = Vec::from_iter(locks.map(|(_, lock)| lock));
    locks.sort_unstable();
    let is_changed = |key: &&str| locks.binary_search(&Name { kind, key }.lock()).is_ok();
    let mut changed: Vec<_> = keys(transaction).map(|(_, key)| key).filter(is_changed).collect();
    changed.sort_unstable();
    changed.dedup();
    changed
}

/// Like [`changed_keys`], but also finds keys in the transaction's tags.
pub(super) fn named_keys<'a>(kind: &str, transaction: &'a Transaction) -> Vec<&'a str> {
    let mut named = changed_keys(kind, transaction);
    if may_change(kind, transaction.label(CHANGES)) {
        let tagged = tagged_keys(kind, transaction);
        named.extend(
            tagged.filter(|key| transaction.matches(&Query::new().lock(lock_of(kind, key)))),
        );
        named.sort_unstable();
        named.dedup();
    }
    named
}

/// The locks that a transaction's key labels and tags stand for, if its entities have one of these kinds or its event.
pub(super) fn named_locks(kinds: &[String], transaction: &Transaction) -> BTreeSet<LockId> {
    let other_kind = transaction.event().filter(|event| !kinds.iter().any(|kind| kind == event));
    let mut named = BTreeSet::from_iter(transaction.tags().filter_map(|tag| tag.parse().ok()));
    for kind in kinds.iter().map(String::as_str).chain(other_kind) {
        named.extend(keys(transaction).map(|(_, key)| LockId::keyed(kind, key.as_bytes())));
    }
    named
}

/// The locks besides the `named` ones through which a transaction may change entities of these kinds.
pub(super) fn unnamed_locks(
    kinds: &[String],
    transaction: &Transaction,
    named: &BTreeSet<LockId>,
) -> Vec<LockId> {
    let has_changes = !matches!(transaction.event(), Some(CLAIM | REPAIR | SNAPSHOT | LAYOUT))
        && kinds.iter().any(|kind| may_change(kind, transaction.label(CHANGES)));
    let locks = transaction.locks();
    // All rows of an import share its lock, so a search for that would read them all. The last lock is the row's.
    let import = transaction.import_id().map(|id| LockId::keyed(IMPORT_LABEL, id.as_bytes()));
    let own = &locks[..locks.len() - usize::from(import.is_some())];
    let unnamed = own.iter().filter(|(how, lock)| {
        has_changes && how.changes() && !named.contains(lock) && Some(*lock) != import
    });
    let unnamed = Vec::from_iter(unnamed.map(|(_, lock)| *lock));
    // A named decision has such a lock. But an entity without a label gets only the records with the index of its lock.
    let is_named =
        |header: u32| locks.get(header as usize).is_some_and(|(_, lock)| named.contains(lock));
    let has_only_named_records = || {
        transaction.has_data()
            && Batch::read(&transaction.data_at_hand()).is_ok_and(|records| {
                records.iter().all(|it| {
                    is_named(it.header) && keys(transaction).any(|(header, _)| header == it.header)
                })
            })
    };
    if unnamed.is_empty() || has_only_named_records() { Vec::new() } else { unnamed }
}

/// Whether a transaction has the event of this kind's changes, but no label with a key.
pub(super) fn lacks_keys(kind: &str, transaction: &Transaction) -> bool {
    transaction.event() == Some(kind)
        && may_change(kind, transaction.label(CHANGES))
        && keys(transaction).next().is_none()
}

/// Returns the changes of one entity type in a transaction, in order, each with its entity's key.
///
/// # Errors
/// When the data can't be fetched or is a damaged batch, or the event is `kind` and no label names a key.
pub async fn keyed_changes(
    kind: &str,
    transaction: &Transaction,
) -> Result<Vec<(String, Bytes)>, EntityError> {
    if lacks_keys(kind, transaction) {
        return Err(unreadable(transaction, NO_KEY));
    }
    let changed = changed_keys(kind, transaction);
    if changed.is_empty() {
        return Ok(Vec::new());
    }
    let loaded = transaction.load().await.map_err(|error| FeedError::Failed(error.to_string()))?;
    if loaded.event() == Some(kind)
        && let Ok(records) = Batch::read(&loaded.data_at_hand())
    {
        // This gives what `Name::entry` gives for each key, without reading the batch once for each.
        let locks = loaded.raw().exact_locks().filter(|(how, _)| how.changes());
        let mut locks = Vec::from_iter(locks.map(|(_, lock)| lock));
        locks.sort_unstable_by_key(|lock| lock.id());
        let is_changed = |key: &str| {
            let own = lock_of(kind, key);
            let later = locks[locks.partition_point(|it| it.id() < own.id())..].iter();
            later.take_while(|it| it.id() == own.id()).any(|it| it.has_key_of(own))
        };
        let owners = BTreeSet::from_iter(keys(&loaded).filter(|(_, key)| is_changed(key)));
        let mut all = Vec::with_capacity(records.len());
        for BatchRecord { header, data } in records {
            let own = owners.range((header, "")..).take_while(|(its, _)| *its == header);
            all.extend(own.map(|(_, key)| ((*key).to_owned(), data.clone())));
        }
        return Ok(all);
    }
    let mut all = Vec::new();
    for key in changed {
        let entry = Name { kind, key }.entry(&loaded, Planted::NONE);
        let changes = match entry.map_err(|reason| unreadable(transaction, reason))? {
            Entry::Changes(changes) => changes,
            Entry::Repair(_, changes) => changes.into_iter().enumerate().collect(),
            Entry::Claim(_) => Vec::new(),
        };
        all.extend(changes.into_iter().map(|(index, data)| (index, key, data)));
    }
    all.sort_by_key(|(index, ..)| *index);
    Ok(all.into_iter().map(|(_, key, data)| (key.to_owned(), data)).collect())
}

/// Returns a transaction's data as JSON text. A batch becomes an array of its records, in which a change of an entity
/// is `{"key": KEY, "change": CHANGE}`. Other data is returned as it is. `label` looks up the transaction's labels.
///
/// # Errors
/// When the batch is damaged, or one of its records is not JSON.
pub fn json_of<'a>(
    data: &Bytes,
    label: impl Fn(&str) -> Option<&'a str>,
) -> Result<Bytes, CallbackError> {
    let records = match Batch::read(data) {
        Err(BatchError::NotABatch) => return Ok(data.clone()),
        records => records?,
    };
    let mut items = Vec::with_capacity(records.len());
    for (index, record) in records.iter().enumerate() {
        // The text is copied, because parsing and printing it would round large numbers.
        let text = str::from_utf8(&record.data)?;
        serde_json::from_str::<IgnoredAny>(text)
            .map_err(|error| format!("record {index} of the batch is not JSON: {error}"))?;
        items.push(match label(&key_label(record.header as usize)) {
            Some(key) => format!(r#"{{"key":{},"change":{text}}}"#, serde_json::Value::from(key)),
            None => text.to_owned(),
        });
    }
    Ok(format!("[{}]", items.join(",")).into())
}

pub(super) fn unreadable(transaction: &Transaction, reason: impl ToString) -> EntityError {
    let partition = transaction.partition();
    let id = transaction.id();
    EntityError::Unreadable { partition, id, reason: reason.to_string() }
}

/// Identifies the snapshots of one entity in one version, or else those that serve only the code that wrote them.
pub(super) struct SnapshotName(String);

impl SnapshotName {
    pub(super) fn new(Name { kind, key }: Name<'_>, version: Option<u32>) -> Self {
        Self(match version {
            Some(version) => format!("{kind}/{version}/{key}"),
            None => format!("{kind}/code/{key}"),
        })
    }

    pub(super) fn query(&self) -> Query {
        Query::new().lock(lock_of(SNAPSHOT, &self.0))
    }

    /// The transaction for the state at a mark.
    pub(super) fn request(
        &self,
        state: Bytes,
        mark: Mark,
        fields: String,
        code: Option<&str>,
    ) -> AppendRequest {
        let request =
            AppendRequest::new(state).event(SNAPSHOT).append_lock(lock_of(SNAPSHOT, &self.0));
        let request = request.label("of", &self.0).label("next", mark.count().to_string());
        code.into_iter().fold(request.label("fields", fields), |it, code| it.label("code", code))
    }

    /// The hash of the only code that a snapshot serves. `None` if it has a version instead.
    pub(super) fn code(snapshot: &Transaction) -> Option<&str> {
        snapshot.label("code")
    }

    /// The hash of the fields that a snapshot was written for. `None` if version 0.1.4 or earlier wrote it.
    pub(super) fn fields(snapshot: &Transaction) -> Option<&str> {
        snapshot.label("fields")
    }

    /// Whether a snapshot belongs to this entity. `None` if version 0.1.1 wrote it, which did not record that.
    pub(super) fn owns(&self, snapshot: &Transaction) -> Option<bool> {
        snapshot.label("of").map(|of| of == self.0)
    }

    /// The last transaction that a snapshot's state includes.
    pub(super) fn last_change(snapshot: &Transaction) -> Option<TransactionId> {
        let next = snapshot.label("next")?.parse().ok().filter(|next| *next <= snapshot.id().0)?;
        Mark::before(TransactionId(next)).id()
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::PartitionId;
    use waltz_protocol::locks::LockKind;

    use super::*;
    use crate::entities::home::Home;
    use crate::entities::layout::RecordedLayout;
    use crate::entities::placement::placing;

    #[test]
    fn stored_transactions_keep_their_format() {
        let name = Name { kind: "account", key: "a" };
        let keys = ["a".to_owned(), "b".to_owned()];
        let mut batch = Batch::new();
        batch.push(1, "5");
        let mut tagged =
            changing("account", &keys[..1], Batch::new()).append_lock(lock_of("account", "b"));
        restrict_to("account", &mut tagged.draft);
        let layout = |home: Option<Home>, example: Option<(&str, &str)>| RecordedLayout {
            partitions: 4,
            home: home.map(Home::owned),
            example: example.map(|(key, home)| (key.to_owned(), home.to_owned())),
        };
        let requests = [
            changing("account", &keys, batch),
            claiming(
                keys.iter().map(|key| lock_of("account", key)),
                Duration::from_millis(50),
                false,
            ),
            name.repairing(TransactionId(3), &["7".into()], "typo"),
            SnapshotName::new(name, Some(2)).request(
                "{}".into(),
                TransactionId(3).mark(),
                "a1-b2".to_owned(),
                None,
            ),
            layout(None, Some(("a", "bank"))).request("account", false),
            tagged,
            layout(None, None).request("account", true),
            SnapshotName::new(name, None).request(
                "{}".into(),
                TransactionId(3).mark(),
                "a1-b2".to_owned(),
                Some("c3"),
            ),
            layout(Some(Home::Key), Some(("a", "a"))).request("account", false),
            layout(Some(Home::Before("/")), Some(("a/1", "a"))).request("account", false),
            layout(Some(Home::Constant("bank")), Some(("a", "bank"))).request("account", true),
            placing(name, PartitionId(3)),
            claiming([name.exact_lock()], Duration::from_millis(50), true),
        ];
        let lines = requests.map(|request| {
            let one =
                Transaction::new(PartitionId(0), TransactionId(9), request).expect("it is small");
            let locks: Vec<_> =
                one.locks().iter().map(|(how, lock)| format!("{how:?} {:016x}", lock.0)).collect();
            let event = one.event().unwrap_or_default();
            let labels = Vec::from_iter(one.labels());
            format!("{event} {locks:?} {labels:?} {:?}\n", one.data_at_hand())
        });
        assert_eq!(lines.concat(), include_str!("golden.txt"));
    }

    fn committed(request: AppendRequest) -> Transaction {
        Transaction::new(PartitionId(0), TransactionId(9), request).expect("it is small")
    }

    #[test]
    fn a_claim_of_0_1_5_has_the_lease_that_it_was_respected_for() {
        let name = Name { kind: "account", key: "a" };
        let claim =
            committed(AppendRequest::new(Batch::new()).event(CLAIM).append_lock(name.exact_lock()));
        assert_eq!(name.entry(&claim, Planted::NONE), Ok(Entry::Claim(UNSTATED_LEASE)));
    }

    #[test]
    fn only_later_transactions_have_to_declare_their_changes() {
        let name = Name { kind: "account", key: "a" };
        let locked = || AppendRequest::new("5").append_lock(name.exact_lock());
        let tagged = || {
            AppendRequest::new("5")
                .tag(LockKind::Append, &"account=a".parse().expect("it is a tag"))
        };
        let cases = [
            (locked(), Some(Mention::Lock)),
            (locked().label("key.0", "b"), Some(Mention::Lock)),
            (locked().label("key.0", "a"), None),
            (locked().event("account"), None),
            (locked().label(CHANGES, "account"), None),
            (locked().label(CHANGES, "none"), None),
            (tagged(), Some(Mention::Tag)),
            (tagged().label("key.0", "a"), None),
            (tagged().event("account"), None),
            (tagged().event("account").label("key.0", "b"), Some(Mention::Tag)),
        ];
        for (request, expected) in cases {
            let transaction = committed(request);
            let mention = |after: Option<u64>| {
                Rule { declared_after: after.map(TransactionId) }.mention(name, &transaction)
            };
            assert_eq!(
                [mention(Some(8)), mention(Some(10)), mention(None)],
                [expected, None, None],
                "{transaction:?}"
            );
        }
    }
}
