//! The bundle format: small records with consecutive ids share one checksum, and each record's header fields are
//! delta-encoded against the previous record.
//!
//! ```text
//!  0  length    u32  whole bundle, this field included; the highest bit is set      little-endian
//!  4  checksum  u32  CRC32C of everything that follows
//!  8  id        u64  of its first record
//! 16  count     u16  how many records
//! 18  version   u16  (5)
//! 20  records
//!
//! record:  flags u8, one bit per group of fields; omitted fields are as in the previous record
//!          1  client u64, generation, partition, sequence u64; without it the sequence is one more
//!          2  header u32
//!          4  computed: difference from the one before
//!          8  time: difference from the one before
//!         16  writes, reads, appends: how many locks; without it there are none
//!         32  the body begins with labels
//!          length of the body; the body: locks, labels and data, as in a record by itself
//! ```
//!
//! Numbers without a stated width are varints. Before the first record all numbers are 0, and there is no timestamp.
//! Differences are zigzag-encoded: twice the absolute value, minus one if negative.
//!
//! Records with up to 4 KiB of locks, labels and data are bundled. A bundle accepts no more records once it reaches 16
//! KiB, and no more records with locks from 2 KiB on. That bounds how much is copied to send part of a bundle to a
//! client, and how much one corrupt byte makes unreadable until the replica is repaired. A record of 100 bytes takes
//! 102 to 103 bytes in a bundle, and 172 in the plain format.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use super::labels::LabelsView;
use super::{Body, RecordError, RecordHead, RecordView, u16_at, u32_at, u64_at};
use crate::codec::crc::crc32c;
use crate::codec::varint;
use crate::id::{ClientId, Generation, Mark, PartitionId, ReqId, TransactionId};
use crate::time::WallTime;

/// Set in the length of a bundle, and never in that of a record by itself.
const IS_BUNDLE: u32 = 1 << 31;
const HEAD_BYTES: usize = 20;
/// The version that a bundle's records have.
const VERSION: u16 = 5;
/// A bundle of this size accepts no more records. Slicing a bundle copies it, and corruption loses all of it.
const FULL_BYTES: usize = 16 << 10;
/// One that is as long takes no record with locks: a search reads and verifies a whole bundle for each match.
const FULL_FOR_LOCKS: usize = 2 << 10;
/// Records with longer bodies gain nothing by being in a bundle.
pub(super) const LONGEST_BODY: usize = 4 << 10;
/// Most bytes of a record before its body.
const LONGEST_HEAD: usize = 64;

const CALLER: u8 = 1;
const HEADER: u8 = 2;
const COMPUTED: u8 = 4;
const TIME: u8 = 8;
const LOCKS: u8 = 16;
const LABELS: u8 = 32;
const KNOWN: u8 = CALLER | HEADER | COMPUTED | TIME | LOCKS | LABELS;

/// Whether a bundle begins here, and not a record by itself.
pub(super) fn begins(bytes: &[u8]) -> bool {
    bytes.len() >= 4 && u32_at(bytes, 0) & IS_BUNDLE != 0
}

/// What the bundle that begins here says of its length and the number of its records, if so much is there.
pub(super) fn extent(bytes: &[u8]) -> Option<(usize, u32)> {
    let length = (u32_at(bytes.get(..HEAD_BYTES)?, 0) & !IS_BUNDLE) as usize;
    (HEAD_BYTES..=bytes.len()).contains(&length).then(|| (length, u16_at(bytes, 16).into()))
}

/// A bundle that is being written, at the end of a buffer.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct OpenBundle {
    start: usize,
    count: u16,
    last: RecordHead,
}

impl OpenBundle {
    /// Begins a bundle with this record.
    pub(super) fn begin(head: &RecordHead, body: Body<'_>, out: &mut BytesMut) -> Self {
        let start = out.len();
        out.put_bytes(0, HEAD_BYTES);
        out[start + 8..start + 16].copy_from_slice(&head.id.0.to_le_bytes());
        out[start + 18..start + 20].copy_from_slice(&VERSION.to_le_bytes());
        write(&RecordHead::NONE, head, body, out);
        Self { start, count: 1, last: *head }
    }

    /// Where it begins in its buffer.
    pub(super) fn start(&self) -> usize {
        self.start
    }

