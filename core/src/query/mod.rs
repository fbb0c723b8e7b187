//! Queries, which select transactions by event name and by the locks that they changed.
//!
//! A query is used in two ways. A [`Search`] reads the transactions that match it. A [`Condition`] refuses an
//! append if one that matches was committed after the mark that the append was computed at.

mod condition;
mod search;
#[cfg(test)]
mod tests;

pub use condition::{Condition, HashedAlternative};
pub use search::{Order, Page, Search};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::locks::{LockId, LockKind};
use crate::record::RecordView;

/// How many alternatives, events and locks a query has at most, all together. With [`NAME_BYTES`] this keeps
/// a search within the head of a frame.
const PARTS: usize = 128;
/// How long the names of its events are at most, all together.
const NAME_BYTES: usize = 2048;

/// Selects transactions by event name and by the locks that they changed. A transaction matches the query if it matches
/// any of the query's alternatives.
///
/// ```
/// use waltz_core::locks::LockId;
/// use waltz_core::query::Query;
///
/// let (course, student) = (LockId::new("course", 7), LockId::new("student", 12));
/// let capacity = Query::new().event("defined").event("resized").lock(course);
/// let subscribed = Query::new().event("subscribed").lock(course).lock(student);
/// assert_eq!(capacity.or(subscribed).alternatives().len(), 2);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Query(Vec<Alternative>);

/// One branch of a [`Query`]. A transaction must satisfy both `events` and `locks` to match it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Alternative {
    /// The transaction must have one of these event names. An empty list matches every transaction.
    pub events: Vec<String>,
    /// The transaction must have changed all of these locks.
    pub locks: Vec<LockId>,
}

/// A query is over a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum QueryError {
    /// The total number of alternatives, events and locks exceeds [`Query::MAX_PARTS`].
    #[error("a query has {0} alternatives, events and locks; the limit is {PARTS}: ask for less")]
    Parts(usize),
    /// The total length of the event names exceeds 2048 bytes.
    #[error("the event names of a query total {0} bytes; the limit is {NAME_BYTES}")]
    Names(usize),
}

impl Query {
    /// The most alternatives, events and locks that a query may have, all together.
    pub const MAX_PARTS: usize = PARTS;

    /// Creates a query that matches all transactions. Narrow it with [`Self::event`] and [`Self::lock`].
    pub fn new() -> Self {
        Self(vec![Alternative::default()])
    }

    /// Matches transactions that have any of `events` and changed any of `locks`. An empty list matches every
    /// transaction.
    ///
    /// # Errors
    /// When the query would be over a limit. Each lock needs its own copy of all events, so the size is checked
    /// before the query is built.
    pub fn any_of(events: &[String], locks: &[LockId]) -> Result<Self, QueryError> {
        let copies = locks.len().max(1);
        let names: usize = events.iter().map(String::len).sum();
        let parts = copies.saturating_mul(1 + events.len()).saturating_add(locks.len());
        check_size(parts, copies.saturating_mul(names))?;
        let with = |locks| Alternative { events: events.to_vec(), locks };
        Ok(match locks {
            [] => Self(vec![with(Vec::new())]),
            locks => locks.iter().map(|lock| with(vec![*lock])).collect(),
        })
    }

    /// Adds an accepted event name to every alternative. With several names, a transaction needs only one of them.
    #[must_use]
    pub fn event(mut self, name: impl Into<String>) -> Self {
        let name = name.into();
        self.0.iter_mut().for_each(|alternative| alternative.events.push(name.clone()));
        self
    }

    /// Adds a required lock to every alternative. With several locks, a transaction must have changed all of them.
    #[must_use]
    pub fn lock(mut self, lock: impl Into<LockId>) -> Self {
        let lock = lock.into();
        self.0.iter_mut().for_each(|alternative| alternative.locks.push(lock));
        self
    }

    /// Returns the union of this query and `other`.
    #[must_use]
    pub fn or(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Returns the query's alternatives.
    pub fn alternatives(&self) -> &[Alternative] {
        &self.0
    }

    /// Checks the query against the size limits that nodes enforce.
    ///
    /// # Errors
    /// Returns the limit that the query exceeds.
    pub fn check(&self) -> Result<(), QueryError> {
        check_size(self.parts(), self.name_bytes())
    }

    /// How many alternatives, events and locks it has.
    pub(crate) fn parts(&self) -> usize {
        self.0.iter().map(|one| 1 + one.events.len() + one.locks.len()).sum()
    }

    /// How long the names of its events are together.
    pub(crate) fn name_bytes(&self) -> usize {
        self.0.iter().flat_map(|one| &one.events).map(String::len).sum()
    }

    /// Whether `record` matches. If `with_readers` is set, read locks count as well as changed locks.
    pub fn matches(&self, record: &RecordView<'_>, with_readers: bool) -> bool {
        self.0.iter().any(|alternative| alternative.matches(record, with_readers))
    }

    /// If `record` matches, returns the id that a [`LockConflict`](crate::locks::LockConflict) with it reports: the
    /// matching alternative's first lock, or else the id of the matched event, or else 0.
    pub fn lock_of(&self, record: &RecordView<'_>) -> Option<LockId> {
        let matched = self.0.iter().find(|alternative| alternative.matches(record, false))?;
        let event = record.labels().event_id().filter(|_| !matched.events.is_empty());
        Some(matched.locks.first().copied().or(event).unwrap_or(LockId(0)))
    }
}

fn check_size(parts: usize, names: usize) -> Result<(), QueryError> {
    match (parts > PARTS, names > NAME_BYTES) {
        (true, _) => Err(QueryError::Parts(parts)),
        (_, true) => Err(QueryError::Names(names)),
        _ => Ok(()),
    }
}

impl Alternative {
    fn matches(&self, record: &RecordView<'_>, with_readers: bool) -> bool {
        let counts = |kind: LockKind| with_readers || kind.changes();
        let has = |lock: &LockId| record.locks().any(|(kind, its)| its == *lock && counts(kind));
        let is_named = |event: &[u8]| self.events.iter().any(|name| name.as_bytes() == event);
        self.locks.iter().all(has)
            && (self.events.is_empty() || record.labels().event_bytes().is_some_and(is_named))
    }
}

impl Default for Query {
    fn default() -> Self {
        Self::new()
    }
}

/// Without an alternative, nothing matches.
impl FromIterator<Alternative> for Query {
    fn from_iter<All: IntoIterator<Item = Alternative>>(alternatives: All) -> Self {
        Self(alternatives.into_iter().collect())
    }
}
