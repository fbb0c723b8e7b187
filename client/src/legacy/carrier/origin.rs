//! `Origin`, which identifies the source transaction of a carrier's delivery.

use std::fmt;
use std::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thiserror::Error;
use waltz_protocol::id::{CreationId, PartitionId, TransactionId};
use waltz_protocol::locks::PartitionLocalLock;

/// Identifies the source transaction of a [`Delivery`](crate::legacy::Delivery), permanently and across logs. It is displayed
/// and serialized as a string:
///
/// ```
/// use waltz_client::legacy::Origin;
/// use waltz_client::{CreationId, PartitionId, TransactionId};
///
/// let log = CreationId(0xc0ffee);
/// let partition = PartitionId(3);
/// let id = TransactionId(41);
/// let origin = Origin { log, partition, id };
/// assert_eq!(origin.to_string(), "0000000000c0ffee/3/41");
/// assert_eq!("0000000000c0ffee/3/41".parse(), Ok(origin));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The id of the source log. A log that is recreated under the same name has a different id.
    pub log: CreationId,
    /// The partition of that log.
    pub partition: PartitionId,
    /// The transaction.
    pub id: TransactionId,
}

impl Origin {
    /// The lock that every delivery from the origin's partition writes in its destination partition.
    pub(super) fn lock(self) -> PartitionLocalLock {
        PartitionLocalLock::keyed("waltz-carrier", self.log.0.to_be_bytes())
    }
}

/// A string could not be parsed as an [`Origin`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0:?} names no transaction; an origin is written as LOG/PARTITION/ID")]
pub struct OriginError(String);

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.log, self.partition.0, self.id)
    }
}

impl FromStr for Origin {
    type Err = OriginError;

    fn from_str(text: &str) -> Result<Self, OriginError> {
        let parse = || {
            let (log, place) = text.split_once('/')?;
            let (partition, id) = place.split_once('/')?;
            Some(Self {
                log: CreationId(u64::from_str_radix(log, 16).ok()?),
                partition: PartitionId(partition.parse().ok()?),
                id: TransactionId(id.parse().ok()?),
            })
        };
        parse().ok_or_else(|| OriginError(text.to_owned()))
    }
}

impl Serialize for Origin {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Origin {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_name_no_transaction_are_errors() {
        for text in
            ["", "7", "a/b/c", "1/2", "1/2/", "1/2/3/4", "1/-2/3", "1/2/99999999999999999999"]
        {
            let error = text.parse::<Origin>().expect_err(text);
            assert!(error.to_string().contains(&format!("{text:?}")), "{error}");
        }
    }
}