    /// Adds the record of the next id, if it may be in this bundle.
    #[inline(always)]
    pub(super) fn add(&mut self, head: &RecordHead, body: Body<'_>, out: &mut BytesMut) -> bool {
        let full = if head.lock_count() > 0 { FULL_FOR_LOCKS } else { FULL_BYTES };
        let is_full = out.len() - self.start >= full || self.count == u16::MAX;
        let loses_time = self.last.time.is_some() && head.time.is_none();
        if is_full || loses_time {
            return false;
        }
        write(&self.last, head, body, out);
        self.count += 1;
        self.last = *head;
        true
    }

    /// Writes down its length, count and checksum.
    pub(super) fn finish(self, out: &mut BytesMut) {
        let bundle = &mut out[self.start..];
        let length = bundle.len() as u32 | IS_BUNDLE;
        bundle[..4].copy_from_slice(&length.to_le_bytes());
        bundle[16..18].copy_from_slice(&self.count.to_le_bytes());
        let checksum = crc32c(&bundle[8..]);
        bundle[4..8].copy_from_slice(&checksum.to_le_bytes());
    }
}

/// Appends a record as its difference from the one before.
fn write(before: &RecordHead, head: &RecordHead, body: Body<'_>, out: &mut BytesMut) {
    let mut told = 0;
    let mut fixed = [0; LONGEST_HEAD];
    let mut left = &mut fixed[1..];
    if head.req_id != following(&before.req_id) {
        told |= CALLER;
        left.put_u64_le(head.req_id.client.0);
        varint::write(&mut left, head.req_id.generation.0);
        varint::write(&mut left, head.req_id.partition.0.into());
        left.put_u64_le(head.req_id.sequence);
    }
    if head.header != before.header {
        told |= HEADER;
        left.put_u32_le(head.header);
    }
    if head.computed_at != before.computed_at {
        told |= COMPUTED;
        let now = head.computed_at.count();
        let then = before.computed_at.count();
        varint::write(&mut left, varint::zigzag(now.wrapping_sub(then) as i64));
    }
    if let Some(time) = head.time.filter(|_| head.time != before.time) {
        told |= TIME;
        let then = before.time.map_or(0, |time| time.0);
        varint::write(&mut left, varint::zigzag(time.0.wrapping_sub(then) as i64));
    }
    if head.lock_count() > 0 {
        told |= LOCKS;
        head.locks.iter().for_each(|count| varint::write(&mut left, u64::from(*count)));
    }
    if head.labels_bytes > 0 {
        told |= LABELS;
    }
    let body_bytes = body.bytes();
    varint::write(&mut left, body_bytes as u64);
    let length = LONGEST_HEAD - left.len();
    fixed[0] = told;
    // A copy of a known length needs no call.
    match length {
        2 => out.put_slice(&[told, body_bytes as u8]),
        3 => out.put_slice(&fixed[..3]),
        _ => out.put_slice(&fixed[..length]),
    }
    if !body.locks_and_labels.is_empty() {
        out.put_slice(body.locks_and_labels);
    }
    if !body.data.is_empty() {
        out.put_slice(body.data);
    }
}

/// The next attempt of the same client.
#[inline]
fn following(req_id: &ReqId) -> ReqId {
    ReqId { sequence: req_id.sequence.wrapping_add(1), ..*req_id }
}

/// The records of a bundle that are still to be read.
#[derive(Debug, Clone)]
pub(super) struct Bundled<'a> {
    rest: &'a [u8],
    left: u16,
    count: u16,
    last: RecordHead,
}

impl<'a> Bundled<'a> {
    /// No records.
    pub(super) const NONE: Self = Self { rest: &[], left: 0, count: 0, last: RecordHead::NONE };

    /// The bundle at the start of `buffer`, and what follows it. Its records are verified as they are read.
    pub(super) fn parse(buffer: &'a [u8]) -> Result<(Self, &'a [u8]), RecordError> {
        let Some((length, _)) = extent(buffer) else {
            let said = buffer.first_chunk().map_or(0, |length| u32::from_le_bytes(*length));
            let need = ((said & !IS_BUNDLE) as usize).max(HEAD_BYTES);
            return Err(RecordError::Short { have: buffer.len(), need });
        };
        let found = u32_at(buffer, 4);
        let computed = crc32c(&buffer[8..length]);
        if found != computed {
            return Err(RecordError::Checksum { found, computed });
        }
        match u16_at(buffer, 18) {
            VERSION => Ok(Self::of_verified(buffer, length)),
            version => Err(RecordError::Version(version)),
        }
    }

