//! Parses queries from JSON: `[{"events": ["sold"], "locks": ["seat:31"]}, …]`.

use serde::Deserialize;
use waltz_admin::values::lock_name::lock_or_hash;
use waltz_client::{Alternative, LockId, Query};

use super::lists::List;
use super::refusal::Refusal;

/// No list of a query can be longer than the limit for all of them together.
type Parts<T> = List<T, { Query::MAX_PARTS }>;

/// A query as its caller wrote it.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct PostedQuery(Parts<PostedAlternative>);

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
        let Self(List(alternatives)) = self;
        if alternatives.is_empty() {
            return Err(Refusal::wrong("a query needs an alternative; [{}] matches everything"));
        }
        let alternative = |PostedAlternative { events, locks }: &PostedAlternative| {
            let locks = locks.0.iter().map(|text| lock_or_hash(text)).collect::<Result<_, _>>();
            Ok(Alternative { events: events.0.clone(), locks: locks.map_err(Refusal::wrong)? })
        };
        let query: Query = alternatives.iter().map(alternative).collect::<Result<_, Refusal>>()?;
        query.check().map_err(Refusal::wrong)?;
        Ok(query)
    }

    /// The lock or the event with this hash, as it was written.
    pub(super) fn name_of(&self, hash: LockId) -> Option<&String> {
        let Self(List(alternatives)) = self;
        let mut locks = alternatives.iter().flat_map(|alternative| &alternative.locks.0);
        let mut events = alternatives.iter().flat_map(|alternative| &alternative.events.0);
        let lock = locks.find(|text| lock_or_hash(text) == Ok(hash));
        lock.or_else(|| events.find(|name| LockId::of_event(name) == hash))
    }
}
