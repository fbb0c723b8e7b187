//! Receipts, which make an admin request take effect once although it is retried.
//!
//! A client sends a request again after a lost connection, and an agent writes it again after a change of coordinator.
//! A request such as "create this log" would then be refused because of its own first attempt. So the write that
//! carries it out also stores its receipt, in the same value, and a later attempt that finds the receipt succeeds. An
//! equal request of another caller has another receipt, and is refused.
//!
//! ```text
//! value = 2 | count u16 | receipt u64 … | value of version 1        little-endian; the oldest receipt first
//! ```
//!
//! A value without receipts has version 1. Release 0.1.5 can't read version 2, so receipts are stored only once the
//! cluster has finished its upgrade from that release.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_protocol::cluster::OperatorRequest;
use waltz_protocol::codec::encoding::encoded;
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::ClientId;

use super::schema::Name;

const VERSION: u8 = 2;
/// How many receipts a key keeps. A request is retried for seconds, so only the latest ones matter.
const KEPT: usize = 256;
/// The same for a key that every partition has. All keys together have to fit one snapshot.
const KEPT_PER_PARTITION: usize = 4;

/// Identifies one call of a client, in all of its attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The key whose write carries the request out.
    pub(crate) key: Name,
    pub(crate) id: u64,
}

impl Receipt {
    /// The receipt of a request, if a repetition of it would be refused. Requests that delete their keys have none.
    pub fn of(client: ClientId, call: u64, request: &OperatorRequest) -> Option<Self> {
        let key = match request {
            OperatorRequest::CreateLog { .. }
            | OperatorRequest::AlterLog { .. }
            | OperatorRequest::DeleteLog { .. } => Name::Logs,
            OperatorRequest::CreateCluster { .. }
            | OperatorRequest::RestoreCluster { .. }
            | OperatorRequest::AddPartitions { .. } => Name::Cluster,
            OperatorRequest::RemoveConsumer { partition, .. } => Name::Consumers(*partition),
            _ => return None,
        };
        Some(Self { key, id: stable_hash(encoded(&(client, call, request))) })
    }
}

/// Puts the latest of these receipts before a key's value of version 1.
pub(crate) fn attach(key: Name, receipts: &[u64], value: Bytes) -> Bytes {
    if receipts.is_empty() {
        return value;
    }
    let most = if key.partition().is_some() { KEPT_PER_PARTITION } else { KEPT };
    let kept = &receipts[receipts.len().saturating_sub(most)..];
    let mut stored = vec![VERSION];
    stored.extend((kept.len() as u16).to_le_bytes());
    stored.extend(kept.iter().flat_map(|id| id.to_le_bytes()));
    stored.extend_from_slice(&value);
    stored.into()
}

/// Divides a stored value into its receipts and the rest. A value of another version, or one that ends too early, is
/// returned whole.
pub(crate) fn split(stored: &[u8]) -> (Vec<u64>, &[u8]) {
    let parts = || {
        let (count, rest) = stored.strip_prefix(&[VERSION])?.split_first_chunk()?;
        let (ids, value) = rest.split_at_checked(usize::from(u16::from_le_bytes(*count)) * 8)?;
        Some((ids.as_chunks().0.iter().map(|id| u64::from_le_bytes(*id)).collect(), value))
    };
    parts().unwrap_or((Vec::new(), stored))
}

#[cfg(test)]
mod tests {
    use waltz_protocol::cluster::Cluster;
    use waltz_protocol::id::PartitionId;

    use super::*;
    use crate::metadata::MetadataEntry;

    #[test]
    fn a_value_of_version_1_gets_receipts_and_still_decodes() {
        let entry = MetadataEntry::Cluster(Cluster { partitions: 4, replicas: 3 });
        let old = Bytes::from_static(b"\x01\x04\x03");
        assert_eq!(split(&old), (vec![], &old[..]));
        assert_eq!(attach(Name::Cluster, &[], old.clone()), old);

        let stored = attach(Name::Cluster, &[0x0102], old.clone());
        assert_eq!(stored[..], b"\x02\x01\x00\x02\x01\0\0\0\0\0\0\x01\x04\x03"[..]);
        assert_eq!(split(&stored), (vec![0x0102], &old[..]));
        assert_eq!(MetadataEntry::decode(Name::Cluster, &stored), Ok(entry));
        for length in 0..stored.len() {
            assert!(MetadataEntry::decode(Name::Cluster, &stored[..length]).is_err());
        }
    }

    #[test]
    fn only_the_latest_receipts_are_kept() {
        let stored = attach(Name::Consumers(PartitionId(0)), &[1, 2, 3, 4, 5], Bytes::new());
        assert_eq!(split(&stored).0, [2, 3, 4, 5]);
    }
}
