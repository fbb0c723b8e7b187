//! Queries as JSON: `[{"events": ["sold"], "locks": ["seat:31"]}, …]`.

use serde::Deserialize;
use waltz_client::{Alternative, LockId, Query};

use super::refusal::Refusal;
use crate::values::lock_name::lock_or_hash;

/// A query as its caller wrote it.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct PostedQuery(Vec<PostedAlternative>);

/// A lock in a field that nobody knows would protect nothing, so there is none.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PostedAlternative {
    events: Vec<String>,
    locks: Vec<String>,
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
        if self.0.is_empty() {
            return Err(Refusal::wrong("a query needs an alternative; [{}] matches everything"));
        }
        let alternative = |PostedAlternative { events, locks }: &PostedAlternative| {
            let locks = locks.iter().map(|text| lock_or_hash(text)).collect::<Result<_, _>>();
            Ok(Alternative { events: events.clone(), locks: locks.map_err(Refusal::wrong)? })
        };
        let query: Query = self.0.iter().map(alternative).collect::<Result<_, Refusal>>()?;
        query.check().map_err(Refusal::wrong)?;
        Ok(query)
    }

    /// The lock or the event with this hash, as it was written.
    pub(super) fn name_of(&self, hash: LockId) -> Option<&String> {
        let mut locks = self.0.iter().flat_map(|alternative| &alternative.locks);
        let mut events = self.0.iter().flat_map(|alternative| &alternative.events);
        let lock = locks.find(|text| lock_or_hash(text) == Ok(hash));
        lock.or_else(|| events.find(|name| LockId::of_event(name) == hash))
    }
}
