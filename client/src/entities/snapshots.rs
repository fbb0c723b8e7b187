//! Decides which snapshots are written and used, so that a snapshot changes no answer.
//!
//! A snapshot is a cache, and ignoring one only costs time. Four rules follow from that:
//!
//! - A snapshot is restored and compared with the live state before it is appended.
//! - It records a hash of the state's fields, and is used only by a program that computes the same hash.
//! - It serves only its [`Scope`]: the code that wrote it, or the version that the application has promised.
//! - A snapshot of other code is the last resort for an entity whose history has been trimmed. So is one without a hash
//!   of its fields, which comes from version 0.1.4 or earlier.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::OnceCell;
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;

use super::cursor::Cursor;
use super::error::EntityError;
use super::format::{self, SnapshotName};
use super::kind::Kind;
use super::model::{Difference, Model, State};
use crate::connection::channel::call::Call;
use crate::connection::shared::Shared;
use crate::connection::telemetry::Count;
use crate::reading::history::HistoryOptions;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::error::{AppendError, FeedError};
use crate::values::transaction::Transaction;

/// How many of an entity's newest snapshots a load considers. During a deployment, two releases write them in turns.
const CANDIDATES: usize = 4;
/// How many different warnings one handle logs. The application's errors may have a new text each time.
const WARNINGS: usize = 16;
/// The highest version whose snapshots are a last resort for a program that has stopped using versions.
const LAST_VERSION: u32 = 100;

/// The programs that a snapshot serves.
pub(super) enum Scope {
    /// All programs with this version number. The application promises that their `apply` is the same.
    Version(u32),
    /// The programs whose code has this hash.
    Code(String),
}

impl Scope {
    pub(super) fn of_code(code: &[u8]) -> Self {
        Self::Code(hex::encode(&Sha256::digest(code)[..16]))
    }

    fn version(&self) -> Option<u32> {
        if let Self::Version(version) = self { Some(*version) } else { None }
    }

    fn code(&self) -> Option<&str> {
        if let Self::Code(code) = self { Some(code) } else { None }
    }
}

/// Which spelling of the texts of [`Model::fields`] a hash covers.
#[derive(Clone, Copy)]
enum Spelling {
    Current,
    Former,
}

impl Spelling {
    async fn fields(self, model: &dyn Model, state: &State) -> Result<Vec<String>, EntityError> {
        let spell = |text: &String| match (self, text.split_once("\0formerly\0")) {
            (Self::Current, Some((it, _))) | (Self::Former, Some((_, it))) => it.to_owned(),
            (_, None) => text.clone(),
        };
        Ok(model.fields(state).await?.iter().map(spell).collect())
    }
}

/// The snapshot settings of one entity type.
pub(super) struct Snapshots {
    scope: Scope,
    /// [`Self::type_hash`] in each [`Spelling`].
    type_hashes: [OnceCell<String>; 2],
    /// The subjects of the warnings that were logged.
    warned: Arc<Mutex<BTreeSet<String>>>,
}

/// A state that was restored from a snapshot.
pub(super) struct Restored {
    pub(super) state: State,
    /// The last transaction that the state includes.
    pub(super) mark: Mark,
    pub(super) snapshot_bytes: usize,
}

/// The result of [`Snapshots::search`].
pub(super) struct Search {
    pub(super) restored: Option<Restored>,
    /// Whether the entity has a newer snapshot than the restored one, which this program does not use.
    pub(super) has_ignored_one: bool,
}

/// Reads an entity's newest snapshots, one at a time.
struct Candidates<'a> {
    kind: &'a Kind,
    partition: PartitionId,
    cursor: &'a Cursor,
    names: Vec<SnapshotName>,
    options: HistoryOptions,
    left: usize,
}

impl<'a> Candidates<'a> {
    fn new(
        kind: &'a Kind,
        partition: PartitionId,
        cursor: &'a Cursor,
        names: Vec<SnapshotName>,
    ) -> Self {
        let options = cursor.history_options().newest_first().limit(1);
        Self { kind, partition, cursor, names, options, left: CANDIDATES }
    }

    /// Returns the next older snapshot that is ahead of the cursor and includes its repairs, with its last change.
    async fn next(&mut self) -> Result<Option<(Transaction, TransactionId)>, EntityError> {
        let query = self.names.iter().map(SnapshotName::query).reduce(Query::or);
        let query = query.expect("each scope has a name");
        while self.left > 0 {
            self.left -= 1;
            let options = self.options.clone();
            let snapshot =
                match self.kind.client.history_with(self.partition, &query, options).await {
                    Ok(mut history) => history.transactions.pop(),
                    Err(FeedError::Trimmed { .. }) => None,
                    Err(error) => return Err(error.into()),
                };
            let Some(snapshot) = snapshot else { break };
            self.options = self.options.clone().upto(Mark::before(snapshot.id()));
            if let Some(last) = SnapshotName::last_change(&snapshot)
                && self.names.iter().any(|name| name.owns(&snapshot) != Some(false))
                && self.cursor.accepts_snapshot(last.mark())
                && !self.cursor.mark.includes(last)
            {
                return Ok(Some((snapshot, last)));
            }
        }
        Ok(None)
    }
}

