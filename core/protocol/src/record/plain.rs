//! The plain record format: one self-contained record with its own checksum.
//!
//! ```text
//!  0  length    u32  whole record, this field included        little-endian throughout
//!  4  checksum  u32  CRC32C of everything that follows
//!  8  id        u64  the transaction id; assigned by the server
//! 16  client    u64 ┐
//! 24  generation u64│ the ReqId
//! 32  partition u32 │
//! 36  header    u32 │ the application's own 32 bits
//! 40  sequence  u64 ┘  32 random bits above, drawn for each mount; below, the client's count of attempts
//! 48  computed  u64  the client's high-water mark: number of ids it had seen
//! 56  writes u16, reads u16, appends u16, version u16 (1 to 4)
//! 64  time      u64  in versions 2 and 4: when the server numbered it, in µs since 1970
//!  …  locks, 8 bytes each: writes, then reads, then appends; within a kind, aliases come last
//!  …  labels, in versions 3 and 4
//!  …  data
//! ```
//!
//! Clients send version 1 or 3, and a server that knows the time stores version 2 or 4.

use std::ops::RangeInclusive;

use bytes::{BufMut, BytesMut};

use super::labels::{LENGTH_BYTES, Labels, LabelsView};
use super::{Body, RecordError, RecordHead, RecordView, u16_at, u32_at, u64_at};
use crate::codec::crc::crc32c;
use crate::id::{ClientId, Generation, Mark, PartitionId, ReqId, TransactionId};
use crate::limits::{Limits, TIME_BYTES};
use crate::locks::{LockId, LockKind};
use crate::time::WallTime;

/// Length of the fixed part of a record as clients send it, in bytes: the shortest there is.
pub const HEADER_BYTES: usize = 64;

/// The versions of the format that there are.
const VERSIONS: RangeInclusive<u16> = 1..=4;

/// The version of a record that has these.
fn version(is_timed: bool, is_labelled: bool) -> u16 {
    1 + u16::from(is_timed) + 2 * u16::from(is_labelled)
}

fn is_timed(version: u16) -> bool {
    version.is_multiple_of(2)
}

fn is_labelled(version: u16) -> bool {
    version > 2
}

/// The record at the start of `buffer`, verified; and what follows it.
pub(super) fn parse(buffer: &[u8]) -> Result<(RecordView<'_>, &[u8]), RecordError> {
    if buffer.len() < HEADER_BYTES {
        return Err(RecordError::Short { have: buffer.len(), need: HEADER_BYTES });
    }
    let length = u32_at(buffer, 0) as usize;
    if length < HEADER_BYTES || length > buffer.len() {
        return Err(RecordError::Short { have: buffer.len(), need: length.max(HEADER_BYTES) });
    }
    let (bytes, rest) = buffer.split_at(length);
    let found = u32_at(bytes, 4);
    let computed = crc32c(&bytes[8..]);
    if found != computed {
        return Err(RecordError::Checksum { found, computed });
    }
    let version = u16_at(bytes, 62);
    if !VERSIONS.contains(&version) {
        return Err(RecordError::Version(version));
    }
    let locks = [56, 58, 60].map(|at| usize::from(u16_at(bytes, at))).iter().sum();
    let body_at = HEADER_BYTES + if is_timed(version) { TIME_BYTES } else { 0 };
    let Some(after_locks) = bytes.get(body_at + locks * 8..) else {
        return Err(RecordError::NoRoom { locks, length });
    };
    if is_labelled(version) && LabelsView::parse(after_locks).is_none() {
        return Err(RecordError::Labels { length });
    }
    Ok((of_verified(bytes, version), rest))
}

/// The record at the start of `buffer`, which was verified before, and what follows it.
pub(super) fn next(buffer: &[u8]) -> (RecordView<'_>, &[u8]) {
    let (bytes, rest) = buffer.split_at(u32_at(buffer, 0) as usize);
    (of_verified(bytes, u16_at(bytes, 62)), rest)
}

fn of_verified(bytes: &[u8], version: u16) -> RecordView<'_> {
    let (time, body) = match is_timed(version) {
        true => (Some(WallTime(u64_at(bytes, 64))), &bytes[HEADER_BYTES + TIME_BYTES..]),
        false => (None, &bytes[HEADER_BYTES..]),
    };
    let mut head = RecordHead {
        id: TransactionId(u64_at(bytes, 8)),
        req_id: ReqId {
            client: ClientId(u64_at(bytes, 16)),
            generation: Generation(u64_at(bytes, 24)),
            partition: PartitionId(u32_at(bytes, 32)),
            sequence: u64_at(bytes, 40),
        },
        header: u32_at(bytes, 36),
        computed_at: Mark::before(TransactionId(u64_at(bytes, 48))),
        time,
        locks: [u16_at(bytes, 56), u16_at(bytes, 58), u16_at(bytes, 60)],
        labels_bytes: 0,
    };
    if is_labelled(version) {
        head.labels_bytes = LENGTH_BYTES as u32 + u32_at(body, head.lock_count() * 8);
    }
    RecordView::new(head, body)
}

/// What a client asks to append.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct NewRecord<'a> {
    /// The attempt.
    pub req_id: ReqId,
    /// The application's 32 bits.
    pub header: u32,
    /// The client's high-water mark when it computed the transaction. By these eight bytes the log alone
    /// shows that no committed transaction conflicts with what it had not seen.
    pub computed_at: Mark,
    /// What it depends on, and what it changes.
    pub locks: &'a [(LockKind, LockId)],
    /// Texts beside the data, and the name of the event.
    pub labels: &'a Labels,
    /// The application's bytes.
    pub data: &'a [u8],
}

