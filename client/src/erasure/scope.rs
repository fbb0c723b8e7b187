//! Scopes divide a key store among logs. Each scope has its own persons and its own replay position.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use ring::digest;
use waltz_protocol::id::CreationId;

/// How many bytes of a person's hash fit into a name beside a scope's number.
const SHORT_HASH: usize = 24;

/// A part of a key store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The scope of a store's first log, and the only one that version 0.1.2 wrote.
    Default,
    /// The scope of a further log. Its number is the identity that the log had when it first used the store.
    Numbered(u64),
}

impl Scope {
    /// Accepts only the text that [`fmt::Display`] writes.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let scope = u64::from_str_radix(text, 16).map_or(Self::Default, Self::Numbered);
        (scope.to_string() == text).then_some(scope)
    }

    /// The name of an entry that each scope has.
    pub(super) fn entry(self, name: &str) -> String {
        match self {
            Self::Default => name.to_owned(),
            Self::Numbered(_) => format!("{self}.{name}"),
        }
    }

    /// The name of a person's entry. It has a hash in hex, so a database's collation can't merge two ids.
    pub(super) fn person_entry(self, person: &[u8]) -> String {
        let hash = digest::digest(&digest::SHA256, person);
        match self {
            Self::Default => format!("person.{}", hex::encode(hash)),
            Self::Numbered(_) => {
                format!("{self}.person.{}", hex::encode(&hash.as_ref()[..SHORT_HASH]))
            }
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Numbered(number) => write!(f, "{number:016x}"),
        }
    }
}

/// The scopes that a log uses. There is one, unless an operator has listed more.
#[derive(Debug)]
pub(super) struct LogScopes {
    /// The current identity of partition 0.
    pub(super) log: CreationId,
    /// New values are encrypted in the first scope. Erasures apply to all.
    pub(super) all: Vec<Scope>,
}

impl LogScopes {
    /// The name of the entry that lists a log's scopes.
    pub(super) fn entry(log: CreationId) -> String {
        format!("log.{:016x}", log.0)
    }

    pub(super) fn parse(log: CreationId, text: &str) -> Option<Self> {
        let all = text.split(',').map(|scope| Scope::parse(scope.trim())).collect::<Option<_>>()?;
        Some(Self { log, all })
    }

    pub(super) fn for_new_values(&self) -> Scope {
        self.all[0]
    }
}

impl fmt::Display for LogScopes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.all.iter().map(Scope::to_string)).join(","))
    }
}

/// The scopes that a client's vaults found last. They only save lookups: each use checks them against its key store.
#[derive(Debug, Default)]
pub(crate) struct ScopeHint(Mutex<Option<Arc<LogScopes>>>);

impl ScopeHint {
    pub(super) fn get(&self) -> Option<Arc<LogScopes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn set(&self, scopes: Arc<LogScopes>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(scopes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persons_entry_is_named_by_a_hash_in_lower_case() {
        let hash = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(Scope::Default.person_entry(b"abc"), format!("person.{hash}"));
        let numbered = format!("00000000000000b7.person.{}", &hash[..48]);
        assert_eq!(Scope::Numbered(0xb7).person_entry(b"abc"), numbered);
    }

    #[test]
    fn a_scope_has_exactly_one_spelling() {
        assert_eq!(Scope::parse("default"), Some(Scope::Default));
        assert_eq!(Scope::parse("00000000000000b7"), Some(Scope::Numbered(0xb7)));
        for text in ["", "b7", "00000000000000B7", "+0000000000000b7", "Default"] {
            assert_eq!(Scope::parse(text), None, "{text:?}");
        }
    }
}
