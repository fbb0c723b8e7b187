//! Lock keys, their ids and their kinds. The conflict check itself is in `waltz_leader::locks`.

mod id;
mod key;

pub use id::{LockId, LockKind, NotALock};
pub use key::{LockDigest, PartitionLocalLock, Tag};
use serde::{Deserialize, Serialize};

use crate::id::TransactionId;

/// A contended lock, with an estimate of the number of conflicts that it caused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotLock {
    /// The lock.
    pub lock: LockId,
    /// An upper bound on the number of transactions that were refused because of this lock.
    pub conflicts: u64,
    /// The maximum overestimate in `conflicts`: the count inherited from the lock that this one replaced in the table.
    pub over: u64,
    /// The transaction that caused the most recent conflict.
    pub id: TransactionId,
}
