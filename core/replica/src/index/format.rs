//! Version 1 of the table format: a tree of three levels over entries that ascend by key and then by value. Numbers of
//! a stated width are little-endian.
//!
//! ```text
//! file 0, the root:
//!    0  magic      "WALTZIDX"
//!    8  version    u32 (1)
//!   12  partition  u32  these four fields must match the file's name
//!   16  first      u64  the id of the first transaction
//!   24  end        u64  the id after the last one
//!   32  origin     u64
//!   40  a pointer to each directory
//!    …  checksum   u32  CRC32C of everything before
//!
//! files 1, 2, …:   blocks, and then their directories
//! directory:       count u32; so many pointers to blocks; a Bloom filter of their keys, or nothing
//! block:           two varints for each entry: the difference from the previous key (at first 0), and the difference
//!                  from the previous value of the same key, or else from `first`, modulo 2^64
//! pointer:         key u64 and value u64 of the first entry; file u32; offset u32; length u32; CRC32C u32
//! ```
//!
//! Each checksum is stored in the parent, so bytes of another table or another position are detected too. `term.rs`
//! defines the keys of postings, and `core/io/src/index/extent.rs` the other entries that a node's tables have.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use waltz_protocol::codec::crc::crc32c;
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::codec::varint;

use super::{TableEntry, TableError, TableName};

const MAGIC: &[u8; 8] = b"WALTZIDX";
const VERSION: u32 = 1;
const POINTER_BYTES: usize = 32;
/// With this size and `FILTER_PROBES`, a Bloom filter has about one false positive in 800 keys.
const FILTER_BITS_PER_KEY: usize = 14;
const FILTER_PROBES: u64 = 8;

/// The position and checksum of a block or directory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pointer {
    pub(super) first: TableEntry,
    pub(super) file: u32,
    pub(super) offset: u32,
    pub(super) length: u32,
    pub(super) checksum: u32,
}

impl Pointer {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.first.0);
        out.put_u64_le(self.first.1);
        [self.file, self.offset, self.length, self.checksum]
            .into_iter()
            .for_each(|field| out.put_u32_le(field));
    }

    #[inline]
    fn decode(bytes: &[u8; POINTER_BYTES]) -> Self {
        let mut bytes = &bytes[..];
        let first = (bytes.get_u64_le(), bytes.get_u64_le());
        let [file, offset, length, checksum] = [(); 4].map(|()| bytes.get_u32_le());
        Self { first, file, offset, length, checksum }
    }

    pub(super) fn range(&self) -> Range<u64> {
        u64::from(self.offset)..u64::from(self.offset) + u64::from(self.length)
    }

    /// Extracts and verifies the pointer's target from `bytes`, which were read at `offset` of the target's file.
    pub(super) fn verify(
        &self,
        table: TableName,
        bytes: &Bytes,
        offset: u64,
    ) -> Result<Bytes, TableError> {
        let begin = u64::from(self.offset).checked_sub(offset);
        let target =
            begin.and_then(|begin| bytes.get(begin as usize..)?.get(..self.length as usize));
        match target.filter(|target| crc32c(target) == self.checksum) {
            Some(target) => Ok(bytes.slice_ref(target)),
            None => Err(TableError::Damaged(
                table,
                format!("wrong checksum at byte {} of file {}", self.offset, self.file),
            )),
        }
    }
}

/// The pointers of a root or directory.
#[derive(Debug, Clone, Default)]
pub(super) struct Pointers(pub(super) Bytes);

