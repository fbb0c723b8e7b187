//! The versions of the wire protocol.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A version of the wire protocol.
///
/// A connection uses the newest version that both ends speak. A program speaks the version of its own release and that
/// of the previous release, so that a cluster can be upgraded one node at a time. Once an operator has finished the
/// upgrade, the nodes accept only [`Self::NEWEST`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(pub u16);

impl Version {
    /// The version of the previous release, 0.1.5.
    pub const PREVIOUS: Self = Self(14);
    /// The version of this release.
    pub const NEWEST: Self = Self(15);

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
