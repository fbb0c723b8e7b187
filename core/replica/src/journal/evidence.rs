//! Searches a segment for evidence that an unreadable batch had been durable, to distinguish corruption from a torn
//! write.

use std::collections::BTreeMap;

use waltz_protocol::codec::crc::crc32c;

use super::batch::BatchHeader;
use super::damage::Evidence;
use super::decode::Contents;
use super::layout::{BLOCK_BYTES, SEAL_STEP, SECTOR_BYTES, align};
use super::seal::Seal;
use super::segment::SegmentEnd;

/// The offsets of a segment's valid seals, by batch number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Seals(BTreeMap<u64, u32>);

impl Seals {
    /// Scans both lanes of the segment for valid seals.
    pub(super) fn find(contents: Contents<'_>) -> Self {
        let mut seals = BTreeMap::new();
        for lane in [contents.layout.lane(0), contents.layout.lane(1)] {
            for at in lane.step_by(SEAL_STEP as usize) {
                if let Some(seal) = Seal::decode(&contents.bytes[at as usize..], contents.identity)
                {
                    seals.insert(seal.number, at);
                }
            }
        }
        Self(seals)
    }

    /// The offset and the seal of the batch with this number.
    pub(super) fn of<'a>(&self, number: u64, contents: Contents<'a>) -> Option<(u32, Seal<'a>)> {
        let &at = self.0.get(&number)?;
        let seal = Seal::decode(&contents.bytes[at as usize..], contents.identity)?;
        Some((at, seal))
    }

    /// Returns the evidence that the invalid batch at `start`, in the journal's last segment, had been durable. Returns
    /// `None` if it is a torn write.
    pub(super) fn evidence(
        &self,
        start: SegmentEnd,
        seal: Option<&Seal<'_>>,
        contents: Contents<'_>,
    ) -> Option<Evidence> {
        let later_seal = self.0.keys().next_back().copied();
        let later_seal = later_seal.filter(|&number| number > start.next_batch);
        if let Some(number) = later_batch(start, contents).or(later_seal) {
            return Some(Evidence::LaterBatch { number });
        }
        seal.filter(|seal| !is_torn(seal, contents)).map(|_| Evidence::Seal)
    }

    /// Whether a partly written batch left anything behind: nonzero bytes from `start` on, or its seal.
    pub(super) fn is_left_over(&self, start: SegmentEnd, contents: Contents<'_>) -> bool {
        let data = &contents.bytes[start.offset as usize..contents.layout.data().end as usize];
        !are_zeros(data) || self.0.contains_key(&start.next_batch)
    }
}

/// Whether all bytes are zero. A starting node checks whole segments, so this compares a page at a time for speed.
pub fn are_zeros(bytes: &[u8]) -> bool {
    static PAGE: [u8; 4096] = [0; 4096];
    bytes.chunks(PAGE.len()).all(|part| *part == PAGE[..part.len()])
}

/// The number of a batch that was written after the batch expected at `start`, if there is one.
fn later_batch(start: SegmentEnd, contents: Contents<'_>) -> Option<u64> {
    let data_end = contents.layout.data().end;
    (start.offset..data_end).step_by(BLOCK_BYTES as usize).find_map(|at| {
        let header = BatchHeader::decode(&contents.bytes[at as usize..], contents.identity)?;
        (header.offset == at && header.number > start.next_batch).then_some(header.number)
    })
}

/// Whether the batch differs from its seal, and only in sectors that were never written and still contain zeros.
fn is_torn(seal: &Seal<'_>, contents: Contents<'_>) -> bool {
    let start = seal.offset as usize;
    let stretch = align(seal.length as usize, SECTOR_BYTES as u32);
    let Some(bytes) = contents.bytes.get(start..start + stretch) else { return false };
    let mut lost = 0;
    let explained = bytes.chunks(SECTOR_BYTES).zip(seal.sectors()).all(|(sector, checksum)| {
        let is_lost = crc32c(sector) != checksum;
        lost += usize::from(is_lost);
        !is_lost || are_zeros(sector)
    });
    explained && lost > 0
}
