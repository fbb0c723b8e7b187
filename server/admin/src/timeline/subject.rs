//! Parses the subject of a timeline, and recognizes the transactions that name it.

use std::fmt;
use std::str::FromStr;

use serde_json::Value;
use waltz_client::untyped_entities::Owner;
use waltz_client::{EventKind, PartitionLocalLock, Query, Transaction};
use waltz_core::text::escape::Quoted;

use crate::contents::{ShownContents, ShownRecord};
use crate::workers::JobId;

/// The thing that a timeline is about.
#[derive(Debug, Clone)]
pub enum Subject {
    /// `NAME=KEY` or `NAME:NUMBER`
    Key(NamedKey),
    /// `PARTITION/ID`
    Transaction(JobId),
}

/// A key of the application, such as `order=17`.
#[derive(Debug, Clone)]
pub struct NamedKey {
    name: String,
    key: String,
    /// `order=17` and `order:17` are different locks, and an operator need not know which one the application uses.
    locks: Vec<PartitionLocalLock>,
}

impl FromStr for Subject {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=').or_else(|| text.rsplit_once(':')) {
            Some((name, key)) if !name.is_empty() && !key.is_empty() => {
                let mut locks = vec![PartitionLocalLock::keyed(name, key)];
                locks.extend(key.parse().ok().map(|number| PartitionLocalLock::new(name, number)));
                Ok(Self::Key(NamedKey { name: name.to_owned(), key: key.to_owned(), locks }))
            }
            _ => text.parse().map(Self::Transaction).map_err(
                |_| "write NAME=KEY, such as order=17, or a transaction or job as PARTITION/ID",
            ),
        }
    }
}

impl NamedKey {
    /// Matches the transactions that have changed the key's lock.
    pub(super) fn query(&self) -> Query {
        self.locks.iter().fold(Query::from_iter([]), |all, lock| all.or(Query::new().lock(*lock)))
    }

    /// Whether a transaction has the key as a label or JSON field, or as the key of a timer or message.
    pub(super) fn is_named_by(&self, transaction: &Transaction) -> bool {
        let is_own = |key: &str| {
            let rest = key
                .strip_prefix(&self.name)
                .and_then(|rest| rest.strip_prefix(['-', '_', '=', ':', '/']));
            key == self.key || rest == Some(&self.key)
        };
        match transaction.event_kind() {
            EventKind::Bookkeeping => false,
            EventKind::Envelope if transaction.label("key").is_some_and(is_own) => true,
            _ => value_of(transaction, &self.name).is_some_and(|value| value == self.key),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    fn is(&self, entity: &Owner) -> bool {
        entity.kind.as_ref() == Some(&self.name) && entity.key == self.key
    }

    /// Whether a transaction names only other keys of the same kind.
    pub(super) fn excludes(&self, transaction: &Transaction, contents: &ShownContents) -> bool {
        let has_kind = contents.entities.iter().any(|it| it.kind.as_ref() == Some(&self.name));
        match has_kind {
            true => !contents.entities.iter().any(|entity| self.is(entity)),
            false => value_of(transaction, &self.name).is_some_and(|value| value != self.key),
        }
    }

    /// Whether a decision names this key's entity, and has changed only others.
    pub(super) fn is_only_read_in(&self, contents: &ShownContents) -> bool {
        let is_other = |it: &ShownRecord| it.entity.as_ref().is_some_and(|entity| !self.is(entity));
        contents.entities.iter().any(|entity| self.is(entity))
            && contents.records.as_ref().is_some_and(|records| records.iter().all(is_other))
    }
}

impl fmt::Display for NamedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", Quoted(&self.name), Quoted(&self.key))
    }
}

/// Returns the label, tag or JSON field of this name.
fn value_of(transaction: &Transaction, name: &str) -> Option<String> {
    let tagged =
        || transaction.tags().find_map(|tag| tag.strip_prefix(name)?.strip_prefix(['=', ':']));
    transaction.label(name).or_else(tagged).map(str::to_owned).or_else(|| {
        let json: Value = serde_json::from_slice(transaction.loaded_bytes()?).ok()?;
        let nested = || name.split('.').try_fold(&json, |object, field| object.get(field));
        let value = json.get(name).or_else(nested)?;
        Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    })
}
