//! The versions of the wire protocol.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A version of the wire protocol. [`Message::since`](crate::wire::Message::since) returns the version that introduced
/// a message.
///
/// Each connection negotiates a version, so that different releases work together. In a rolling upgrade, each node is
/// first held at the old version (`NodeConfig::newest`), so that a rollback stays possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(pub u16);

/// Versions that are no longer spoken. Applications may still compare with them.
impl Version {
    /// Sessions, appends, feeds and the coordinator.
    pub const FIRST: Self = Self(1);
    /// Adds replica set changes, trims and repairs.
    pub const UPKEEP: Self = Self(2);
    /// Adds admin operations for clusters of many machines.
    pub const OPERATIONS: Self = Self(3);
    /// Adds reports of full disks.
    pub const SPACE: Self = Self(4);
}

impl Version {
    /// The protocol version of 0.1.0 (01b2313).
    pub const RELEASED: Self = Self(5);
    /// The name of [`Self::RELEASED`] in 0.1.0 (01b2313).
    pub const LONG: Self = Self::RELEASED;
    /// Adds log identities for marks, commit timestamps, and records of every length.
    pub const HISTORY: Self = Self(6);
    /// Adds the metadata quorum, in which any node can become the coordinator.
    pub const COUNCIL: Self = Self(7);
    /// Adds named logs.
    pub const LOGS: Self = Self(8);
    /// Adds records with labels.
    pub const LABELS: Self = Self(9);
    /// Adds records in bundles.
    pub const BUNDLES: Self = Self(10);
    /// Adds retention holds, and identities for archives and for logs that were recovered by force.
    pub const IDENTITIES: Self = Self(11);
    /// Adds the query for a node's release and the voters, and trims of replicas that have not joined.
    pub const STANDING: Self = Self(12);
    /// Adds searches by locks and events, append conditions, a node's trend of the last hour, and restores from
    /// archives.
    pub const QUERIES: Self = Self(13);
    /// Adds retention holds that belong to the nodes, apart from the consumers of applications; staging logs, sealed
    /// clusters, and archives with batches; lock digests and atomic groups; searches of the archive; receipts.
    pub const HOLDS: Self = Self(14);
    /// The oldest version this program speaks.
    pub const OLDEST: Self = Self::RELEASED;
    /// The newest version this program speaks.
    pub const NEWEST: Self = Self::HOLDS;

    /// Whether this program supports the version.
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
