//! A worker's definitions: which transactions are its jobs, and what orders them.
//!
//! All processes must agree on the jobs, so a definition begins at a record in the log and applies only to later
//! transactions. The first such record also upgrades the worker from format 1, which 0.1.2 wrote. The transactions before
//! that record keep the rules of format 1, so that a replay gives their jobs the same keys and ids.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::record::RecordView;

use super::format::{DELIVERY, MESSAGE, PART_LABEL, TIMER, erased_person};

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
    /// It has a higher version, or only adds events.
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
}

impl Definitions {
    pub fn new(definition: Definition) -> Self {
        Self { original: definition.clone(), changes: vec![(Mark::NONE, definition)] }
    }

    /// The definitions of a partition that is added to a worker. Earlier ones are kept to recognize outdated processes.
    pub fn for_new_partition(&self) -> Self {
        let changes = self.changes.iter().map(|(_, one)| (Mark::NONE, one.clone())).collect();
        Self { original: self.original.clone(), changes }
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
            && current.selection.events.iter().all(|event| own.selection.has_event(event));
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
    /// empty key. All processes must agree on it, so a job in format 1, which 0.1.2 wrote, has no nested key and no person.
    pub fn key_of<'a>(&self, job: &RecordView<'a>) -> Option<Cow<'a, str>> {
        let labels = job.labels();
        if matches!(labels.event(), Some(TIMER | MESSAGE | DELIVERY)) {
            return labels.get("key").map(Cow::from);
        }
        let name = self.at(job.id()).0.key.as_deref()?;
        let tagged =
            || labels.tags().find_map(|tag| tag.strip_prefix(name)?.strip_prefix(['=', ':']));
        let field = || {
            // Some editors and Windows tools begin JSON with a byte order mark.
            let data = job.data();
            let data = data.strip_prefix("\u{feff}".as_bytes()).unwrap_or(data);
            let json = serde_json::from_slice::<Value>(data).ok()?;
            let nested = || {
                let root = Some(&json).filter(|_| self.is_upgraded_at(job.id()))?;
                name.split('.').try_fold(root, |object, field| object.get(field))
            };
            match json.get(name).or_else(nested)? {
                Value::String(text) => Some(text.clone().into()),
                other => Some(other.to_string().into()),
            }
        };
        let person = || erased_person(job).filter(|_| self.is_upgraded_at(job.id()));
        let named = labels.get(name).filter(|_| name != PART_LABEL).or_else(tagged).map(Cow::from);
        Some(named.or_else(person).or_else(field).unwrap_or_default())
    }
}
