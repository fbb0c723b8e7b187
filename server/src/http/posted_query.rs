//! Parses queries from JSON: `[{"events": ["sold"], "locks": ["seat:31"]}, …]`.

use serde::{Deserialize, Deserializer};
use waltz_admin::values::lock_name::{key_or_hash, lock_or_hash};
use waltz_client::errors::QueryError;
use waltz_client::{LockId, Query};

use super::lists::{List, for_each_item};
use super::refusal::Refusal;

/// No list of a query can be longer than the limit for all of them together.
type Parts<T> = List<T, { Query::MAX_PARTS }>;

/// A query as its caller wrote it.
#[derive(Debug, Clone)]
pub(super) struct PostedQuery {
    alternatives: Vec<PostedAlternative>,
    /// How many alternatives, events and locks it has.
    pub(super) parts: usize,
}

/// Stops at the limit of a query, which bounds the memory that parsing takes.
impl<'de> Deserialize<'de> for PostedQuery {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut alternatives = Vec::new();
        let mut parts = 0;
        for_each_item(deserializer, Query::MAX_PARTS, |one: PostedAlternative| {
            parts += 1 + one.events.0.len() + one.locks.0.len();
            alternatives.push(one);
            if parts > Query::MAX_PARTS {
                Err(QueryError::Parts(parts).to_string())
            } else {
                Ok(())
            }
        })?;
        Ok(Self { alternatives, parts })
    }
}

/// A lock in a field that nobody knows would protect nothing, so there is none.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PostedAlternative {
    events: Parts<String>,
    locks: Parts<String>,
}

impl PostedQuery {
    /// Reads a parameter of an address.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        serde_json::from_str(text).map_err(|error| {
            format!(r#"{error}; write JSON such as [{{"events": ["sold"], "locks": ["seat:31"]}}]"#)
        })
    }

    /// The query.
    ///
    /// # Errors
    /// When it is empty or over a limit, or a lock is none.
    pub(super) fn query(&self) -> Result<Query, Refusal> {
        let Self { alternatives, .. } = self;
        if alternatives.is_empty() {
            return Err(Refusal::wrong("a query needs an alternative; [{}] matches everything"));
        }
        let mut query = Query::from_iter([]);
        for PostedAlternative { events, locks } in alternatives {
            let mut alternative = events.0.iter().fold(Query::new(), Query::event);
            for text in &locks.0 {
                alternative = alternative.lock(key_or_hash(text).map_err(Refusal::wrong)?);
            }
            query = query.or(alternative);
        }
        query.check().map_err(Refusal::wrong)?;
        Ok(query)
    }

    /// The lock or the event with this hash, as it was written.
    pub(super) fn name_of(&self, hash: LockId) -> Option<&String> {
        let Self { alternatives, .. } = self;
        let mut locks = alternatives.iter().flat_map(|alternative| &alternative.locks.0);
        let mut events = alternatives.iter().flat_map(|alternative| &alternative.events.0);
        let lock = locks.find(|text| lock_or_hash(text) == Ok(hash));
        lock.or_else(|| events.find(|name| LockId::of_event(name) == hash))
    }
}
