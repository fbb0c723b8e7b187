//! Queries, which select transactions by event name and by the locks that they changed.
//!
//! A query is used in two ways. A [`Search`](crate::search::Search) reads the transactions that match it. A [`Condition`] refuses an
//! append if one that matches was committed after the mark that the append was computed at.

mod condition;
mod split;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use condition::{Condition, HashedAlternative};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::locks::{LockDigest, LockId, PartitionLocalLock};

/// The most alternatives, events and locks of a query, all together.
const PARTS: usize = 8192;
/// The most bytes of a query's event names, all together.
const NAME_BYTES: usize = 256 << 10;

/// Selects transactions by event name and by the locks that they changed. A transaction matches the query if it matches
/// any of the query's alternatives.
///
/// ```
/// use waltz_protocol::locks::PartitionLocalLock;
/// use waltz_protocol::query::Query;
///
/// let course = PartitionLocalLock::new("course", 7);
/// let student = PartitionLocalLock::new("student", 12);
/// let capacity = Query::new().event("defined").event("resized").lock(course);
/// let subscribed = Query::new().event("subscribed").lock(course).lock(student);
/// assert_eq!(capacity.or(subscribed).alternatives().len(), 2);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Query {
    pub(crate) alternatives: Vec<Alternative>,
    /// The digests of locks, by the indexes of their alternative and of the lock within it. They are not sent: a server
    /// matches by id, and the client drops the records of other keys.
    #[serde(skip)]
    pub(crate) digests: BTreeMap<(usize, usize), LockDigest>,
    /// The indexes of the alternatives whose lock also matches as an alias. They are not sent either.
    #[serde(skip)]
    pub(crate) with_aliases: BTreeSet<usize>,
}

/// One branch of a [`Query`]. A transaction must satisfy both `events` and `locks` to match it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Alternative {
    /// The transaction must have one of these event names. An empty list matches every transaction.
    pub events: Vec<String>,
    /// The transaction must have changed all of these locks. Ids alone can collide; [`Query::lock`] is exact.
    pub locks: Vec<LockId>,
}

/// A query is over a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum QueryError {
    /// The total number of alternatives, events and locks exceeds [`Query::MAX_PARTS`].
    #[error("a query has {0} alternatives, events and locks; the limit is {PARTS}: ask for less")]
    Parts(usize),
    /// The total length of the event names exceeds 256 KiB.
    #[error("the event names of a query total {0} bytes; the limit is {NAME_BYTES}")]
    Names(usize),
}

impl Query {
    /// The most alternatives, events and locks that a query may have, all together.
    pub const MAX_PARTS: usize = PARTS;

    /// Creates a query that matches all transactions. Narrow it with [`Self::event`] and [`Self::lock`].
    pub fn new() -> Self {
        Self::from_iter([Alternative::default()])
    }

    /// Matches the transactions that conflict with a checked lock: those that changed it under its name or as an alias.
    #[doc(hidden)]
    pub fn conflicting(lock: PartitionLocalLock) -> Self {
        let lock = if lock.digest == LockDigest::ALIAS { lock.id.into() } else { lock };
        Self { with_aliases: BTreeSet::from([0]), ..Self::new().lock(lock) }
    }

    /// Matches transactions that have any of `events` and changed any of `locks`. An empty list matches every
    /// transaction.
    ///
    /// # Errors
    /// When the query would be over a limit. Each lock needs its own copy of all events, so the size is checked
    /// before the query is built.
    pub fn any_of(events: &[String], locks: &[LockId]) -> Result<Self, QueryError> {
        Self::any_of_keys(events, &locks.iter().copied().map(Into::into).collect::<Vec<_>>())
    }

    /// Like [`Self::any_of`], but tells apart locks whose ids collide.
    ///
    /// # Errors
    /// When the query would be over a limit.
    pub fn any_of_keys(
        events: &[String],
        locks: &[PartitionLocalLock],
    ) -> Result<Self, QueryError> {
        let copies = locks.len().max(1);
        let names: usize = events.iter().map(String::len).sum();
        let parts = copies.saturating_mul(1 + events.len()).saturating_add(locks.len());
        check_size(parts, copies.saturating_mul(names))?;
        let of_events = events.iter().fold(Self::new(), Self::event);
        Ok(locks
            .iter()
            .map(|lock| of_events.clone().lock(*lock))
            .reduce(Self::or)
            .unwrap_or(of_events))
    }

    /// Adds an accepted event name to every alternative. With several names, a transaction needs only one of them.
    #[must_use]
    pub fn event(mut self, name: impl Into<String>) -> Self {
        let name = name.into();
        self.alternatives.iter_mut().for_each(|alternative| alternative.events.push(name.clone()));
        self
    }

    /// Adds a required lock to every alternative. With several locks, a transaction must have changed all of them.
    #[must_use]
    pub fn lock(mut self, lock: impl Into<LockId>) -> Self {
        let PartitionLocalLock { id, digest, .. } = PartitionLocalLock::of(lock);
        for (index, alternative) in self.alternatives.iter_mut().enumerate() {
            if digest != LockDigest::UNKNOWN {
                self.digests.insert((index, alternative.locks.len()), digest);
            }
            alternative.locks.push(id);
        }
        self
    }

    /// Returns the union of this query and `other`.
    #[must_use]
    pub fn or(mut self, other: Self) -> Self {
        let offset = self.alternatives.len();
        self.digests.extend(
            other
                .digests
                .into_iter()
                .map(|((index, lock), digest)| ((index + offset, lock), digest)),
        );
        self.with_aliases.extend(other.with_aliases.into_iter().map(|index| index + offset));
        self.alternatives.extend(other.alternatives);
        self
    }

    /// Returns the query's alternatives.
    pub fn alternatives(&self) -> &[Alternative] {
        &self.alternatives
    }

    /// Checks the query against the size limits.
    ///
    /// # Errors
    /// Returns the limit that the query exceeds.
    pub fn check(&self) -> Result<(), QueryError> {
        check_size(self.parts(), self.name_bytes())
    }

    /// How many alternatives, events and locks it has.
    #[doc(hidden)]
    pub fn parts(&self) -> usize {
        self.alternatives.iter().map(Alternative::parts).sum()
    }

    /// How long the names of its events are together.
    #[doc(hidden)]
    pub fn name_bytes(&self) -> usize {
        self.alternatives.iter().map(Alternative::name_bytes).sum()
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
    fn parts(&self) -> usize {
        1 + self.events.len() + self.locks.len()
    }

    fn name_bytes(&self) -> usize {
        self.events.iter().map(String::len).sum()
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
        Self {
            alternatives: alternatives.into_iter().collect(),
            digests: BTreeMap::new(),
            with_aliases: BTreeSet::new(),
        }
    }
}
