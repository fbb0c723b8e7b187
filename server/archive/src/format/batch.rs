//! Batches: objects with the new transactions of many partitions, so that one request archives all of them.
//!
//! ```text
//! PREFIX/batches/0-00001798270000000000-00000000000000c5.batch
//! ```
//!
//! The name has the batch's level, which each merge raises by one, the time at which its oldest part was written, in
//! microseconds since 1970, and a random number. No name is used twice. All numbers in the object are little-endian.
//!
//! ```text
//!  0  magic      "WALTZBAT"
//!  8  version    u32 (1)
//! 12  sections   u32  how many there are
//! 16  for each section, 36 bytes, ascending:
//!       partition  u32
//!       creation   u64
//!       first      u64  the id of its first transaction
//!       last       u64  the id of its last transaction
//!       length     u32  its bytes
//!       checksum   u32  CRC32C of these bytes
//!  …  checksum   u32  CRC32C of everything before
//!     sections, end to end: each has the format of a partition's own object (`blocks.rs`)
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use waltz_core::codec::crc::crc32c;
use waltz_core::id::{CreationId, PartitionId, TransactionId};
use waltz_core::time::WallTime;

use super::object::{ArchiveObject, LogName};
use super::stream::StreamError;

const MAGIC: [u8; 8] = *b"WALTZBAT";
const VERSION: u32 = 1;
const FIXED_BYTES: usize = 16;
const ENTRY_BYTES: usize = 36;

/// The encoded sections of a new batch.
pub(crate) type Sections = BTreeMap<(LogName, ArchiveObject), Bytes>;

/// The name of a batch. A merged batch sorts after its inputs, so a listing that runs beside a merge finds either.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchName {
    pub(crate) level: u8,
    pub(crate) since: WallTime,
    pub(crate) random: u64,
}

impl BatchName {
    pub(crate) fn parse(file: &str) -> Option<Self> {
        let (level, rest) = file.strip_suffix(".batch")?.split_once('-')?;
        let (since, random) = rest.split_once('-')?;
        let since = WallTime(since.parse().ok()?);
        let random = u64::from_str_radix(random, 16).ok()?;
        Some(Self { level: level.parse().ok()?, since, random })
            .filter(|name| name.to_string() == file)
    }
}

impl fmt::Display for BatchName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:020}-{:016x}.batch", self.level, self.since.0, self.random)
    }
}

/// An entry of a batch's index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) log: LogName,
    pub(crate) object: ArchiveObject,
    /// Its bytes within the batch.
    pub(crate) place: Range<u64>,
    checksum: u32,
}

impl Section {
    pub(crate) fn bytes(&self) -> u64 {
        self.place.end - self.place.start
    }

    /// Cuts the section out of the batch's bytes from `offset` on, and checks it.
    pub(crate) fn cut(&self, bytes: &Bytes, offset: u64) -> Result<Bytes, StreamError> {
        let place = (self.place.start - offset) as usize..(self.place.end - offset) as usize;
        if bytes.get(place.clone()).map(crc32c) == Some(self.checksum) {
            return Ok(bytes.slice(place));
        }
        let Self { log, object: ArchiveObject { first, last }, .. } = self;
        let reason = format!(
            "the checksum of transactions {first} to {last} of {log} is not what was written"
        );
        Err(StreamError::Damaged { offset: self.place.start, reason })
    }
}

pub(crate) fn encode(sections: &Sections) -> Bytes {
    let mut batch = MAGIC.to_vec();
    batch.put_u32_le(VERSION);
    batch.put_u32_le(sections.len() as u32);
    for ((log, object), bytes) in sections {
        batch.put_u32_le(log.partition.0);
        batch.put_u64_le(log.creation.0);
        batch.put_u64_le(object.first.0);
        batch.put_u64_le(object.last.0);
        batch.put_u32_le(bytes.len() as u32);
        batch.put_u32_le(crc32c(bytes));
    }
    batch.put_u32_le(crc32c(&batch));
    sections.values().for_each(|bytes| batch.extend_from_slice(bytes));
    batch.into()
}

/// The length of the index of a batch that begins with `head`.
pub(crate) fn index_bytes(head: &[u8]) -> Result<usize, StreamError> {
    let fields = head.get(..FIXED_BYTES).and_then(|fixed| fixed.strip_prefix(&MAGIC));
    let mut fields = fields.ok_or(StreamError::Magic)?;
    match fields.get_u32_le() {
        VERSION => Ok(FIXED_BYTES + fields.get_u32_le() as usize * ENTRY_BYTES + 4),
        found => Err(StreamError::Version { found, read: VERSION }),
    }
}

pub(crate) fn parse_index(head: &[u8]) -> Result<Vec<Section>, StreamError> {
    let damaged = |reason: &str| StreamError::Damaged {
        offset: FIXED_BYTES as u64,
        reason: reason.to_owned(),
    };
    let length = index_bytes(head)?;
    let (index, mut checksum) =
        head.get(..length).ok_or_else(|| damaged("its index is cut short"))?.split_at(length - 4);
    if checksum.get_u32_le() != crc32c(index) {
        return Err(damaged("the checksum of its index is not what was written"));
    }
    let mut sections = Vec::<Section>::new();
    let mut offset = length as u64;
    for entry in index[FIXED_BYTES..].as_chunks::<ENTRY_BYTES>().0 {
        let mut entry = entry.as_slice();
        let log = LogName {
            partition: PartitionId(entry.get_u32_le()),
            creation: CreationId(entry.get_u64_le()),
        };
        let object = ArchiveObject {
            first: TransactionId(entry.get_u64_le()),
            last: TransactionId(entry.get_u64_le()),
        };
        let ascends = sections.last().is_none_or(|last| (last.log, last.object) < (log, object));
        if !ascends || object.first > object.last || object.last.0 == u64::MAX {
            return Err(damaged("its index is out of order"));
        }
        let place = offset..offset + u64::from(entry.get_u32_le());
        offset = place.end;
        sections.push(Section { log, object, place, checksum: entry.get_u32_le() });
    }
    Ok(sections)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::VerifiedObject;
    use crate::testing::{LOG, test_object};

    const GOLDEN: &[u8] = include_bytes!("../../golden/1.batch");

    fn decode(bytes: &[u8]) -> Result<Sections, StreamError> {
        let bytes = Bytes::copy_from_slice(bytes);
        parse_index(&bytes)?
            .iter()
            .map(|one| Ok(((one.log, one.object), one.cut(&bytes, 0)?)))
            .collect()
    }

    #[test]
    fn the_first_version_is_read_and_written() {
        let sections = decode(GOLDEN).unwrap();
        assert_eq!(encode(&sections), GOLDEN);
        assert_eq!(sections.len(), 2);
        for (((log, name), bytes), data) in sections.into_iter().zip(["first", "ten euros"]) {
            assert_eq!(
                VerifiedObject::verify(log, name, bytes)
                    .unwrap()
                    .views(name.first)
                    .next()
                    .unwrap()
                    .data(),
                data.as_bytes()
            );
        }
    }

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        let batch = encode(
            &[0..2, 5..6]
                .map(test_object)
                .into_iter()
                .map(|(name, bytes)| ((LOG, name), bytes))
                .collect(),
        );
        assert!(decode(&batch).is_ok());
        for at in 0..batch.len() {
            let mut changed = batch.to_vec();
            changed[at] ^= 1;
            assert!(decode(&changed).is_err() && decode(&batch[..at]).is_err(), "byte {at}");
        }
    }
}
