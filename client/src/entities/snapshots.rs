//! Decides which snapshots are written and used, so that a snapshot changes no answer.
//!
//! A snapshot is a cache, and ignoring one only costs time. Three rules follow from that:
//!
//! - A snapshot is restored and compared with the live state before it is appended.
//! - It records a hash of the state's fields, and is used only by a program that computes the same hash.
//! - A snapshot without that hash comes from version 0.1.4 or earlier, which checked nothing. It is the last resort for
//!   an entity whose history has been trimmed.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use serde_json::Value;
use tokio::sync::OnceCell;
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;

use super::EntityError;
use super::cursor::Cursor;
use super::engine::Engine;
use super::format::{self, SnapshotName};
use super::model::{Difference, Model};
use crate::connection::telemetry::Count;
use crate::reading::history::HistoryOptions;
use crate::values::error::FeedError;
use crate::values::transaction::Transaction;

/// How many of an entity's newest snapshots a load considers. During a deployment, two releases write them in turns.
const CANDIDATES: usize = 4;
/// How many different warnings one handle logs. The application's errors may have a new text each time.
const WARNINGS: usize = 16;

/// The snapshot settings of one entity type.
pub(super) struct Snapshots {
    version: u32,
    /// See [`Self::type_hash`].
    type_hash: OnceCell<String>,
    /// The subjects of the warnings that were logged.
    warned: Mutex<BTreeSet<String>>,
}

/// A state that was restored from a snapshot.
pub(super) struct Restored<M: Model> {
    pub(super) state: M::State,
    /// The last transaction that the state includes.
    pub(super) mark: Mark,
    pub(super) snapshot_bytes: usize,
}

/// The result of [`Snapshots::search`].
pub(super) struct Search<M: Model> {
    pub(super) restored: Option<Restored<M>>,
    /// The newest snapshot of version 0.1.4 or earlier, if it is newer than the restored one.
    pub(super) unchecked: Option<Transaction>,
    /// Whether the entity has a newer snapshot than the restored one, which this program does not use.
    pub(super) has_ignored_one: bool,
}

impl Snapshots {
    pub(super) fn new(version: u32) -> Self {
        Self { version, type_hash: OnceCell::new(), warned: Mutex::default() }
    }

    /// Restores the newest snapshot that was checked for this program's fields.
    pub(super) async fn search<M: Model>(
        &self,
        engine: &Engine<M>,
        partition: PartitionId,
        key: &str,
        cursor: &Cursor,
    ) -> Result<Search<M>, EntityError> {
        let name = SnapshotName::new(engine.name(key), self.version);
        let mut search = Search { restored: None, unchecked: None, has_ignored_one: false };
        let mut options = cursor.history_options().newest_first().limit(1);
        for _ in 0..CANDIDATES {
            let found = engine.client.history_with(partition, &name.query(), options.clone()).await;
            let snapshot = match found {
                Ok(mut history) => history.transactions.pop(),
                Err(FeedError::Trimmed { .. }) => None,
                Err(error) => return Err(error.into()),
            };
            let Some(snapshot) = snapshot else { break };
            options = options.upto(Mark::before(snapshot.id()));
            let Some(last) = SnapshotName::last_change(&snapshot) else { continue };
            if name.owns(&snapshot) == Some(false) || !cursor.accepts_snapshot(last.mark()) {
                continue;
            }
            match SnapshotName::fields(&snapshot) {
                Some(fields) => {
                    search.restored = self.restore_checked(engine, &snapshot, last, fields).await?
                }
                None => _ = search.unchecked.get_or_insert(snapshot),
            }
            if search.restored.is_some() {
                break;
            }
            search.has_ignored_one = true;
        }
        Ok(search)
    }

    async fn restore_checked<M: Model>(
        &self,
        engine: &Engine<M>,
        snapshot: &Transaction,
        last: TransactionId,
        written_for: &str,
    ) -> Result<Option<Restored<M>>, EntityError> {
        if !written_for.starts_with(self.type_hash(&engine.model).await?) {
            return Ok(None);
        }
        let Some(restored) = self.restore(engine, snapshot, last).await? else { return Ok(None) };
        let fields = self.fields_label(&engine.model, &restored.state).await?;
        Ok((fields == written_for).then_some(restored))
    }

    /// Restores a snapshot of version 0.1.4 or earlier, for an entity whose history can no longer be read.
    pub(super) async fn restore_unchecked<M: Model>(
        &self,
        engine: &Engine<M>,
        key: &str,
        snapshot: &Transaction,
        options: HistoryOptions,
    ) -> Result<Option<Restored<M>>, EntityError> {
        let Some(last) = SnapshotName::last_change(snapshot) else { return Ok(None) };
        let is_own = match SnapshotName::new(engine.name(key), self.version).owns(snapshot) {
            Some(is_own) => is_own,
            None => was_changed_by(engine, snapshot.partition(), key, last, options).await?,
        };
        if !is_own {
            return Ok(None);
        }
        self.warn_once(engine, "trimmed", || {
            format!(
                "the history of {key:?} is trimmed, so it is loaded from a snapshot of version 0.1.4 or earlier, which \
                 nothing has compared with that history"
            )
        });
        self.restore(engine, snapshot, last).await
    }

