//! The partition and the lock of each request. They are defined once, so that all decisions agree on them.

use waltz_client::{LockKind, PartitionId, PartitionLocalLock, partition_of};

use super::event::Request;

/// A customer stays on the same partition when the log gets more of them.
const PARTITIONS: u32 = 4;

/// An order refers to its customer's row, so it goes to the customer's partition.
pub fn partition(customer: u32, _: &Request) -> PartitionId {
    partition_of(customer.to_string(), PARTITIONS)
}

/// Every request reads the wallet, if only to find that there is none, and changes it.
pub fn locks(customer: u32, _: &Request) -> Vec<(LockKind, PartitionLocalLock)> {
    vec![(LockKind::Write, PartitionLocalLock::new("wallet", customer.into()))]
}