impl Pointers {
    pub(super) fn get(&self, index: usize) -> Option<Pointer> {
        self.0.as_chunks().0.get(index).map(Pointer::decode)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Pointer> {
        self.0.as_chunks().0.iter().map(Pointer::decode)
    }

    /// The indexes of the pointers whose targets may have entries from `low` up to `high`.
    pub(super) fn between(&self, low: TableEntry, high: TableEntry) -> Range<usize> {
        let begun =
            |entry| self.0.as_chunks().0.partition_point(|one| Pointer::decode(one).first <= entry);
        begun(low).saturating_sub(1)..begun(high)
    }
}

fn header(table: TableName) -> Vec<u8> {
    let mut header = MAGIC.to_vec();
    header.put_u32_le(VERSION);
    header.put_u32_le(table.partition.0);
    [table.after.count(), table.upto.count(), table.origin]
        .into_iter()
        .for_each(|field| header.put_u64_le(field));
    header
}

pub(super) fn encode_root(table: TableName, directories: &[u8]) -> Bytes {
    let mut root = header(table);
    root.put_slice(directories);
    root.put_u32_le(crc32c(&root));
    root.into()
}

pub(super) fn decode_root(table: TableName, bytes: &Bytes) -> Result<Pointers, TableError> {
    let damaged = |reason: &str| TableError::Damaged(table, reason.to_owned());
    let verified =
        bytes.split_last_chunk().filter(|(root, sum)| crc32c(root) == u32::from_le_bytes(**sum));
    let (root, _) = verified.ok_or_else(|| damaged("wrong checksum in file 0"))?;
    let pointers = root
        .strip_prefix(&header(table)[..])
        .ok_or_else(|| damaged("its header names another table or format"))?;
    Ok(Pointers(bytes.slice_ref(pointers)))
}

/// The pointers to some neighbouring blocks, and the filter of their keys.
#[derive(Debug)]
pub(super) struct Directory {
    pub(super) blocks: Pointers,
    filter: Bytes,
}

impl Directory {
    /// Encodes a directory. If `keys` is empty, the directory has no Bloom filter.
    pub(super) fn encode(blocks: &[Pointer], keys: &[u64]) -> Vec<u8> {
        let mut out = (blocks.len() as u32).to_le_bytes().to_vec();
        blocks.iter().for_each(|block| block.encode(&mut out));
        let begin = out.len();
        let length = (keys.len() * FILTER_BITS_PER_KEY).div_ceil(8);
        out.resize(begin + length, 0);
        for key in keys {
            probes(*key, length).for_each(|(byte, bit)| out[begin + byte] |= bit);
        }
        out
    }

    pub(super) fn decode(table: TableName, mut bytes: Bytes) -> Result<Self, TableError> {
        let length = bytes
            .try_get_u32_le()
            .ok()
            .and_then(|count| (count as usize).checked_mul(POINTER_BYTES));
        let length = length.filter(|length| *length <= bytes.len());
        let length = length
            .ok_or_else(|| TableError::Damaged(table, "a directory is cut short".to_owned()))?;
        Ok(Self { blocks: Pointers(bytes.split_to(length)), filter: bytes })
    }

    pub(super) fn may_have(&self, key: u64) -> bool {
        self.filter.is_empty()
            || probes(key, self.filter.len()).all(|(byte, bit)| self.filter[byte] & bit != 0)
    }
}

/// The bits that a key sets in a Bloom filter of `bytes` bytes, computed by double hashing.
fn probes(key: u64, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    let hash = stable_hash(key.to_le_bytes());
    (0..FILTER_PROBES).map(move |probe| {
        let position = hash.wrapping_add(probe * (hash >> 32)) as u32;
        let bit = (u64::from(position) * (bytes as u64 * 8)) >> 32;
        ((bit / 8) as usize, 1 << (bit % 8))
    })
}

/// Appends an entry to a block whose last entry is `previous`.
#[inline]
pub(super) fn encode_entry(
    table: &TableName,
    previous: Option<TableEntry>,
    (key, value): TableEntry,
    out: &mut Vec<u8>,
) {
    let base = table.after.count();
    let previous = previous.unwrap_or((0, base));
    varint::write(out, key - previous.0);
    varint::write(out, value.wrapping_sub(if key == previous.0 { previous.1 } else { base }));
}

/// Passes the entries of a block to `visit`, until that returns false.
#[inline]
pub(super) fn decode_block(
    table: TableName,
    mut block: &[u8],
    mut visit: impl FnMut(TableEntry) -> bool,
) -> Result<(), TableError> {
    let base = table.after.count();
    let mut key = 0_u64;
    let mut value = base;
    while !block.is_empty() {
        let Some((step, difference)) = varint::read(&mut block).zip(varint::read(&mut block))
        else {
            return Err(TableError::Damaged(table, "a block is cut short".to_owned()));
        };
        key = key.wrapping_add(step);
        value = difference.wrapping_add(if step == 0 { value } else { base });
        if !visit((key, value)) {
            break;
        }
    }
    Ok(())
}
