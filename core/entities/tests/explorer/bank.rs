//! The application of the explorer: accounts, and decisions that are pure functions of their states.

use std::fmt;
use std::sync::LazyLock;

use waltz_protocol::id::Mark;
use waltz_protocol::locks::{LockId, PartitionLocalLock};
use waltz_protocol::time::Time;

pub(crate) const KEYS: usize = 8;
/// A state with at least this balance can't be copied.
pub(crate) const UNCOPYABLE: i64 = 1_000_000;
/// What a lock takes in a record.
const LOCK_BYTES: usize = 32;
/// What a record takes besides its locks and its padding.
const RECORD_BYTES: usize = 20;

/// An account, shown as a letter. The locks of `g` and `h` collide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key(pub(crate) usize);

impl Key {
    pub(crate) fn parse_all(letters: &str) -> Vec<Self> {
        letters.bytes().map(|letter| Self(usize::from(letter - b'a'))).collect()
    }

    pub(crate) fn lock(self) -> LockId {
        LockId(self.0.min(KEYS - 2) as u64)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        char::from(b'a' + self.0 as u8).fmt(f)
    }
}

/// A request name. The locks of the names 0 and 1 collide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Request(pub(crate) u64);

impl Request {
    pub(crate) fn lock(self) -> PartitionLocalLock {
        static COLLIDING: LazyLock<[PartitionLocalLock; 2]> = LazyLock::new(|| {
            let keys = ["grZmANE-wUM2K08uPi1M", "grZmNED-9576N8sU9hx7"];
            let locks = keys.map(|key| PartitionLocalLock::keyed("account", key));
            assert_eq!(locks[0].id(), locks[1].id());
            locks
        });
        let colliding = COLLIDING.get(self.0 as usize).copied();
        colliding.unwrap_or_else(|| LockId::new("request", self.0).into())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Add(i64),
    /// It can't be decoded.
    Garbage,
    /// Skips the changes that have blocked the account.
    Repair,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Account {
    pub(crate) balance: i64,
    /// The number of its changes. It tells apart the states that a decision may have seen.
    pub(crate) version: u64,
    /// Why it is blocked: [`Error::Overdraft`], [`Error::Uncopyable`] or [`Error::Unwritable`] in its history.
    pub(crate) damage: Option<Error>,
}

impl Account {
    /// The application's `apply`.
    pub(crate) fn add(self, amount: i64) -> Result<Self, Error> {
        match self.balance + amount {
            ..0 => Err(Error::Overdraft),
            balance => Ok(Self { balance, version: self.version + 1, ..self }),
        }
    }

    /// The application's `copy`.
    pub(crate) fn copy(self) -> Result<Self, Error> {
        if self.balance < UNCOPYABLE { Ok(self) } else { Err(Error::Uncopyable) }
    }

    /// Takes a committed change.
    pub(crate) fn fold(self, change: Change) -> Self {
        let next = match change {
            Change::Add(amount) => self.add(amount).and_then(Self::copy),
            Change::Garbage => Err(Error::Unwritable),
            Change::Repair => Ok(Self { damage: None, ..self }),
        };
        next.unwrap_or_else(|error| Self { damage: self.damage.or(Some(error)), ..self })
    }
}

/// The driver's errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Error {
    Overdraft,
    Uncopyable,
    Unwritable,
    Blocked(Key),
    ConditionFailed,
    TooLong,
    /// The decision's type can't be registered.
    Unregistered,
    /// The log does not accept the decision's record.
    Forbidden,
    /// A task has failed at this time, without appending anything.
    Unavailable(Time),
    /// An append was given up at this time, and may be committed.
    InDoubt(Time),
    /// An append with this deadline has no result yet.
    Expired(Time),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Read,
    /// Changes the last account, and leaves any overdraft to `apply`.
    Add(i64),
    /// Moves an amount from the first account to the last, and declines if the first one lacks it.
    Pay(i64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) keys: Vec<Key>,
    pub(crate) action: Action,
    pub(crate) request: Option<Request>,
    /// Whether the function derives the name from a state, by adding the first account's version.
    pub(crate) is_numbered: bool,
    pub(crate) fingerprint: Option<u64>,
    /// A condition: this account's lock has not changed after the mark.
    pub(crate) unless: Option<(Key, Mark)>,
    /// An attached transaction adds 1 to this account.
    pub(crate) also: Option<Key>,
    pub(crate) padding: usize,
    /// [`Error::Unwritable`], [`Error::Unregistered`] or [`Error::Forbidden`], if its changes meet that.
    pub(crate) flaw: Option<Error>,
}

/// One run of a decision. The states that it has seen stand for the function's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) seen: Vec<Account>,
    pub(crate) changes: Vec<(Key, i64)>,
    pub(crate) request: Option<Request>,
}

impl Decision {
    pub(crate) fn run(&self, accounts: &[Account; KEYS]) -> Run {
        let seen = Vec::from_iter(self.keys.iter().map(|key| accounts[key.0]));
        let (first, last) = (self.keys[0], self.keys[self.keys.len() - 1]);
        let changes = match self.action {
            Action::Add(amount) => vec![(last, amount)],
            Action::Pay(amount) if seen[0].balance >= amount => {
                vec![(first, -amount), (last, amount)]
            }
            Action::Pay(_) | Action::Read => Vec::new(),
        };
        let offset = if self.is_numbered { seen[0].version } else { 0 };
        Run { seen, changes, request: self.request.map(|name| Request(name.0 + offset)) }
    }

    /// The size of its record, with all of its locks.
    pub(crate) fn bytes(&self) -> usize {
        let locks = self.keys.len() + usize::from(self.request.is_some());
        RECORD_BYTES + self.padding + lock_bytes(locks)
    }
}

pub(crate) fn lock_bytes(count: usize) -> usize {
    count * LOCK_BYTES
}

impl waltz_entities::Failure for Error {
    /// The model's reads fail at once, instead of after a timeout.
    fn is_outage(&self) -> bool {
        false
    }
}
