//! Version 2 of the archive object format: an index, followed by records in small compressed blocks. A reader needs two
//! requests, one for the index and one for the blocks that it wants. All numbers are little-endian.
//!
//! ```text
//!  0  magic      "WALTZARC"
//!  8  version    u32 (2)
//! 12  partition  u32
//! 16  creation   u64  which log of that number
//! 24  first      u64  the id of the first record
//! 32  blocks     u32  how many there are
//! 36  for each block, 24 bytes:
//!       records   u32  how many it has
//!       unpacked  u32  their bytes
//!       stored    u32  the block's bytes
//!       checksum  u32  CRC32C of the block
//!       time      u64  of its first record, in µs since 1970; 0 if that has none
//!  …  checksum   u32  CRC32C of everything before
//!     blocks, end to end: each is one frame of zstd, of records as a run has them: plain or in bundles
//! ```
//!
//! A block ends with the record or bundle that brings it to 128 KiB. A thread yields after it compresses (`packer.rs`)
//! or decompresses a block, because it shares the CPUs with appends.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use waltz_core::codec::crc::crc32c;
use waltz_core::id::TransactionId;
use waltz_core::log::archiving::MAX_MERGED_BYTES;
use waltz_core::record::{Encoding, RecordView, Run, RunWriter, parse, said_extent};
use waltz_core::time::WallTime;
use zstd::bulk::Decompressor;

use crate::format::object::{ArchiveObject, LogName, MAGIC, PIECE_BYTES};
use crate::format::packer::{Packer, Packing, Press};
use crate::format::stream::{LONGEST_RECORD, StreamError};
use crate::format::verified::{Seams, VerifiedObject};

pub(crate) const VERSION: u32 = 2;
const BLOCK_BYTES: usize = 128 << 10;
/// A bundle of this size gains little from being merged with others.
const LONG_BUNDLE: usize = 2 << 10;
const FIXED_BYTES: usize = 36;
const ENTRY_BYTES: usize = 24;
/// The limit on an object's uncompressed records. A larger size means corruption, and nothing is allocated for it.
const MAX_OBJECT_BYTES: usize = 4 * PIECE_BYTES;
const _: () = assert!(MAX_MERGED_BYTES <= MAX_OBJECT_BYTES as u64);
/// An object's index always fits in this many leading bytes.
pub(crate) const HEAD_BYTES: u64 = 32 << 10;
const _: () = assert!((MAX_OBJECT_BYTES / BLOCK_BYTES + 3) * ENTRY_BYTES < HEAD_BYTES as usize);

/// Writes the blocks of an object.
pub(crate) struct BlockWriter {
    head: Vec<u8>,
    blocks: Vec<u8>,
    /// The first records of the next block, and how many they are.
    begun: (Vec<u8>, u32),
    /// The others, which are being bundled.
    open: RunWriter,
    /// The uncompressed size of the earlier blocks.
    unpacked: u64,
    packer: Packer,
    /// The last of these blocks, which are not in the object yet.
    packing: VecDeque<Arc<Packing>>,
    /// For those that the packer has not got to.
    press: Press,
}

impl std::fmt::Debug for BlockWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BlockWriter").finish_non_exhaustive()
    }
}

impl BlockWriter {
    /// Begins an object with these fields: partition, creation and first id.
    pub(crate) fn new(fields: &[u8], packer: Packer) -> Self {
        let head = [&MAGIC[..], &VERSION.to_le_bytes(), fields, &[0; 4]].concat();
        let open = RunWriter::new(Encoding::Bundled);
        Self {
            head,
            blocks: Vec::new(),
            begun: (Vec::new(), 0),
            open,
            unpacked: 0,
            packer,
            packing: VecDeque::new(),
            press: Press::new(),
        }
    }

    pub(crate) fn push(&mut self, record: &RecordView<'_>) {
        self.open.push(record, record.id(), record.time());
        self.end_block_if_full();
    }

    /// Long bundles are copied unchanged. Short bundles are merged, because each has a header of its own.
    pub(crate) fn push_run(&mut self, run: &Run) {
        let mut rest = &run.bytes[..];
        while let Some((length, count)) = said_extent(rest) {
            let bundle = rest.split_off(..length).expect("it is that long");
            if length < LONG_BUNDLE {
                parse(bundle).for_each(|record| self.push(&record.expect("a run is verified")));
            } else {
                self.end_bundle();
                self.begun.0.extend_from_slice(bundle);
                self.begun.1 += count;
                self.end_block_if_full();
            }
        }
    }

    /// How many bytes its records have.
    pub(crate) fn unpacked_bytes(&self) -> u64 {
        self.unpacked + self.block_bytes() as u64
    }

