//! A cache for the verified roots, directories and blocks of tables, with second-chance (clock) eviction.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use waltz_protocol::codec::by_number::ByNumber;

use super::TableName;

/// The approximate memory overhead of a cached item, in bytes.
const OVERHEAD: u64 = 256;

/// Identifies a root, directory or block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BlockKey {
    pub(super) table: TableName,
    /// Where the block is, and its checksum. All three are zero for a root.
    pub(super) file: u32,
    pub(super) offset: u32,
    pub(super) checksum: u32,
}

impl Hash for BlockKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.table.origin ^ self.table.upto.count() ^ u64::from(self.checksum));
    }
}

/// A cache of bounded size.
#[derive(Debug, Clone, Default)]
pub struct BlockCache {
    /// Each item's bytes, and whether the item was used since the clock's hand last passed it.
    items: ByNumber<BlockKey, (Bytes, bool)>,
    round: VecDeque<BlockKey>,
    bytes: u64,
    bound: u64,
}

impl BlockCache {
    /// The cache's memory use, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Sets the memory limit, which is enforced at the next insertion. The initial limit is 0.
    pub fn set_bound(&mut self, bytes: u64) {
        self.bound = bytes;
    }

    /// Evicts all items of the tables that `is_gone` selects.
    pub fn forget(&mut self, is_gone: impl Fn(&TableName) -> bool) {
        self.round.retain(|key| {
            let removed = is_gone(&key.table).then(|| self.items.remove(key)).flatten();
            removed.map(|(bytes, _)| self.bytes -= size(&bytes)).is_none()
        });
    }

    pub(super) fn has_room_for(&self, bytes: u64) -> bool {
        self.bytes + bytes <= self.bound
    }

    pub(super) fn get(&mut self, key: &BlockKey) -> Option<Bytes> {
        let (bytes, is_used) = self.items.get_mut(key)?;
        *is_used = true;
        Some(bytes.clone())
    }

    pub(super) fn insert(&mut self, key: BlockKey, bytes: &[u8]) {
        self.bytes += size(bytes);
        // A slice would keep all of its buffer alive.
        match self.items.insert(key, (Bytes::copy_from_slice(bytes), false)) {
            Some((replaced, _)) => self.bytes -= size(&replaced),
            None => self.round.push_back(key),
        }
        while self.bytes > self.bound {
            let key = self.round.pop_front().expect("some item takes these bytes");
            let (bytes, is_used) =
                self.items.get_mut(&key).expect("the round has only cached items");
            if std::mem::take(is_used) {
                self.round.push_back(key);
            } else {
                self.bytes -= size(bytes);
                self.items.remove(&key);
            }
        }
    }
}

fn size(bytes: &[u8]) -> u64 {
    bytes.len() as u64 + OVERHEAD
}
