//! The versions of the wire protocol.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Tells the operator of a cluster whose version is before [`Version::PREVIOUS`] how to proceed.
pub const UNFINISHED_UPGRADE: &str = "the cluster has not finished its upgrade from 0.1.5 or earlier, and this release \
    can't connect to nodes and clients of those releases. If all nodes and clients run this release, run `waltz admin \
    cluster upgrade`. Otherwise install 0.2.0 everywhere and finish that upgrade first, or stop the cluster to upgrade it, \
    as docs/upgrading.md describes";

/// A version of the wire protocol.
///
/// A connection uses the newest version that both ends speak. A program speaks the version of its own release and that
/// of the previous release, so that a cluster can be upgraded one node at a time. Once an operator has finished the
/// upgrade, the nodes accept only [`Self::NEWEST`].
///
/// The version to which a cluster's upgrade is finished also decides which stored formats may begin. Compare it with the
/// constant of the release that added the format, because [`Self::PREVIOUS`] and [`Self::NEWEST`] change with each release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(pub u16);

impl Version {
    /// The version of 0.1.5, which this program does not speak. A cluster of that release or an older one has it until an
    /// upgrade is finished. So has a new disk, until its node has read the cluster metadata.
    pub const RELEASE_0_1: Self = Self(14);
    /// The version of 0.2.0.
    pub const RELEASE_0_2: Self = Self(15);
    /// The version of 0.3.0.
    pub const RELEASE_0_3: Self = Self(16);

    /// The version of the previous release.
    pub const PREVIOUS: Self = Self::RELEASE_0_2;
    /// The version of this release.
    pub const NEWEST: Self = Self::RELEASE_0_3;

    /// Whether this program supports the version.
    pub fn is_spoken(self) -> bool {
        (Self::PREVIOUS..=Self::NEWEST).contains(&self)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