    fn block_bytes(&self) -> usize {
        self.begun.0.len() + self.open.encoded_bytes()
    }

    fn end_bundle(&mut self) {
        self.begun.1 += self.open.count();
        self.begun.0.extend_from_slice(&self.open.finish_bytes());
    }

    fn end_block_if_full(&mut self) {
        if self.block_bytes() >= BLOCK_BYTES {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        self.end_bundle();
        let room = Vec::with_capacity(self.begun.0.capacity().min(2 * BLOCK_BYTES));
        let (records, count) = std::mem::replace(&mut self.begun, (room, 0));
        self.unpacked += records.len() as u64;
        self.packing.push_back(self.packer.begin(records, count));
        self.add_blocks(self.packer.lead());
    }

    /// Adds the blocks that are packed, and packs others until only so many are left.
    fn add_blocks(&mut self, left: usize) {
        while let Some(next) = self.packing.front() {
            let block = match next.take() {
                Some(block) => block,
                None if self.packing.len() > left => self.press.pack(next),
                None => return,
            };
            let time = parse(&next.records).next().and_then(|first| first.ok()?.time());
            self.head.put_u32_le(next.count);
            self.head.put_u32_le(next.records.len() as u32);
            self.head.put_u32_le(block.len() as u32);
            self.head.put_u32_le(crc32c(&block));
            self.head.put_u64_le(time.map_or(0, |time| time.0));
            self.blocks.extend_from_slice(&block);
            self.packing.pop_front();
        }
    }

    pub(crate) fn end(mut self) -> Vec<u8> {
        if self.block_bytes() > 0 {
            self.end_block();
        }
        self.add_blocks(0);
        let mut bytes = self.head;
        let count = ((bytes.len() - FIXED_BYTES) / ENTRY_BYTES) as u32;
        bytes[32..FIXED_BYTES].copy_from_slice(&count.to_le_bytes());
        bytes.put_u32_le(crc32c(&bytes));
        bytes.extend_from_slice(&self.blocks);
        bytes
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Block {
    ids: ArchiveObject,
    unpacked: usize,
    /// Where it is in the object.
    place: Range<u64>,
    checksum: u32,
    /// Of its first record.
    time: Option<WallTime>,
}

/// The index of an object, verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Index {
    log: LogName,
    /// One at least.
    blocks: Vec<Block>,
}

impl Index {
    /// Parses the index from an object's first bytes. Returns `None` if the object has another format.
    pub(crate) fn parse(
        log: LogName,
        object: ArchiveObject,
        head: &[u8],
    ) -> Result<Option<Self>, StreamError> {
        let damaged =
            |offset: usize, reason| StreamError::Damaged { offset: offset as u64, reason };
        let cut_short = || damaged(head.len(), "its index is cut short".to_owned());
        if !head.starts_with(&[&MAGIC[..], &VERSION.to_le_bytes()].concat()) {
            return Ok(None);
        }
        let count = u32_at(head.get(..FIXED_BYTES).ok_or_else(cut_short)?, 32) as usize;
        let end = count.saturating_mul(ENTRY_BYTES).saturating_add(FIXED_BYTES);
        let (index, rest) = head.split_at_checked(end).ok_or_else(cut_short)?;
        if u32_at(rest.get(..4).ok_or_else(cut_short)?, 0) != crc32c(index) {
            let reason = "the checksum of its index is not what was written".to_owned();
            return Err(damaged(end, reason));
        }
        object.check_fields(log, *index[12..].first_chunk().expect("the fixed part is there"))?;
        let mut blocks = Vec::new();
        let mut records = 0;
        let mut offset = end as u64 + 4;
        let mut left = MAX_OBJECT_BYTES;
        for entry in index[FIXED_BYTES..].as_chunks::<ENTRY_BYTES>().0 {
            let [held, unpacked, stored, checksum] = [0, 4, 8, 12].map(|at| u32_at(entry, at));
            let most = left.min(BLOCK_BYTES + LONGEST_RECORD as usize);
            if held == 0 || unpacked as usize > most || stored as usize > 2 * most {
                let reason =
                    format!("invalid block: {held} records, {unpacked} bytes, {stored} compressed");
                return Err(damaged(FIXED_BYTES, reason));
            }
            let first = TransactionId(object.first.0.saturating_add(records));
            let ids = ArchiveObject {
                first,
                last: TransactionId(first.0.saturating_add(held as u64 - 1)),
            };
            let place = offset..offset + u64::from(stored);
            let unpacked = unpacked as usize;
            records += u64::from(held);
            offset = place.end;
            left -= unpacked;
            let time = u64::from(u32_at(entry, 16)) | u64::from(u32_at(entry, 20)) << 32;
            let time = (time > 0).then_some(WallTime(time));
            blocks.push(Block { ids, unpacked, place, checksum, time });
        }
        object.check_count(records)?;
        Ok(Some(Self { log, blocks }))
    }

    /// When the object's first record was committed, if it says so.
    pub(crate) fn first_time(&self) -> Option<WallTime> {
        self.blocks[0].time
    }

    /// How many bytes the object's records have.
    pub(crate) fn unpacked_bytes(&self) -> usize {
        self.blocks.iter().map(|block| block.unpacked).sum()
    }

    /// The block with a record of the object, and as many after it as fit in so many bytes of records.
    pub(crate) fn from(&self, id: TransactionId, unpacked_bytes: usize) -> Range<usize> {
        let first = self.blocks.partition_point(|block| block.ids.last < id);
        let sums = self.blocks[first..].iter().scan(0, |sum, block| {
            *sum += block.unpacked;
            Some(*sum)
        });
        first..first + sums.take_while(|sum| *sum <= unpacked_bytes).count().max(1)
    }

    /// Where these blocks are in the object.
    pub(crate) fn place(&self, blocks: &Range<usize>) -> Range<u64> {
        self.blocks[blocks.start].place.start..self.blocks[blocks.end - 1].place.end
    }

    /// Verifies that bytes are these blocks and nothing more, and that each has the records that it should.
    pub(crate) fn unpack(
        &self,
        blocks: Range<usize>,
        bytes: &[u8],
    ) -> Result<VerifiedObject, StreamError> {
        let place = self.place(&blocks);
        let blocks = &self.blocks[blocks];
        if bytes.len() as u64 != place.end - place.start {
            let reason = format!("its blocks should end at byte {}", place.end);
            return Err(StreamError::Damaged { offset: place.start + bytes.len() as u64, reason });
        }
        let mut unpacked = vec![0; blocks.iter().map(|block| block.unpacked).sum()];
        let mut decompressor = Decompressor::new()?;
        let mut seams = Seams::beginning_at(0);
        let mut begin = 0;
        for block in blocks {
            let damaged = |reason| StreamError::Damaged { offset: block.place.start, reason };
            let stored = &bytes[(block.place.start - place.start) as usize..]
                [..(block.place.end - block.place.start) as usize];
            if crc32c(stored) != block.checksum {
                return Err(damaged("the checksum of a block is not what was written".to_owned()));
            }
            let records = &mut unpacked[begin..begin + block.unpacked];
            let length = decompressor.decompress_to_buffer(stored, records);
            if length.map_err(|error| damaged(error.to_string()))? != block.unpacked {
                return Err(damaged("a block is shorter than its index says".to_owned()));
            }
            begin += block.unpacked;
            self.check(block, records, &mut seams).map_err(damaged)?;
            std::thread::yield_now();
        }
        let ids =
            ArchiveObject { first: blocks[0].ids.first, last: blocks[blocks.len() - 1].ids.last };
        Ok(VerifiedObject::of_verified(ids, Bytes::from(unpacked), seams, bytes.len()))
    }

    /// Verifies a whole object, one block at a time, and keeps nothing of it.
    pub(crate) fn verify(&self, bytes: &[u8]) -> Result<(), StreamError> {
        let last = self.blocks.len() - 1;
        self.blocks.iter().enumerate().try_for_each(|(at, Block { place, .. })| {
            let end = if at == last { bytes.len() } else { bytes.len().min(place.end as usize) };
            self.unpack(at..at + 1, bytes.get(place.start as usize..end).unwrap_or_default())
                .map(drop)
        })
    }

    /// Whether these are the records of a block. It notes where they can be cut.
    fn check(&self, block: &Block, mut records: &[u8], seams: &mut Seams) -> Result<(), String> {
        let mut expected = block.ids.first.0;
        while !records.is_empty() {
            let (length, count) = said_extent(records).ok_or("a record is cut short")?;
            let mut plain_bytes = 0;
            for record in parse(&records[..length]) {
                let record = record.map_err(|error| error.to_string())?;
                let id = record.id();
                let partition = record.req_id().partition;
                if (id.0, partition) != (expected, self.log.partition) || id > block.ids.last {
                    return Err(format!("record {id} of {partition} is where {expected} belongs"));
                }
                expected += 1;
                plain_bytes += record.plain_bytes();
            }
            if count == 0 {
                return Err("a bundle has no records".to_owned());
            }
            seams.push(count.into(), length, plain_bytes);
            records = &records[length..];
        }
        match expected > block.ids.last.0 {
            true => Ok(()),
            false => Err(format!("a block ends before record {expected}")),
        }
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|index| bytes[at + index]))
}
