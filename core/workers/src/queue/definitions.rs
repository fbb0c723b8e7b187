//! A worker's definitions: which transactions are its jobs, and what orders them.
//!
//! All processes must agree on the jobs, so a definition begins at a record in the log and applies only to later
//! transactions. The first such record also upgrades the worker from format 1, which 0.1.2 wrote. The transactions before
//! that record keep the rules of format 1, so that a replay gives their jobs the same keys and ids. For the same
//! reason, the transactions before format 3 keep their inexact keys.
//!
//! A subscription to changes is stored among the events: the kind of its entities, and `waltz-change:KIND/TYPE` for each
//! type of change, or with `*` for all. The type is the change's stored name without its version. Releases up to 0.1.5
//! take those for further events, so their handlers are refused under the name of a subscription.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::record::RecordView;

use super::format::{DELIVERY, ERASURE, MESSAGE, PART_LABEL, TIMER, erased_person};
use super::json_key::{self, UnreadableKey};

const CHANGE_PREFIX: &str = "waltz-change:";
const ALL_CHANGES: &str = "*";
/// The label with the key of the first entity that a transaction changes. `key.1` and so on have the others.
const FIRST_ENTITY: &str = "key.0";

/// The event that stands for a subscription to a type of change, or with `None` to all. It ignores a version in the name.
pub fn change_event(kind: &str, name: Option<&str>) -> String {
    format!("{CHANGE_PREFIX}{kind}/{}", name.map_or(ALL_CHANGES, without_version))
}

pub(crate) fn is_change_event(event: &str) -> bool {
    event.starts_with(CHANGE_PREFIX)
}

/// Returns `Placed` for `Placed.v2`.
pub fn without_version(name: &str) -> &str {
    let versioned = name.rsplit_once(".v").filter(|(_, version)| version.parse::<u64>().is_ok());
    versioned.map_or(name, |(name, _)| name)
}

/// Returns the type of change that an event stands for, if it belongs to a subscription to this kind.
pub fn change_of_event<'a>(kind: &str, event: &'a str) -> Option<&'a str> {
    event.strip_prefix(CHANGE_PREFIX)?.strip_prefix(kind)?.strip_prefix('/')
}

/// What format 1 stores of a definition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Selection {
    /// Sorted, without duplicates.
    pub events: Vec<String>,
    pub key: Option<String>,
}

impl Selection {
    pub fn has_event(&self, event: &str) -> bool {
        self.events.iter().any(|own| own == event)
    }

    /// Whether the changes of this kind of entities are jobs, and not their whole transactions.
    pub fn has_subscription(&self, kind: &str) -> bool {
        self.events.iter().any(|event| change_of_event(kind, event).is_some())
    }

    pub fn has_change(&self, kind: &str, name: &str) -> bool {
        let mut subscribed = self.events.iter().filter_map(|event| change_of_event(kind, event));
        subscribed.any(|own| own == ALL_CHANGES || own == without_version(name))
    }

    /// Whether it subscribes to a kind whose whole transactions are jobs in `earlier`.
    pub fn splits_jobs_of(&self, earlier: &Self) -> bool {
        let mut kinds = earlier.events.iter();
        kinds.any(|kind| self.has_subscription(kind) && !earlier.has_subscription(kind))
    }

    /// Whether all jobs of `earlier` are its jobs too.
    fn includes(&self, earlier: &Self) -> bool {
        let has_change = |event: &str| {
            let mut kinds = self.events.iter();
            kinds.any(|kind| {
                change_of_event(kind, event).is_some_and(|it| self.has_change(kind, it))
            })
        };
        earlier.events.iter().all(|event| self.has_event(event) || has_change(event))
            && !self.splits_jobs_of(earlier)
    }

