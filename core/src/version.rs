//! The versions of the wire protocol.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A version of the wire protocol. [`Message::since`](crate::wire::Message::since) says which messages
/// each of them has.
///
/// Every connection agrees on one, so that two releases work side by side. A cluster is upgraded node by
/// node, each held back at first (`NodeConfig::newest`), so that the former release can still come back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(pub u16);

/// Versions that are no longer spoken. Applications may still compare with them.
impl Version {
    /// Sessions, appends, feeds and the coordinator.
    pub const FIRST: Self = Self(1);
    /// Also changed replica sets, trims and repairs.
    pub const UPKEEP: Self = Self(2);
    /// Also what operates a cluster of many machines.
    pub const OPERATIONS: Self = Self(3);
    /// Also what says that disks have no room.
    pub const SPACE: Self = Self(4);
}

impl Version {
    /// What the first release speaks.
    pub const RELEASED: Self = Self(5);
    /// The name that the first release has for it.
    pub const LONG: Self = Self::RELEASED;
    /// Also which log a mark is of, when records were committed, and records of every length.
    pub const HISTORY: Self = Self(6);
    /// Also who keeps the cluster's record and coordinates: any node may.
    pub const COUNCIL: Self = Self(7);
    /// Also named logs.
    pub const LOGS: Self = Self(8);
    /// Also records with labels.
    pub const LABELS: Self = Self(9);
    /// Also records in bundles.
    pub const BUNDLES: Self = Self(10);
    /// Also the identities of logs that were recovered by force, and of archives, and the terms on which
    /// logs are kept.
    pub const IDENTITIES: Self = Self(11);
    /// Also which release a node runs, and who keeps the cluster's record, for operators; and trims of
    /// replicas that have not joined.
    pub const STANDING: Self = Self(12);
    /// Also searches by locks and events, records with conditions, a node's last hour, and copies of archives.
    pub const QUERIES: Self = Self(13);
    /// Also retention holds that belong to the nodes, apart from the consumers of applications; staging logs, sealed
    /// clusters, and archives with batches.
    pub const HOLDS: Self = Self(14);
    /// The oldest version this program speaks.
    pub const OLDEST: Self = Self::RELEASED;
    /// The newest.
    pub const NEWEST: Self = Self::HOLDS;

    /// Whether this program speaks it.
    pub fn is_spoken(self) -> bool {
        (Self::OLDEST..=Self::NEWEST).contains(&self)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl TryFrom<u16> for Version {
    type Error = Unspoken;

    fn try_from(number: u16) -> Result<Self, Unspoken> {
        let version = Self(number);
        if version.is_spoken() { Ok(version) } else { Err(Unspoken(version)) }
    }
}

/// A version that this program does not speak.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "this program does not speak version {0} of the protocol, only {oldest} to {newest}",
    oldest = Version::OLDEST,
    newest = Version::NEWEST
)]
pub struct Unspoken(pub Version);
