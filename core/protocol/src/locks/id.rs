//! Lock ids and lock kinds. A lock is a key for optimistic conflict detection, by which a transaction declares what it
//! depends on and what it changes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::codec::hash::{StableHasher, stable_hash};

/// Identifies a lock, a key for optimistic conflict detection within a partition. It is a 64-bit hash of a name and a
/// number or key. Different keys can have the same id: for exact histories, append and query with a
/// [`PartitionLocalLock`](super::PartitionLocalLock).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LockId(pub u64);

impl LockId {
    /// The id of the lock `name:number`: the [`stable_hash`] of the name, a zero byte and the number's
    /// little-endian bytes.
    ///
    /// ```
    /// use waltz_protocol::locks::{LockId, LockKind};
    /// assert_ne!(LockId::new("account", 1), LockId::new("account", 2));
    /// assert_eq!(LockId::new("account", 1), LockId::new("account", 1));
    /// ```
    pub fn new(name: &str, number: u64) -> Self {
        Self::numbered(name)(number)
    }

    /// Returns [`Self::new`] for one name as a function of the number. The name is hashed only once.
    pub fn numbered(name: &str) -> impl Fn(u64) -> Self + use<> {
        let prefix = StableHasher::START.add(name.bytes().chain([0]));
        move |number| Self(prefix.add(number.to_le_bytes()).finish())
    }

    /// The id of a lock that has a key instead of a number: the [`stable_hash`] of the name, a byte
    /// that is 1, and the key's bytes.
    pub fn keyed(name: &str, key: &[u8]) -> Self {
        Self(stable_hash(name.bytes().chain([1]).chain(key.iter().copied())))
    }

    /// The id that represents an event name in conflicts and indexes: the [`stable_hash`] of the byte 2 and the name.
    pub fn of_event(name: &str) -> Self {
        Self::of_event_bytes(name.as_bytes())
    }

    pub(crate) fn of_event_bytes(name: &[u8]) -> Self {
        Self(stable_hash([2].into_iter().chain(name.iter().copied())))
    }
}

/// The error for text that can't be parsed as a lock.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{0:?} is not a lock; write a lock as NAME:NUMBER or NAME=KEY, such as account:17 or user=ada"
)]
pub struct NotALock(String);

/// Parses `NAME:NUMBER` or `NAME=KEY`. Everything after the first `=` is the key.
///
/// ```
/// use waltz_protocol::locks::LockId;
/// assert_eq!("account:17".parse(), Ok(LockId::new("account", 17)));
/// assert_eq!("user=ada:17".parse(), Ok(LockId::keyed("user", b"ada:17")));
/// ```
impl FromStr for LockId {
    type Err = NotALock;

    fn from_str(text: &str) -> Result<Self, NotALock> {
        Ok(match split(text)? {
            (name, Key::Number(number)) => Self::new(name, number),
            (name, Key::Text(key)) => Self::keyed(name, key.as_bytes()),
        })
    }
}

/// What follows the name in a lock's text.
pub(super) enum Key<'a> {
    Number(u64),
    Text(&'a str),
}

pub(super) fn split(text: &str) -> Result<(&str, Key<'_>), NotALock> {
    let keyed = text.split_once('=').map(|(name, key)| (name, Key::Text(key)));
    let numbered = || {
        let (name, number) = text.rsplit_once(':')?;
        Some((name, Key::Number(number.parse().ok()?)))
    };
    keyed
        .or_else(numbered)
        .filter(|(name, _)| !name.is_empty())
        .ok_or_else(|| NotALock(text.to_owned()))
}

impl fmt::Display for LockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// What a transaction does with a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LockKind {
    /// The transaction is refused if the lock changed since it was computed. It also changes the lock.
    Write,
    /// The transaction is refused if the lock changed since it was computed. It does not change the lock.
    Read,
    /// The transaction changes the lock without checking it. This lock never refuses the transaction itself, but can
    /// refuse later transactions that read or write the lock.
    Append,
}

impl LockKind {
    /// All kinds, in the order in which a record stores its locks.
    pub const ALL: [Self; 3] = [Self::Write, Self::Read, Self::Append];

    /// Whether the lock must not have changed since the transaction was computed.
    pub fn checks(self) -> bool {
        match self {
            Self::Write | Self::Read => true,
            Self::Append => false,
        }
    }

    /// Whether the transaction changes the lock.
    pub fn changes(self) -> bool {
        match self {
            Self::Write | Self::Append => true,
            Self::Read => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_are_a_name_and_a_number_or_a_key() {
        let read = |text: &str| text.parse::<LockId>().ok();
        let keyed = |name, key: &str| Some(LockId::keyed(name, key.as_bytes()));
        assert_eq!(read("a:b:7"), Some(LockId::new("a:b", 7)));
        assert_eq!(read("user=ada"), keyed("user", "ada"));
        assert_eq!(read("user=a=b:7"), keyed("user", "a=b:7"));
        assert_eq!(read("user=7"), keyed("user", "7"));
        assert_eq!(read("user="), keyed("user", ""));
        for text in ["", "a", ":1", "a:", "a:-1", "a:x", "=ada"] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn a_lock_has_the_same_id_for_ever() {
        let keys = ["ada", "", "κλειδί"].map(|key| LockId::keyed("user", key.as_bytes()).0);
        assert_eq!(keys, [0x2ebb_f576_5c57_3505, 0xf7b9_9976_68ba_93fe, 0x63a0_b327_ce86_303c]);
        let number = u64::from_le_bytes(*b"username");
        assert_ne!(LockId::keyed("user", b"username"), LockId::new("user", number));
    }
}