    /// Whether the job of an erasure can run before an earlier job that exports the person's data.
    pub fn lets_erasures_overtake(&self) -> bool {
        self.key.is_none() && self.events.len() > 1 && self.has_event(ERASURE)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Definition {
    pub selection: Selection,
    pub version: u32,
}

/// How a process's definition relates to those in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    Current,
    /// It has a higher version, or only adds events or types of change.
    Newer,
    Outdated,
    Conflicting,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Definitions {
    /// Applies, in format 1, up to the first change.
    pub original: Definition,
    /// Each change applies to the transactions after its mark. The first change of a worker that was created in format 2
    /// is at [`Mark::NONE`].
    pub changes: Vec<(Mark, Definition)>,
    /// The events after this mark have exact keys. `None` before format 3.
    pub exact_keys_after: Option<Mark>,
}

impl Definitions {
    pub fn new(definition: Definition) -> Self {
        Self {
            original: definition.clone(),
            changes: vec![(Mark::NONE, definition)],
            exact_keys_after: None,
        }
    }

    /// Gives all events exact keys. Only a partition in which the worker has no state yet can do that.
    #[must_use]
    pub fn with_exact_keys(self) -> Self {
        Self { exact_keys_after: Some(Mark::NONE), ..self }
    }

    /// Whether the worker should begin format 3 for a process with this definition, once the cluster allows that.
    pub fn needs_exact_keys(&self, own: &Definition) -> bool {
        let has_key = [own, self.current()].iter().any(|it| it.selection.key.is_some());
        has_key && self.is_upgraded() && self.exact_keys_after.is_none()
    }

    /// The definitions of a partition that is added to a worker. Earlier ones are kept to recognize outdated processes.
    pub fn for_new_partition(&self) -> Self {
        let changes = self.changes.iter().map(|(_, one)| (Mark::NONE, one.clone())).collect();
        let exact_keys_after = self.exact_keys_after.map(|_| Mark::NONE);
        Self { original: self.original.clone(), changes, exact_keys_after }
    }

    /// The definitions with which the worker was created, in its current format.
    pub fn without_changes(&self) -> Self {
        let mut first = self.for_new_partition();
        let unchanged = first.changes.iter().take_while(|(_, one)| *one == self.original).count();
        first.changes.truncate(unchanged);
        first
    }

    pub fn is_upgraded(&self) -> bool {
        !self.changes.is_empty()
    }

    pub fn is_upgraded_at(&self, id: TransactionId) -> bool {
        self.changes.first().is_some_and(|(mark, _)| !mark.includes(id))
    }

    pub fn current(&self) -> &Definition {
        self.changes.last().map_or(&self.original, |(_, definition)| definition)
    }

    fn all(&self) -> impl DoubleEndedIterator<Item = &Definition> {
        [&self.original].into_iter().chain(self.changes.iter().map(|(_, definition)| definition))
    }

    /// The events of all definitions, including earlier ones.
    pub fn all_events(&self) -> BTreeSet<&str> {
        self.all().flat_map(|it| &it.selection.events).map(String::as_str).collect()
    }

    /// Whether the last change is known to have reached all partitions. A process confirms that by repeating it.
    pub fn is_confirmed(&self) -> bool {
        self.all().nth_back(1).is_none_or(|previous| previous == self.current())
    }

    /// The selection that applies to a transaction, and the mark at which it ends, if it has been replaced.
    pub fn at(&self, id: TransactionId) -> (&Selection, Option<Mark>) {
        let next = self.changes.partition_point(|(mark, _)| !mark.includes(id));
        let definition = next.checked_sub(1).map_or(&self.original, |last| &self.changes[last].1);
        (&definition.selection, self.changes.get(next).map(|(mark, _)| *mark))
    }

    pub fn relation_of(&self, own: &Definition) -> Relation {
        let current = self.current();
        let adds_events = own.version == current.version
            && own.selection.key == current.selection.key
            && own.selection.includes(&current.selection);
        let is_earlier = *own == self.original || self.changes.iter().any(|(_, one)| one == own);
        if own == current {
            Relation::Current
        } else if own.version > current.version || adds_events {
            Relation::Newer
        } else if own.version < current.version || is_earlier {
            Relation::Outdated
        } else {
            Relation::Conflicting
        }
    }

    /// The marks after which ordered events get other keys than before.
    pub fn key_changes(&self) -> impl Iterator<Item = Mark> {
        self.changes.iter().enumerate().filter_map(|(index, (mark, new))| {
            let old = index.checked_sub(1).map_or(&self.original, |last| &self.changes[last].1);
            let key = old.selection.key.as_ref()?;
            // Format 1 reads `customer.id` as the name of one field, so the upgrade itself changes such a key.
            let becomes_nested = index == 0 && key.contains('.');
            (becomes_nested || new.selection.key.as_ref() != Some(key)).then_some(*mark)
        })
    }

    /// Returns a job's key: a label, a tag, the person of an erasure, or a JSON field. Jobs that lack it share the
    /// empty key. Returns `None` for an event of a worker without a key, and if the key can't be read.
    pub fn key_of<'a>(&self, job: &RecordView<'a>) -> Option<Cow<'a, str>> {
        self.read_key(job).ok().flatten()
    }