impl Snapshots {
    pub(super) fn new(scope: Scope) -> Self {
        Self { scope, type_hashes: Default::default(), warned: Arc::default() }
    }

    fn name(&self, kind: &Kind, key: &str) -> SnapshotName {
        SnapshotName::new(kind.name(key), self.scope.version())
    }

    /// Restores the newest snapshot that serves this program, and was checked for its fields.
    pub(super) async fn search(
        &self,
        kind: &Kind,
        partition: PartitionId,
        key: &str,
        cursor: &Cursor,
    ) -> Result<Search, EntityError> {
        let mut search = Search { restored: None, has_ignored_one: false };
        let mut candidates = Candidates::new(kind, partition, cursor, vec![self.name(kind, key)]);
        while let Some((snapshot, last)) = candidates.next().await? {
            if let Some(fields) = SnapshotName::fields(&snapshot)
                && SnapshotName::code(&snapshot) == self.scope.code()
            {
                search.restored = self.restore_checked(kind, &snapshot, last, fields).await?;
            }
            if search.restored.is_some() {
                break;
            }
            search.has_ignored_one = true;
        }
        Ok(search)
    }

    /// Restores a snapshot that [`Self::search`] ignores, for an entity whose history after the cursor is trimmed.
    pub(super) async fn last_resort(
        &self,
        kind: &Kind,
        partition: PartitionId,
        key: &str,
        cursor: &Cursor,
    ) -> Result<Option<Restored>, EntityError> {
        let mut names = vec![self.name(kind, key)];
        if self.scope.code().is_some() {
            names.extend((0..=LAST_VERSION).map(|it| SnapshotName::new(kind.name(key), Some(it))));
        }
        let mut candidates = Candidates::new(kind, partition, cursor, names);
        while let Some((snapshot, last)) = candidates.next().await? {
            let has_key = self.name(kind, key).owns(&snapshot).is_some();
            let options = cursor.history_options();
            let (restored, writer) = match SnapshotName::fields(&snapshot) {
                Some(fields) => (
                    self.restore_checked(kind, &snapshot, last, fields).await?,
                    (SnapshotName::code(&snapshot) != self.scope.code())
                        .then_some("other code, whose `apply` may have been different"),
                ),
                None if has_key || was_changed_by(kind, partition, key, last, options).await? => (
                    self.restore(kind, &snapshot, last).await?,
                    Some("version 0.1.4 or earlier, which nothing has compared with that history"),
                ),
                None => continue,
            };
            let Some(restored) = restored else { continue };
            if let Some(writer) = writer {
                self.reporter(kind).warn_once(writer, || {
                    format!("the history of {key:?} is trimmed, so it is loaded from a snapshot of {writer}")
                });
            }
            return Ok(Some(restored));
        }
        Ok(None)
    }

    async fn restore_checked(
        &self,
        kind: &Kind,
        snapshot: &Transaction,
        last: TransactionId,
        written_for: &str,
    ) -> Result<Option<Restored>, EntityError> {
        for spelling in [Spelling::Current, Spelling::Former] {
            if written_for.starts_with(self.type_hash(&*kind.model, spelling).await?) {
                let Some(restored) = self.restore(kind, snapshot, last).await? else { break };
                let fields = self.fields_label(&*kind.model, &restored.state, spelling).await?;
                return Ok((fields == written_for).then_some(restored));
            }
        }
        Ok(None)
    }

