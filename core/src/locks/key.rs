//! `PartitionLocalLock`, which derives a lock id from a name and a number, key or UUID.

use std::fmt;

use waltz_core::locks::LockId;

/// A conflict key within one partition, made of a name and a number or key. Nobody holds a lock: it is only checked
/// when a transaction is appended. The text forms, which [`LockId`] parses, are `account:42` for a number and
/// `user=ada` for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionLocalLock {
    id: LockId,
}

impl PartitionLocalLock {
    /// The lock `name:number`, hashed to 64 bits.
    pub fn new(name: &str, number: u64) -> Self {
        Self { id: LockId::new(name, number) }
    }

    /// The lock `name=key`, for a key of text or bytes. Its id is the hash of `name`, the byte 1 and the key. The hash
    /// is FNV-1a followed by SplitMix64's finalizer, as in [`partition_of`](crate::partition_of), and is the same in
    /// all languages and versions.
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