    /// If the worker orders jobs by entity, returns all entities that a job's transaction changes, each with the `N` of its
    /// label `key.N`.
    pub(super) fn entities_of<'a>(
        &self,
        job: &RecordView<'a>,
    ) -> impl Iterator<Item = (u32, &'a str)> {
        let is_by_entity = self.at(job.id()).0.key.as_deref() == Some(FIRST_ENTITY);
        let labels = is_by_entity.then(|| job.labels().iter()).into_iter().flatten();
        labels.filter_map(|(name, key)| Some((name.strip_prefix("key.")?.parse().ok()?, key)))
    }

    pub(super) fn read_key<'a>(
        &self,
        job: &RecordView<'a>,
    ) -> Result<Option<Cow<'a, str>>, UnreadableKey> {
        match self.exact_keys_after.is_some_and(|mark| !mark.includes(job.id())) {
            true => self.key_with(job, json_key::read),
            false => Ok(self.inexact_key_of(job)),
        }
    }

    /// The key before format 3, as releases up to 0.1.5 read it. It is empty if any field is not strict JSON, and long
    /// numbers are rounded. A job in format 1, which 0.1.2 wrote, has no nested key.
    pub(super) fn inexact_key_of<'a>(&self, job: &RecordView<'a>) -> Option<Cow<'a, str>> {
        let field = |data: &[u8], name: &str| {
            let json = serde_json::from_slice::<Value>(data).ok()?;
            let nested = || {
                let root = self.is_upgraded_at(job.id()).then_some(&json)?;
                name.split('.').try_fold(root, |object, field| object.get(field))
            };
            match json.get(name).or_else(nested)? {
                Value::String(text) => Some(text.clone()),
                other => Some(other.to_string()),
            }
        };
        self.key_with(job, |data, name| Ok(field(data, name))).ok().flatten()
    }

    /// Finds the key, with a function that reads a JSON field. In format 1, an erasure does not have its person as its key.
    fn key_with<'a>(
        &self,
        job: &RecordView<'a>,
        field: impl FnOnce(&[u8], &str) -> Result<Option<String>, UnreadableKey>,
    ) -> Result<Option<Cow<'a, str>>, UnreadableKey> {
        let labels = job.labels();
        if matches!(labels.event(), Some(TIMER | MESSAGE | DELIVERY)) {
            return Ok(labels.get("key").map(Cow::from));
        }
        let Some(name) = self.at(job.id()).0.key.as_deref() else { return Ok(None) };
        let tagged =
            || labels.tags().find_map(|tag| tag.strip_prefix(name)?.strip_prefix(['=', ':']));
        let person = || erased_person(job).filter(|_| self.is_upgraded_at(job.id()));
        let named = labels.get(name).filter(|_| name != PART_LABEL).or_else(tagged).map(Cow::from);
        if let Some(key) = named.or_else(person) {
            return Ok(Some(key));
        }
        // Some editors and Windows tools begin JSON with a byte order mark.
        let data = job.data();
        let data = data.strip_prefix("\u{feff}".as_bytes()).unwrap_or(data);
        Ok(Some(field(data, name)?.unwrap_or_default().into()))
    }
}