    async fn restore<M: Model>(
        &self,
        engine: &Engine<M>,
        snapshot: &Transaction,
        last: TransactionId,
    ) -> Result<Option<Restored<M>>, EntityError> {
        match engine.model.restore(snapshot.data_at_hand()).await {
            Ok(state) => Ok(Some(Restored {
                state,
                mark: last.mark(),
                snapshot_bytes: snapshot.fed_bytes(),
            })),
            Err(EntityError::Application(reason)) => {
                self.warn_once(engine, "unreadable", || {
                    format!("a snapshot can't be read, so the history is used instead: {reason}")
                });
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Appends a snapshot of the state at `mark`, if it restores to the same state. Nobody waits for the append.
    /// Returns the snapshot's size even if it is refused, because the size determines when the next one is tried.
    pub(super) async fn write<M: Model>(
        &self,
        engine: &Engine<M>,
        partition: PartitionId,
        key: &str,
        state: &M::State,
        mark: Mark,
    ) -> usize {
        let mut bytes = 0;
        let attempt = async {
            let data = engine.model.save(state).await?;
            bytes = data.len();
            let restored = engine.model.restore(data.clone()).await?;
            // This comes first, as in a load, because a comparison may fill caches inside the state.
            let fields = self.fields_label(&engine.model, &restored).await?;
            if let Some(difference) = engine.model.compare(state, &restored).await? {
                return Ok(Some(difference));
            }
            let request =
                SnapshotName::new(engine.name(key), self.version).request(data, mark, fields);
            engine.client.append(partition, request.accepting_inexact()).detach();
            Ok::<Option<Difference>, EntityError>(None)
        };
        let (subject, problem) = match attempt.await {
            Ok(None) | Err(EntityError::Closed) => return bytes,
            Ok(Some(difference)) => {
                (difference.path.clone(), format!("it would restore another state: {difference}"))
            }
            Err(error) => (error.to_string(), error.to_string()),
        };
        engine.owner.shared.telemetry.add(Count::RefusedSnapshots, 1);
        self.warn_once(engine, &subject, || {
            format!(
                "no snapshot of {key:?} was written, because {problem}. Loading reads the history instead, which is \
                 correct but slower; fix the code that writes and restores snapshots"
            )
        });
        bytes
    }

    /// Identifies the fields of the type, and those of the values inside this state.
    async fn fields_label<M: Model>(
        &self,
        model: &M,
        state: &M::State,
    ) -> Result<String, EntityError> {
        let type_hash = self.type_hash(model).await?;
        Ok(format!("{type_hash}-{}", hash_of(model.fields(state).await?)))
    }

    /// A hash of the initial state's fields and of its snapshot. The snapshot also shows changed initial values, and
    /// the keys of a dictionary that is used as a record.
    async fn type_hash<M: Model>(&self, model: &M) -> Result<&str, EntityError> {
        let compute = || async {
            let initial = model.initial().await?;
            let mut parts = model.fields(&initial).await?;
            match model.save(&initial).await {
                Ok(snapshot) => parts.push(canonical(&snapshot)),
                // An entity without changes never gets a snapshot, so the application need not support that.
                Err(EntityError::Application(_)) => {}
                Err(error) => return Err(error),
            }
            Ok(hash_of(parts))
        };
        self.type_hash.get_or_try_init(compute).await.map(String::as_str)
    }

    fn warn_once<M: Model>(
        &self,
        engine: &Engine<M>,
        subject: &str,
        text: impl FnOnce() -> String,
    ) {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = warned.len() < WARNINGS && warned.insert(subject.to_owned());
        drop(warned);
        if is_new {
            let warning = format!("entities {:?}: {}", engine.model.kind(), text());
            tracing::warn!("{warning}");
            engine.owner.shared.telemetry.say(|| warning);
        }
    }
}

/// Whether a transaction names this entity. That identifies a snapshot of version 0.1.1, which has no key, because its
/// last change is always a decision on its entity. If the transaction is trimmed, the snapshot's lock has to do.
async fn was_changed_by<M: Model>(
    engine: &Engine<M>,
    partition: PartitionId,
    key: &str,
    id: TransactionId,
    options: HistoryOptions,
) -> Result<bool, FeedError> {
    let query = Query::new().lock(engine.name(key).lock());
    let only = options.after(Mark::before(id)).upto(id.mark());
    match engine.client.history_with(partition, &query, only).await {
        Ok(found) => {
            Ok(found.transactions.iter().flat_map(format::keys).any(|(_, its)| its == key))
        }
        Err(FeedError::Trimmed { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Hashes a set of texts.
fn hash_of(parts: Vec<String>) -> String {
    let parts = BTreeSet::from_iter(parts);
    let bytes = parts.iter().flat_map(|part| part.bytes().chain([0]));
    format!("{:016x}", stable_hash(bytes))
}

/// Rewrites JSON with sorted objects and arrays, because the order of a hash set differs between processes.
fn canonical(snapshot: &Bytes) -> String {
    fn sorted(value: &Value) -> String {
        let mut items: Vec<_> = match value {
            Value::Array(items) => items.iter().map(sorted).collect(),
            Value::Object(fields) => {
                fields.iter().map(|(name, value)| format!("{name:?}:{}", sorted(value))).collect()
            }
            scalar => return scalar.to_string(),
        };
        items.sort_unstable();
        format!("[{}]", items.join(","))
    }
    serde_json::from_slice(snapshot).map(|value| sorted(&value)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_of_an_initial_snapshot_ignores_only_the_order() {
        let hash = |json: &'static str| hash_of(vec![canonical(&json.into())]);
        let original = hash(r#"{"free":["a","b"],"totals":{"in":0}}"#);
        // Stored snapshots carry such hashes, so a change of this value makes them all unusable.
        assert_eq!(original, "07bb2cd6de9160bb");
        assert_eq!(original, hash(r#"{"totals":{"in":0},"free":["b","a"]}"#));
        assert_ne!(original, hash(r#"{"free":["a","b"],"totals":{"in":0,"out":0}}"#));
        assert_ne!(original, hash(r#"{"free":["a","b"],"totals":{"in":1}}"#));
    }
}
