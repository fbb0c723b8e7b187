//! Locks that are named by a word and a number or key, within one partition.

use std::fmt;

use waltz_core::locks::LockId;

/// A lock within a partition, named by what it stands for and a number or a key: `account` and 42,
/// `user` and `ada`. People write these locks `account:42` and `user=ada`, and so may programs, whose text
/// [`LockId`] parses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionLocalLock {
    id: LockId,
}

impl PartitionLocalLock {
    /// The lock `name:number`, hashed to 64 bits.
    pub fn new(name: &str, number: u64) -> Self {
        Self { id: LockId::new(name, number) }
    }

    /// The lock of something that has a text or other bytes for a name, such as `user` and `ada`: the
    /// stable hash of `name`, a byte that is 1, and the key. FNV-1a over these bytes and SplitMix64's
    /// finalizer, as [`partition_of`](crate::partition_of) takes it: other programs and later versions
    /// get the same lock.
    ///
    /// ```
    /// use waltz_client::{LockId, PartitionLocalLock};
    ///
    /// let lock = PartitionLocalLock::keyed("user", "ada");
    /// assert_eq!(lock.id(), LockId(0x2ebb_f576_5c57_3505));
    /// ```
    pub fn keyed(name: &str, key: impl AsRef<[u8]>) -> Self {
        Self { id: LockId::keyed(name, key.as_ref()) }
    }

    /// The lock of something that is named by a UUID, given as by `Uuid::as_u128`. Its key is the UUID's lower-case
    /// hyphenated text, as in Python and Java. Passing a `Uuid` to [`Self::keyed`] gives another lock, that of its
    /// 16 bytes.
    ///
    /// ```
    /// use waltz_client::PartitionLocalLock;
    ///
    /// assert_eq!(
    ///     PartitionLocalLock::uuid("order", 0x023e4567_089b_02d3_0456_026614174000),
    ///     PartitionLocalLock::keyed("order", "023e4567-089b-02d3-0456-026614174000"),
    /// );
    /// ```
    pub fn uuid(name: &str, uuid: u128) -> Self {
        let digits = format!("{uuid:032x}");
        let groups = [0..8, 8..12, 12..16, 16..20, 20..32].map(|group| &digits[group]);
        Self::keyed(name, groups.join("-"))
    }

    /// The lock's id in the log.
    pub fn id(self) -> LockId {
        self.id
    }
}

impl From<PartitionLocalLock> for LockId {
    fn from(lock: PartitionLocalLock) -> Self {
        lock.id
    }
}

impl From<LockId> for PartitionLocalLock {
    fn from(id: LockId) -> Self {
        Self { id }
    }
}

impl fmt::Display for PartitionLocalLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)
    }
}