    async fn restore(
        &self,
        kind: &Kind,
        snapshot: &Transaction,
        last: TransactionId,
    ) -> Result<Option<Restored>, EntityError> {
        match kind.model.restore(snapshot.data_at_hand()).await {
            Ok(state) => Ok(Some(Restored {
                state,
                mark: last.mark(),
                snapshot_bytes: snapshot.fed_bytes(),
            })),
            Err(EntityError::Application(reason)) => {
                self.reporter(kind).warn_once("unreadable", || {
                    format!("a snapshot can't be read, so the history is used instead: {reason}")
                });
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Appends a snapshot of the state at `mark`, if it restores to the same state. Nobody waits for the append.
    /// Returns the snapshot's size even if it is refused, because the size determines when the next one is tried.
    pub(super) async fn write(
        &self,
        kind: &Kind,
        partition: PartitionId,
        key: &str,
        state: &State,
        mark: Mark,
    ) -> usize {
        let mut bytes = 0;
        let attempt = async {
            let data = kind.model.save(state).await?;
            bytes = data.len();
            let restored = kind.model.restore(data.clone()).await?;
            // This comes first, as in a load, because a comparison may fill caches inside the state.
            let fields = self.fields_label(&*kind.model, &restored, Spelling::Current).await?;
            if let Some(difference) = kind.model.compare(state, &restored).await? {
                return Ok(Some(difference));
            }
            let request = self.name(kind, key).request(data, mark, fields, self.scope.code());
            let append = kind.client.append(partition, request.accepting_inexact());
            let (reporter, key) = (self.reporter(kind), key.to_owned());
            let reporting = Box::pin(async move {
                append.await.err().into_iter().for_each(|it| reporter.not_stored(&key, &it));
            });
            kind.client.calls.send(Call::Spawn(reporting)).map_err(|_| EntityError::Closed)?;
            Ok::<Option<Difference>, EntityError>(None)
        };
        let (subject, problem) = match attempt.await {
            Ok(None) | Err(EntityError::Closed) => return bytes,
            Ok(Some(difference)) => {
                (difference.path.clone(), format!("it would restore another state: {difference}"))
            }
            Err(error) => (error.to_string(), error.to_string()),
        };
        let advice = "fix the code that writes and restores snapshots";
        self.reporter(kind).not_written(key, &subject, &problem, advice);
        bytes
    }

    /// Identifies the fields of the type, and those of the values inside this state.
    async fn fields_label(
        &self,
        model: &dyn Model,
        state: &State,
        spelling: Spelling,
    ) -> Result<String, EntityError> {
        let type_hash = self.type_hash(model, spelling).await?;
        Ok(format!("{type_hash}-{}", hash_of(spelling.fields(model, state).await?)))
    }

    /// A hash of the initial state's fields and of its snapshot. The snapshot also shows changed initial values, and
    /// the keys of a dictionary that is used as a record.
    async fn type_hash(&self, model: &dyn Model, spelling: Spelling) -> Result<&str, EntityError> {
        let compute = || async {
            let initial = model.initial().await?;
            let mut parts = spelling.fields(model, &initial).await?;
            match model.save(&initial).await {
                Ok(snapshot) => parts.push(canonical(&snapshot)),
                // An entity without changes never gets a snapshot, so the application need not support that.
                Err(EntityError::Application(_)) => {}
                Err(error) => return Err(error),
            }
            Ok(hash_of(parts))
        };
        self.type_hashes[spelling as usize].get_or_try_init(compute).await.map(String::as_str)
    }

    fn reporter(&self, kind: &Kind) -> Reporter {
        Reporter {
            kind: kind.text.clone(),
            shared: kind.owner.shared.clone(),
            warned: self.warned.clone(),
        }
    }
}

/// Counts and logs the problems with one handle's snapshots. It does not keep the client open.
struct Reporter {
    kind: Arc<str>,
    shared: Arc<Shared>,
    warned: Arc<Mutex<BTreeSet<String>>>,
}

impl Reporter {
    fn not_stored(&self, key: &str, error: &AppendError) {
        let advice = match error.kind() {
            // The snapshot may be in the log, or the program is ending.
            ErrorKind::InDoubt(_) | ErrorKind::Closed => return,
            ErrorKind::TooLarge => "make the state smaller, or raise the nodes' `--max-record`",
            _ => "the next one is tried when the history has grown again",
        };
        self.not_written(key, advice, &format!("its append failed: {error}"), advice);
    }

    fn not_written(&self, key: &str, subject: &str, problem: &str, advice: &str) {
        self.shared.telemetry.add(Count::RefusedSnapshots, 1);
        self.warn_once(subject, || {
            format!(
                "no snapshot of {key:?} was written, because {problem}. Loading reads the history instead, which is \
                 correct but slower; {advice}"
            )
        });
    }

    fn warn_once(&self, subject: &str, text: impl FnOnce() -> String) {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = warned.len() < WARNINGS && warned.insert(subject.to_owned());
        drop(warned);
        if is_new {
            let warning = format!("entities {:?}: {}", self.kind, text());
            tracing::warn!("{warning}");
            self.shared.telemetry.say(|| warning);
        }
    }
}

/// Whether a transaction names this entity. That identifies a snapshot of version 0.1.1, which has no key, because its
/// last change is always a decision on its entity. If the transaction is trimmed, the snapshot's lock has to do.
async fn was_changed_by(
    kind: &Kind,
    partition: PartitionId,
    key: &str,
    id: TransactionId,
    options: HistoryOptions,
) -> Result<bool, FeedError> {
    let query = Query::new().lock(kind.name(key).lock());
    let only = options.after(Mark::before(id)).upto(id.mark());
    match kind.client.history_with(partition, &query, only).await {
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
