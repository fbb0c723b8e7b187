//! The entity types of these runs: accounts and stocks, which both keep a balance that must not become negative.

use std::marker::PhantomData;
use std::panic::resume_unwind;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use waltz_client::{Entity, PartitionId, partition_of};

pub(super) const ACCOUNT: &str = "account";
pub(super) const STOCK: &str = "stock";

/// The keys of each row have the same home. The locks of the first two accounts have the same hash.
pub(super) const KEYS: [[&str; 3]; 3] = [
    ["grZmANE-wUM2K08uPi1M", "grZmNED-9576N8sU9hx7", "g3"],
    ["b1", "b2", "b3"],
    ["c1", "c2", "c3"],
];
/// For each instance, a key with the home of each row. No other instance changes it.
pub(super) const PRIVATE_KEYS: [[&str; 3]; 4] =
    [["g4", "b4", "c4"], ["g5", "b5", "c5"], ["g6", "b6", "c6"], ["g7", "b7", "c7"]];
/// The account that instances and jobs compete for, and whose history grows long enough for snapshots.
pub(super) const BUSY: EntityId = EntityId::account(KEYS[0][0]);

/// The kind and the key of an entity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntityId {
    pub(super) kind: &'static str,
    pub(super) key: &'static str,
}

impl EntityId {
    pub(super) const fn account(key: &'static str) -> Self {
        Self { kind: ACCOUNT, key }
    }

    pub(super) const fn stock(key: &'static str) -> Self {
        Self { kind: STOCK, key }
    }

    /// Returns `None` unless these runs have such an entity.
    pub(super) fn parse(kind: &str, key: &str) -> Option<Self> {
        let kind = [ACCOUNT, STOCK].into_iter().find(|known| *known == kind)?;
        let key = KEYS.iter().chain(&PRIVATE_KEYS).flatten().find(|known| **known == key)?;
        Some(Self { kind, key })
    }

    /// The entity's partition in a layout of so many partitions.
    pub(super) fn partition(self, partitions: u32) -> PartitionId {
        partition_of(home(self.key), partitions)
    }
}

fn home(key: &str) -> &str {
    &key[..1]
}

/// The state of an entity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ledger {
    pub(super) balance: u64,
    /// A hash of all changes in their order, so that equal states have equal histories.
    pub(super) digest: u32,
}

/// A change of a balance.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Posting {
    /// The number of the call that has made it, or `None` if another program has.
    pub(super) call: Option<usize>,
    pub(super) amount: i64,
    /// The digest of each state that its decision saw.
    pub(super) seen: Vec<u32>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Change<N, M = Memo> {
    /// The text only takes space.
    Post(Posting, String),
    Note(N),
    Memo(M),
}

/// A memo of the release that reads notes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Memo {
    pub(super) text: String,
    pub(super) author: Option<u32>,
}

/// A memo of the other release, which understands one with an author only in part.
#[derive(Serialize, Deserialize)]
pub(super) struct AnonymousMemo {
    text: String,
}

/// The type of the notes that a release reads. Notes are numbers, so the release with `bool` can't read any.
pub(super) trait Note:
    Default + Copy + Serialize + DeserializeOwned + Send + Sync + 'static
{
    const IS_READABLE: bool;
    type Memo: Serialize + DeserializeOwned + Send;
}

impl Note for u64 {
    const IS_READABLE: bool = true;
    type Memo = Memo;
}

impl Note for bool {
    const IS_READABLE: bool = false;
    type Memo = AnonymousMemo;
}

impl Ledger {
    /// Returns the state after a change, or the reason with which `apply` refuses it.
    pub(super) fn after<N, M>(self, change: &Change<N, M>) -> Result<Self, String> {
        let (call, amount) = match change {
            Change::Post(posting, _) => (posting.call.map_or(0, |call| call + 1), posting.amount),
            Change::Note(_) | Change::Memo(_) => (0, 0),
        };
        let balance = self.balance.checked_add_signed(amount);
        let balance = balance.ok_or_else(|| format!("{amount} overdraws {}.", self.balance))?;
        let digest = crc32c::crc32c_append(self.digest, format!("{call} {amount}").as_bytes());
        Ok(Self { balance, digest })
    }

    fn apply<N, M>(&mut self, change: &Change<N, M>) {
        *self = self.after(change).unwrap_or_else(|reason| panic_quietly(reason));
    }
}

/// Panics without running the hook, which would print the message.
pub(super) fn panic_quietly(message: String) -> ! {
    resume_unwind(Box::new(message))
}

/// The snapshot code of accounts has a bug for some states, which their digests select.
enum SnapshotBug {
    FailsToSave,
    FailsToRestore,
    PanicsInRestore,
    RestoresAnotherBalance,
}

impl SnapshotBug {
    fn of(digest: u32) -> Option<Self> {
        match digest % 12 {
            1 => Some(Self::FailsToSave),
            2 => Some(Self::FailsToRestore),
            3 => Some(Self::PanicsInRestore),
            4 => Some(Self::RestoresAnotherBalance),
            _ => None,
        }
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(try_from = "Ledger", bound = "")]
pub(super) struct Account<N>(pub(super) Ledger, PhantomData<N>);

impl<N> Serialize for Account<N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match SnapshotBug::of(self.0.digest) {
            Some(SnapshotBug::FailsToSave) => Err(serde::ser::Error::custom("saving has a bug")),
            _ => self.0.serialize(serializer),
        }
    }
}

impl<N> TryFrom<Ledger> for Account<N> {
    type Error = &'static str;

    fn try_from(mut ledger: Ledger) -> Result<Self, Self::Error> {
        match SnapshotBug::of(ledger.digest) {
            Some(SnapshotBug::FailsToRestore) => return Err("restoring has a bug"),
            Some(SnapshotBug::PanicsInRestore) => panic_quietly("restoring has a bug".to_owned()),
            Some(SnapshotBug::RestoresAnotherBalance) => ledger.balance += 1,
            Some(SnapshotBug::FailsToSave) | None => {}
        }
        Ok(Self(ledger, PhantomData))
    }
}

impl<N: Note> Entity for Account<N> {
    const KIND: &str = ACCOUNT;
    type Change = Change<N, N::Memo>;

    fn apply(&mut self, change: &Self::Change) {
        self.0.apply(change);
    }

    fn home(key: &str) -> &str {
        home(key)
    }
}

/// A second type, which has the same keys as accounts, and no snapshots.
#[derive(Clone, Default)]
pub(super) struct Stock(pub(super) Ledger);

impl Entity for Stock {
    const KIND: &str = STOCK;
    type Change = Change<u64>;

    fn apply(&mut self, change: &Change<u64>) {
        self.0.apply(change);
    }

    fn home(key: &str) -> &str {
        home(key)
    }
}
