//! Decodes and verifies one journal batch. A corrupt batch is decoded from its seal, the separately stored copy of its
//! entry table.

use bytes::{Buf, Bytes};
use waltz_protocol::planted::Planted;

use super::batch::{BATCH_HEADER_BYTES, BatchHeader, TABLE_ENTRY_BYTES, entry_checksum};
use super::damage::BatchFault;
use super::found::FoundEntry;
use super::layout::{BLOCK_BYTES, Layout, align};
use super::seal::{Seal, Sectors, encode_seal};
use super::segment::{Identity, SegmentEnd};
use super::{Place, SegmentHeader};
use crate::planted::ReplicaBug;

/// A segment's bytes, and the identity that distinguishes its batches from stale ones.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contents<'a> {
    pub(super) layout: Layout,
    pub(super) identity: Identity,
    pub(super) bytes: &'a [u8],
    pub(super) planted: Planted,
}

/// A decoded batch.
#[derive(Debug)]
pub(super) struct Decoded<'a> {
    pub(super) number: u64,
    pub(super) offset: u32,
    pub(super) length: u32,
    pub(super) entries: Vec<FoundEntry<'a>>,
    /// The position after the batch.
    pub(super) end: SegmentEnd,
}

/// A batch's location and entry table.
#[derive(Debug, Clone, Copy)]
struct Extent<'a> {
    number: u64,
    offset: u32,
    length: u32,
    entries: u32,
    table: &'a [u8],
    /// Whether the table comes from the seal. It is then known to be intact, even if the bodies are not.
    is_sealed: bool,
}

impl<'a> Contents<'a> {
    /// Wraps the bytes of a segment that has this header.
    pub(super) fn new(
        header: &SegmentHeader,
        identity: Identity,
        bytes: &'a [u8],
        planted: Planted,
    ) -> Self {
        Self { layout: header.layout, identity, bytes, planted }
    }

    /// The batch that starts at `start` and ends at `limit` or before, if all of it is valid.
    pub(super) fn batch(self, start: SegmentEnd, limit: u32) -> Result<Decoded<'a>, BatchFault> {
        let header = self.header(start, limit)?;
        self.entries(header.previous, self.extent(&header)?)
    }

    /// Decodes the batch at `start` from `seal`, which must belong to it. Bodies that don't match the seal's checksums
    /// are marked as damaged.
    pub(super) fn sealed_batch(
        self,
        start: SegmentEnd,
        seal: &Seal<'a>,
    ) -> Result<Decoded<'a>, BatchFault> {
        let &Seal { number, offset, length, entries, table, .. } = seal;
        let extent = Extent { number, offset, length, entries, table, is_sealed: true };
        self.entries(start.chain, extent)
    }

    /// Re-encodes the seal of the valid batch at `start`. Returns the seal's offset and bytes.
    pub(super) fn seal_again(
        self,
        start: SegmentEnd,
        limit: u32,
    ) -> Result<(u32, Bytes), BatchFault> {
        let header = self.header(start, limit)?;
        let extent = self.extent(&header)?;
        let mut sectors = Sectors::default();
        sectors.add(&self.bytes[header.offset as usize..][..header.length as usize]);
        let seal = encode_seal(self.identity, &header, sectors.finish(), extent.table);
        Ok((header.seal_offset, seal))
    }

    /// The valid header of the batch at `start`.
    fn header(self, start: SegmentEnd, limit: u32) -> Result<BatchHeader, BatchFault> {
        let room = &self.bytes[start.offset as usize..limit as usize];
        if self.planted.has(ReplicaBug::OldBytesRevive)
            && let Some(header) = BatchHeader::parse(room)
            && header.offset == start.offset
            && header.length as usize <= room.len()
        {
            return Ok(header);
        }
        let header = BatchHeader::decode(room, self.identity).ok_or(BatchFault::Header)?;
        let lane = self.layout.lane(header.number);
        let seal_end = header.seal_offset.checked_add(header.seal_length);
        if (header.number, header.offset) != (start.next_batch, start.offset)
            || header.previous != start.chain
            || header.seal_offset < lane.start
            || seal_end.is_none_or(|end| end > lane.end)
        {
            return Err(BatchFault::Order);
        }
        if header.length as usize > room.len() {
            return Err(BatchFault::Table);
        }
        Ok(header)
    }

    fn extent(self, header: &BatchHeader) -> Result<Extent<'a>, BatchFault> {
        let &BatchHeader { number, offset, length, entries, .. } = header;
        let batch = &self.bytes[offset as usize..][..length as usize];
        let table_end = BATCH_HEADER_BYTES + header.table as usize;
        let table = batch.get(BATCH_HEADER_BYTES..table_end).ok_or(BatchFault::Table)?;
        Ok(Extent { number, offset, length, entries, table, is_sealed: false })
    }

    fn entries(self, previous: u32, extent: Extent<'a>) -> Result<Decoded<'a>, BatchFault> {
        let Extent { number, offset, length, mut table, is_sealed, .. } = extent;
        if extent.entries as usize > table.len() / TABLE_ENTRY_BYTES {
            return Err(BatchFault::Table);
        }
        let batch = self.bytes.get(offset as usize..).and_then(|rest| rest.get(..length as usize));
        let mut bodies = batch
            .and_then(|batch| batch.get(BATCH_HEADER_BYTES + table.len()..))
            .ok_or(BatchFault::Table)?;
        let mut chain = previous;
        let mut entries = Vec::with_capacity(extent.entries as usize);
        for index in 0..extent.entries {
            let row = Row::split_off(&mut table).ok_or(BatchFault::Table)?;
            let body_offset = offset + length - bodies.len() as u32;
            let body = bodies.split_off(..row.body_length as usize).ok_or(BatchFault::Table)?;
            let computed = entry_checksum(chain, offset, index, row.head, body);
            let is_damaged = computed != row.checksum;
            if is_damaged && !is_sealed {
                return Err(BatchFault::Entry { index, found: row.checksum, computed });
            }
            let Ok((head, [])) = postcard::take_from_bytes(row.head) else {
                return Err(BatchFault::Unknown { index });
            };
            let place = Place {
                segment: self.identity.segment,
                offset: body_offset,
                length: row.body_length,
            };
            entries.push(FoundEntry {
                head,
                place: (row.body_length > 0).then_some(place),
                body: if is_damaged { &[] } else { body },
                is_damaged: is_damaged && !body.is_empty(),
            });
            chain = row.checksum;
        }
        if !table.is_empty() || !bodies.is_empty() {
            return Err(BatchFault::Table);
        }
        let end = SegmentEnd {
            offset: offset + align(length as usize, BLOCK_BYTES) as u32,
            chain,
            next_batch: number.wrapping_add(1),
        };
        Ok(Decoded { number, offset, length, entries, end })
    }
}

/// One row of a batch's entry table.
#[derive(Debug)]
struct Row<'a> {
    head: &'a [u8],
    body_length: u32,
    checksum: u32,
}

impl<'a> Row<'a> {
    /// Removes the first row from `table` and returns it.
    fn split_off(table: &mut &'a [u8]) -> Option<Self> {
        let mut fixed = table.split_off(..TABLE_ENTRY_BYTES)?;
        let head_length = fixed.get_u32_le();
        let body_length = fixed.get_u32_le();
        let head = table.split_off(..head_length as usize)?;
        Some(Self { head, body_length, checksum: fixed.get_u32_le() })
    }
}
