//! Checksums of effects and states, used to detect that a replay diverges from its recording.

use std::fmt;

use serde::{Deserialize, Serialize};
use waltz_protocol::codec::encoding;

/// The CRC32C of a value's encoding: different for different values but once in four billion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fingerprint(u32);

impl Fingerprint {
    /// A value's fingerprint.
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Self {
        Self(encoding::checksum(value))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}
