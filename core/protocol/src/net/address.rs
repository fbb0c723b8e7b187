//! The network address of a node.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits::MAX_SHARDS;

/// The address that a node listens on: `host:port` on real networks, any unique name in a simulated one. Each shard
/// after the first appends its number to the address of its process: `host:port/1`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Address(pub String);

impl Address {
    /// Returns the address of `shard` in the process that listens on this address.
    ///
    /// ```
    /// use waltz_protocol::net::Address;
    ///
    /// let first = Address("10.0.0.1:7400".to_owned());
    /// assert_eq!(first.process_and_shard(), ("10.0.0.1:7400", 0));
    /// let third = first.of_shard(2);
    /// assert_eq!(third.to_string(), "10.0.0.1:7400/2");
    /// assert_eq!(third.process_and_shard(), ("10.0.0.1:7400", 2));
    /// ```
    #[must_use]
    pub fn of_shard(&self, shard: u32) -> Self {
        let (process, _) = self.process_and_shard();
        match shard {
            0 => Self(process.to_owned()),
            shard => Self(format!("{process}/{shard}")),
        }
    }

    /// Splits the address into the process's address and the shard number, counted from 0.
    pub fn process_and_shard(&self) -> (&str, u32) {
        let numbered = self.0.rsplit_once('/').and_then(|(process, shard)| {
            let is_written_so = shard.starts_with(|first: char| matches!(first, '1'..='9'));
            let shard = shard.parse().ok().filter(|shard| is_written_so && *shard < MAX_SHARDS)?;
            Some((process, shard))
        });
        numbered.unwrap_or((&self.0, 0))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
