//! The outcome of a decision, and the fields in which two outcomes differ.
//!
//! The Locks check executes a decision on two states, and reports a race if the outcomes differ although no lock
//! conflicts. A decision may also put a random id or the time into its event. Outcomes are therefore compared in small
//! fields, so that the fields that always vary can be ignored.

use std::collections::{BTreeMap, BTreeSet};

use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;

use super::record::{Group, Record, tokens};

/// What one execution of a decision has done.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The error describes why nothing is appended, and completes "it ...".
    pub(super) appended: Result<Group, String>,
    unless: Option<Query>,
    pub(super) request_names: Vec<LockId>,
}

/// A small part of an outcome, so that a random id or a time does not hide a change beside it. The first number is
/// the record's position in its group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    /// Whether the decision appends.
    Verdict,
    Event(usize),
    Header(usize),
    Label(usize, String),
    /// A token of text data, or a byte of other data.
    Data(usize, usize),
}

impl Outcome {
    /// A decision has declined if it has no `records`. `unless` is its condition, and `request_names` are the locks
    /// of its idempotency keys.
    pub fn decided(
        records: Vec<Record>,
        unless: Option<Query>,
        request_names: Vec<LockId>,
    ) -> Self {
        let appended =
            if records.is_empty() { Err("declines".to_owned()) } else { Ok(Group::new(records)) };
        Self { appended, unless, request_names }
    }

    /// A decision has failed with this error.
    pub fn failed(error: &str) -> Self {
        let appended = Err(format!("fails ({})", error.trim()));
        Self { appended, unless: None, request_names: Vec::new() }
    }

    /// Whether the log would accept this outcome's records although `other` has committed first.
    pub(super) fn commits_after(&self, other: &Group) -> bool {
        let Ok(own) = &self.appended else { return false };
        let matches =
            |query: &Query| other.records().iter().any(|it| query.matches(&it.view(), false));
        own.partition() != other.partition()
            || !(own.conflicts_with(other, None) || self.unless.as_ref().is_some_and(matches))
    }

    pub(super) fn differences(&self, other: &Self) -> BTreeSet<Field> {
        match (&self.appended, &other.appended) {
            (Ok(own), Ok(other)) => {
                let own = fields(own);
                let other = fields(other);
                let all = own.keys().chain(other.keys());
                all.filter(|field| own.get(field) != other.get(field)).cloned().collect()
            }
            (Err(_), Err(_)) => BTreeSet::new(),
            _ => BTreeSet::from([Field::Verdict]),
        }
    }

    /// Completes "it ...".
    pub(super) fn describe(&self) -> String {
        self.appended.as_ref().map_or_else(String::clone, |it| format!("appends {}", it.main()))
    }

    /// The value of a field, for messages.
    pub(super) fn value(&self, field: &Field) -> Option<String> {
        Some(self.bytes(field)?.escape_ascii().to_string())
    }

    pub(super) fn bytes(&self, field: &Field) -> Option<Vec<u8>> {
        fields(self.appended.as_ref().ok()?).remove(field)
    }

    /// The locks that protect the decision against other transactions.
    pub(super) fn checked_locks(&self) -> BTreeSet<LockId> {
        let locks = self.appended.iter().flat_map(Group::locks);
        locks.filter(|(kind, _)| kind.checks()).map(|(_, lock)| lock).collect()
    }
}

fn fields(group: &Group) -> BTreeMap<Field, Vec<u8>> {
    let mut fields = BTreeMap::new();
    for (member, record) in group.records().iter().enumerate() {
        let view = record.view();
        fields.insert(Field::Event(member), record.event().into());
        fields.insert(Field::Header(member), view.header().to_string().into());
        for (name, text) in view.labels().iter() {
            fields.insert(Field::Label(member, name.to_owned()), text.into());
        }
        let parts: Vec<Vec<u8>> = match str::from_utf8(record.data()) {
            Ok(text) => tokens(text).map(Vec::from).collect(),
            Err(_) => record.data().chunks(1).map(Vec::from).collect(),
        };
        fields.extend((0..).map(|index| Field::Data(member, index)).zip(parts));
    }
    fields
}