    /// The same of a bundle that was verified before.
    pub(super) fn of_verified(buffer: &'a [u8], length: usize) -> (Self, &'a [u8]) {
        let (bundle, after) = buffer.split_at(length);
        let count = u16_at(bundle, 16);
        let id = TransactionId(u64_at(bundle, 8).wrapping_sub(1));
        let last = RecordHead { id, ..RecordHead::NONE };
        (Self { rest: &bundle[HEAD_BYTES..], left: count, count, last }, after)
    }

    /// The next record if it tells nothing but its length, as most do. [`Self::next`] would give the same.
    #[inline(always)]
    pub(super) fn next_alike(&mut self) -> Option<RecordView<'a>> {
        let (length, rest) = match *self.rest {
            [0, low @ ..0x80, ref rest @ ..] => (usize::from(low), rest),
            [0, low, high @ ..0x80, ref rest @ ..] => {
                (usize::from(low & 0x7f) | usize::from(high) << 7, rest)
            }
            _ => return None,
        };
        let (body, rest) = rest.split_at_checked(length)?;
        let left = self.left.checked_sub(1)?;
        let head = RecordHead {
            id: TransactionId(self.last.id.0.wrapping_add(1)),
            req_id: following(&self.last.req_id),
            locks: Default::default(),
            labels_bytes: 0,
            ..self.last
        };
        self.last.id = head.id;
        self.last.req_id.sequence = head.req_id.sequence;
        self.rest = rest;
        self.left = left;
        Some(RecordView::new(head, body))
    }

    /// The next record; none after the last one.
    pub(super) fn next(&mut self) -> Result<Option<RecordView<'a>>, RecordError> {
        if self.left == 0 {
            if !self.rest.is_empty() {
                let said = self.count.into();
                return Err(RecordError::Count { said, held: said + 1 });
            }
            return Ok(None);
        }
        let have = self.rest.len();
        let (told, length) = self.read_head().ok_or(RecordError::Short { have, need: have + 1 })?;
        if told & !KNOWN != 0 {
            return Err(RecordError::Version(told.into()));
        }
        let Some((body, rest)) = self.rest.split_at_checked(length) else {
            return Err(RecordError::Short { have: self.rest.len(), need: length });
        };
        let locks = self.last.lock_count();
        let Some(after_locks) = body.get(locks * 8..) else {
            return Err(RecordError::NoRoom { locks, length });
        };
        self.last.labels_bytes = match told & LABELS {
            0 => 0,
            _ => {
                let labels =
                    LabelsView::parse(after_locks).ok_or(RecordError::Labels { length })?;
                labels.encoded_bytes() as u32
            }
        };
        self.rest = rest;
        self.left -= 1;
        Ok(Some(RecordView::new(self.last, body)))
    }

    /// Takes in what the next record tells before its body: what that is, and how long the body is.
    fn read_head(&mut self) -> Option<(u8, usize)> {
        let rest = &mut self.rest;
        let last = &mut self.last;
        let told = *rest.split_off_first()?;
        last.id = TransactionId(last.id.0.wrapping_add(1));
        last.req_id = match told & CALLER {
            0 => following(&last.req_id),
            _ => ReqId {
                client: ClientId(fixed(rest)?),
                generation: Generation(varint::read(rest)?),
                partition: PartitionId(varint::read(rest)?.try_into().ok()?),
                sequence: fixed(rest)?,
            },
        };
        if told & HEADER != 0 {
            last.header = u32::from_le_bytes(*rest.split_off(..4)?.first_chunk()?);
        }
        if told & COMPUTED != 0 {
            let difference = varint::unzigzag(varint::read(rest)?) as u64;
            let count = last.computed_at.count().wrapping_add(difference);
            last.computed_at = Mark::before(TransactionId(count));
        }
        if told & TIME != 0 {
            let difference = varint::unzigzag(varint::read(rest)?) as u64;
            let then = last.time.map_or(0, |time| time.0);
            last.time = Some(WallTime(then.wrapping_add(difference)));
        }
        last.locks = Default::default();
        if told & LOCKS != 0 {
            for count in &mut last.locks {
                *count = varint::read(rest)?.try_into().ok()?;
            }
        }
        Some((told, varint::read(rest)?.try_into().ok()?))
    }
}

fn fixed(rest: &mut &[u8]) -> Option<u64> {
    rest.split_off(..8)?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}