impl NewRecord<'_> {
    /// How long the record is, encoded, in bytes.
    #[inline]
    pub fn encoded_bytes(&self) -> usize {
        let locks = self.labels.stored_locks(self.locks);
        HEADER_BYTES + locks * 8 + self.labels.encoded_bytes(locks) + self.data.len()
    }

    /// Appends the encoded record to `out`, with no id yet: the server assigns it.
    ///
    /// # Errors
    /// [`RecordError::TooLong`] or [`RecordError::Locks`] when it is over a limit; `out` is
    /// untouched then.
    pub fn encode(&self, limits: &Limits, out: &mut BytesMut) -> Result<(), RecordError> {
        let head = self.head(limits)?;
        let mut before_data = BytesMut::new();
        self.encode_before_data(&mut before_data);
        write(&head, Body { locks_and_labels: &before_data, data: self.data }, out);
        Ok(())
    }

    /// What it says beside its locks, labels and data, if it is within the limits.
    #[inline(always)]
    pub fn head(&self, limits: &Limits) -> Result<RecordHead, RecordError> {
        let locks = self.labels.stored_locks(self.locks);
        let mut length = self.encoded_bytes();
        // Lock digests don't count towards the limit, as long as the record fits a frame.
        if length > limits.record as usize && length + TIME_BYTES <= limits.frame_payload as usize {
            length -= self.labels.encoded_bytes(locks) - self.labels.text_bytes();
        }
        if length > limits.record as usize {
            return Err(RecordError::TooLong { length, limit: limits.record });
        }
        let limit = limits.locks.min(u32::from(u16::MAX));
        if locks > limit as usize {
            return Err(RecordError::Locks { locks, limit });
        }
        Ok(RecordHead {
            req_id: self.req_id,
            header: self.header,
            computed_at: self.computed_at,
            locks: LockKind::ALL.map(|kind| self.locks_of(kind).count() as u16),
            labels_bytes: self.labels.encoded_bytes(locks) as u32,
            ..RecordHead::NONE
        })
    }

    /// Appends its locks and labels.
    pub(super) fn encode_before_data(&self, out: &mut BytesMut) {
        for lock in LockKind::ALL.into_iter().flat_map(|kind| self.locks_of(kind)) {
            out.put_u64_le(lock.0);
        }
        self.labels.encode(self.locks, out);
    }

    fn locks_of(&self, kind: LockKind) -> impl Iterator<Item = LockId> {
        let stored = self.locks.iter().copied().chain(self.labels.aliases(self.locks));
        stored.filter(move |(one, _)| *one == kind).map(|(_, lock)| lock)
    }
}

/// Copies a verified record to the end of a run and gives it its id, and the time if there is one.
/// A record keeps no time that it came with: only a server gives it one.
pub fn append_with_id(
    record: &RecordView<'_>,
    id: TransactionId,
    time: Option<WallTime>,
    run: &mut BytesMut,
) {
    write(&RecordHead { id, time, ..record.head }, record.split(), run);
}

/// Appends a record.
pub(super) fn write(head: &RecordHead, body: Body<'_>, out: &mut BytesMut) {
    let start = out.len();
    out.reserve(head.plain_bytes(body.bytes()));
    write_fixed(head, out);
    out.put_slice(body.locks_and_labels);
    out.put_slice(body.data);
    finish(&mut out[start..]);
}

/// Appends what comes before the body, without length and checksum.
fn write_fixed(head: &RecordHead, out: &mut BytesMut) {
    // Written in one call, because each `put` checks the capacity again.
    let mut fixed = [0; HEADER_BYTES + TIME_BYTES];
    fixed[8..16].copy_from_slice(&head.id.0.to_le_bytes());
    fixed[16..24].copy_from_slice(&head.req_id.client.0.to_le_bytes());
    fixed[24..32].copy_from_slice(&head.req_id.generation.0.to_le_bytes());
    fixed[32..36].copy_from_slice(&head.req_id.partition.0.to_le_bytes());
    fixed[36..40].copy_from_slice(&head.header.to_le_bytes());
    fixed[40..48].copy_from_slice(&head.req_id.sequence.to_le_bytes());
    fixed[48..56].copy_from_slice(&head.computed_at.count().to_le_bytes());
    for (count, at) in head.locks.iter().zip(fixed[56..62].as_chunks_mut().0) {
        *at = count.to_le_bytes();
    }
    let version = version(head.time.is_some(), head.labels_bytes > 0);
    fixed[62..64].copy_from_slice(&version.to_le_bytes());
    match head.time {
        Some(time) => {
            fixed[HEADER_BYTES..].copy_from_slice(&time.0.to_le_bytes());
            out.put_slice(&fixed);
        }
        None => out.put_slice(&fixed[..HEADER_BYTES]),
    }
}

/// Writes down a record's length and checksum.
pub(super) fn finish(record: &mut [u8]) {
    let length = record.len() as u32;
    record[..4].copy_from_slice(&length.to_le_bytes());
    let checksum = crc32c(&record[8..]);
    record[4..8].copy_from_slice(&checksum.to_le_bytes());
}
