//! `Draft`: a record, or an atomic group of records, that a client has built and not sent yet.

use bytes::Bytes;

use super::Labels;
use crate::locks::{LockId, LockKind, PartitionLocalLock, Tag};

/// The contents of a record before it is sent and gets a ReqId.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Draft {
    /// 32 bits for the application's own use.
    pub header: u32,
    /// The locks that the record checks or changes.
    pub locks: Vec<(LockKind, LockId)>,
    /// The labels and the event name.
    pub labels: Labels,
    /// The application's bytes.
    pub data: Bytes,
}

impl Draft {
    /// Adds a lock. A [`PartitionLocalLock`] keeps its digest and its alias.
    #[inline]
    pub fn add_lock(&mut self, kind: LockKind, lock: impl Into<LockId>) {
        let lock = PartitionLocalLock::of(lock);
        self.labels.add_digest(self.locks.len(), lock);
        self.locks.push((kind, lock.id));
    }

    /// Adds a lock, and stores its text.
    pub fn add_tag(&mut self, kind: LockKind, tag: &Tag) {
        self.add_lock(kind, tag.lock());
        self.labels.add_tag(tag);
    }

    /// Adds the records of `next` to the group. The last of them takes the place of this record.
    pub fn extend_group(&mut self, mut next: Self) {
        let mut preceding = std::mem::take(&mut self.labels.preceding);
        let between = std::mem::take(&mut next.labels.preceding);
        preceding.push(std::mem::replace(self, next));
        preceding.extend(between);
        self.labels.preceding = preceding;
    }

    /// All records of the group in order, or only this record.
    #[inline]
    pub fn members(&self) -> impl Iterator<Item = &Self> {
        self.labels.preceding.iter().chain([self])
    }

    /// Whether any member has a write or read lock.
    #[inline]
    pub fn checks_locks(&self) -> bool {
        self.members().any(|member| member.locks.iter().any(|(kind, _)| kind.checks()))
    }

    /// The write and read locks of all members. A member's aliases follow its locks, as bare ids.
    pub fn checked_locks(&self) -> impl Iterator<Item = PartitionLocalLock> {
        self.members().flat_map(|member| {
            let locks = member.locks.iter().enumerate().map(|(index, &(kind, id))| {
                (kind, PartitionLocalLock { id, digest: member.labels.digest(index), alias: None })
            });
            let aliases = member.labels.aliases(&member.locks).map(|(kind, id)| (kind, id.into()));
            locks.chain(aliases).filter(|(kind, _)| kind.checks()).map(|(_, lock)| lock)
        })
    }

    /// The ids by which a server detects conflicts: the locks of all members, and their aliases.
    #[doc(hidden)]
    pub fn stored_locks(&self) -> impl Iterator<Item = (LockKind, LockId)> {
        self.members().flat_map(|member| {
            member.locks.iter().copied().chain(member.labels.aliases(&member.locks))
        })
    }

    /// The length of the data of all members.
    #[inline]
    pub fn data_bytes(&self) -> usize {
        self.members().map(|member| member.data.len()).sum()
    }
}
