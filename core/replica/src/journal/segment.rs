//! The on-disk format of a segment header, which identifies the segment's owner and records where the previous segment
//! ends. The header is the segment's first block, and the last block is a copy.
//!
//! ```text
//!  0  magic        "WALTZSEG"                  little-endian throughout
//!  8  version      u32 (6)
//! 12  segment_bytes u32
//! 16  cluster      u64
//! 24  node         u32
//! 28  segment      u32  from 1
//! 32  storage      u64
//! 40  incarnation  u64
//! 48  nonce        u64  drawn at random when the journal is opened
//! 56  first_batch  u64  the number of this segment's first batch in the incarnation
//! 64  previous     u32 segment (0: none), u32 end, u32 chain
//! 76  first_segment u32  the oldest one still needed
//! 80  previous     u64 next batch
//! 88  replay_from  u32  where replay may start; 0: at the oldest segment only
//! 92  checksum     u32  CRC32C of everything before
//! ```
//!
//! Versions 3 to 5 have the same layout but allow fewer record formats: no bundles, no labels before version 5, and no
//! timestamps before version 4.
//!
//! The header's checksum seeds all other checksums in the segment, so stale bytes from another segment, incarnation or
//! journal are never accepted. If the header is unreadable, the copy is used. If both are unreadable, the journal is
//! suspect (known to have lost entries) from there on.
//!
//! `previous` fixes the end of the previous segment: later bytes were truncated, and all earlier ones must exist.
//! Segments before `first_segment` were released and may be missing. In that case the replay is first notified that it
//! does not start at the journal's first entry.
//!
//! `replay_from` is the segment in which the second newest checkpoint starts, counting only checkpoints that were
//! complete and verified when the header was written. It is a hint: if recovery finds no valid checkpoint from there
//! on, it starts at the oldest segment. Losing an earlier batch with its seal does not make the journal suspect,
//! because the checkpoint covers that batch.
//!
//! A program writes only the newest version, and refuses a newer one.

use bytes::{Buf, BufMut, Bytes};
use waltz_protocol::codec::crc::crc32c;
use waltz_protocol::id::{ClusterKey, Incarnation, NodeId, StorageId};

use super::header_error::HeaderError;
use super::layout::{BLOCK_BYTES, Layout};

const MAGIC: [u8; 8] = *b"WALTZSEG";
/// How many bytes come before the checksum.
const CHECKED_BYTES: usize = 92;
const CHECKSUM_BYTES: usize = 4;

/// The format version of a segment header. The header's checksum seeds all others in the segment, so a segment's
/// version never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum HeaderVersion {
    /// Records have no timestamps. Written by 0.1.0 (01b2313).
    Three,
    /// Records have no labels. Written by 0.1.0 (e7d34bb) to 0.1.5 while held at protocol 6, 7 or 8.
    Four,
    /// Records are not bundled. Written by 0.1.0 (e7d34bb) to 0.1.5 while held at protocol 9.
    Five,
    /// The current version, since 0.1.0 (e7d34bb).
    #[default]
    Six,
}

impl HeaderVersion {
    fn decode(number: u32) -> Result<Self, HeaderError> {
        match number {
            3 => Ok(Self::Three),
            4 => Ok(Self::Four),
            5 => Ok(Self::Five),
            6 => Ok(Self::Six),
            other => Err(HeaderError::Version(other)),
        }
    }

    fn number(self) -> u32 {
        match self {
            Self::Three => 3,
            Self::Four => 4,
            Self::Five => 5,
            Self::Six => 6,
        }
    }
}

/// A segment's header, which identifies its owner and links it to the previous segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The segment's format version.
    pub version: HeaderVersion,
    /// The segment's size and regions.
    pub layout: Layout,
    /// The cluster.
    pub cluster: ClusterKey,
    /// The node.
    pub node: NodeId,
    /// The identity of the disk that holds the journal.
    pub storage: StorageId,
    /// The segment's sequence number, from 1.
    pub segment: u32,
    /// The incarnation that wrote the segment. Each opening of the journal starts a new incarnation.
    pub incarnation: Incarnation,
    /// A random number, drawn when that incarnation opened the journal.
    pub nonce: u64,
    /// The number of its first batch in the incarnation.
    pub first_batch: u64,
    /// The oldest segment that was still needed when this one began; those before were released.
    pub first_segment: u32,
    /// The previous segment, which may have been released since.
    pub previous: Option<Previous>,
    /// The segment at which replay may start, because a checkpoint starts there.
    pub replay_from: Option<u32>,
}

/// The previous segment, and the end of its valid data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Previous {
    /// The previous segment's number.
    pub segment: u32,
    /// The end of its valid data. Later bytes were truncated, and all earlier batches must exist.
    pub end: SegmentEnd,
}

/// The point after a segment's last batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentEnd {
    /// The offset of the first byte after the last batch.
    pub offset: u32,
    /// The checksum of the last entry.
    pub chain: u32,
    /// The number that the next batch of its incarnation would have.
    pub next_batch: u64,
}

impl SegmentHeader {
    /// Encodes the header as a whole block.
    pub fn encode(&self) -> Bytes {
        let mut block = Vec::with_capacity(BLOCK_BYTES as usize);
        block.put_slice(&MAGIC);
        block.put_u32_le(self.version.number());
        block.put_u32_le(self.layout.segment_bytes());
        block.put_u64_le(self.cluster.0);
        block.put_u32_le(self.node.0);
        block.put_u32_le(self.segment);
        block.put_u64_le(self.storage.0);
        block.put_u64_le(self.incarnation.0);
        block.put_u64_le(self.nonce);
        block.put_u64_le(self.first_batch);
        let none = Previous { segment: 0, end: SegmentEnd { offset: 0, chain: 0, next_batch: 0 } };
        let previous = self.previous.unwrap_or(none);
        block.put_u32_le(previous.segment);
        block.put_u32_le(previous.end.offset);
        block.put_u32_le(previous.end.chain);
        block.put_u32_le(self.first_segment);
        block.put_u64_le(previous.end.next_batch);
        block.put_u32_le(self.replay_from.unwrap_or(0));
        assert_eq!(block.len(), CHECKED_BYTES, "the header has its documented length");
        block.put_u32_le(crc32c(&block));
        block.resize(BLOCK_BYTES as usize, 0);
        Bytes::from(block)
    }

    /// Reads a segment's first block, or the copy of it.
    ///
    /// # Errors
    /// When the block is damaged, or is not a header that this version understands.
    pub fn decode(block: &[u8]) -> Result<Self, HeaderError> {
        let longest = CHECKED_BYTES + CHECKSUM_BYTES;
        if block.len() < longest || block[..8] != MAGIC {
            return Err(HeaderError::Magic);
        }
        let mut input = &block[8..longest];
        let version = HeaderVersion::decode(input.get_u32_le())?;
        let segment_bytes = input.get_u32_le();
        let cluster = ClusterKey(input.get_u64_le());
        let node = NodeId(input.get_u32_le());
        let segment = input.get_u32_le();
        let storage = StorageId(input.get_u64_le());
        let incarnation = Incarnation(input.get_u64_le());
        let nonce = input.get_u64_le();
        let first_batch = input.get_u64_le();
        let before = input.get_u32_le();
        let offset = input.get_u32_le();
        let chain = input.get_u32_le();
        let first_segment = input.get_u32_le();
        let next_batch = input.get_u64_le();
        let replay_from = Some(input.get_u32_le()).filter(|&segment| segment != 0);
        let computed = crc32c(&block[..CHECKED_BYTES]);
        let found = input.get_u32_le();
        if found != computed {
            return Err(HeaderError::Checksum { found, computed });
        }
        let layout = Layout::new(segment_bytes).ok_or(HeaderError::Layout(segment_bytes))?;
        let end = SegmentEnd { offset, chain, next_batch };
        let previous = (before != 0).then_some(Previous { segment: before, end });
        Ok(Self {
            version,
            layout,
            cluster,
            node,
            storage,
            segment,
            incarnation,
            nonce,
            first_batch,
            first_segment,
            previous,
            replay_from,
        })
    }

    /// Checks that the header has the expected cluster, node, disk and segment number. `storage` is `None` if the
    /// disk's identity is being taken from this segment.
    ///
    /// # Errors
    /// [`HeaderError::Foreign`], with what differs.
    pub fn check(
        &self,
        cluster: ClusterKey,
        node: NodeId,
        storage: Option<StorageId>,
        segment: u32,
    ) -> Result<(), HeaderError> {
        let storage = storage.unwrap_or(self.storage);
        let compared = [
            ("cluster", self.cluster.to_string(), cluster.to_string()),
            ("node", self.node.0.to_string(), node.0.to_string()),
            ("storage", self.storage.to_string(), storage.to_string()),
            ("segment", self.segment.to_string(), segment.to_string()),
        ];
        if let Some((what, found, expected)) =
            compared.into_iter().find(|(_, found, expected)| found != expected)
        {
            return Err(HeaderError::Foreign { what, found, expected });
        }
        if self.first_segment > segment {
            let found = self.first_segment.to_string();
            let expected = format!("at most {segment}");
            return Err(HeaderError::Foreign { what: "first segment", found, expected });
        }
        Ok(())
    }

    /// The identity that the segment's batches and seals carry, with the seed of their checksums.
    pub(super) fn identity(&self) -> Identity {
        let seed = crc32c(&self.encode()[..CHECKED_BYTES]);
        Identity { segment: self.segment, incarnation: self.incarnation, seed }
    }

    /// The point before the first batch.
    pub(super) fn start(&self) -> SegmentEnd {
        let chain = self.identity().seed;
        SegmentEnd { offset: self.layout.data().start, chain, next_batch: self.first_batch }
    }
}

/// Identifies one segment of one incarnation. Every batch and seal in the segment is bound to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    /// The segment.
    pub(super) segment: u32,
    /// The incarnation.
    pub(super) incarnation: Incarnation,
    /// The header's checksum, which seeds all other checksums in the segment.
    pub(super) seed: u32,
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in super::super) fn header() -> SegmentHeader {
        SegmentHeader {
            version: HeaderVersion::Six,
            layout: Layout::new(64 << 10).expect("valid"),
            cluster: ClusterKey(1),
            node: NodeId(2),
            storage: StorageId(3),
            segment: 4,
            incarnation: Incarnation(5),
            nonce: 6,
            first_batch: 7,
            first_segment: 3,
            previous: Some(Previous {
                segment: 3,
                end: SegmentEnd { offset: 8 << 12, chain: 9, next_batch: 10 },
            }),
            replay_from: Some(4),
        }
    }

    #[test]
    fn a_header_round_trips() {
        for previous in [header().previous, None] {
            for replay_from in [header().replay_from, None] {
                let header = SegmentHeader { previous, replay_from, ..header() };
                assert_eq!(SegmentHeader::decode(&header.encode()), Ok(header));
            }
        }
    }

    #[test]
    fn a_corrupt_header_is_rejected() {
        let block = header().encode();
        for at in 0..CHECKED_BYTES + CHECKSUM_BYTES {
            for flipped in [0x10, 0x01] {
                let mut damaged = block.to_vec();
                damaged[at] ^= flipped;
                assert!(SegmentHeader::decode(&damaged).is_err(), "byte {at}");
            }
        }
        assert_eq!(SegmentHeader::decode(&[0; 4096]), Err(HeaderError::Magic));
        assert_eq!(SegmentHeader::decode(&block[..50]), Err(HeaderError::Magic));
    }

    #[test]
    fn the_error_for_a_foreign_segment_names_the_field_that_differs() {
        let check = |cluster, node, storage, segment| {
            let storage = Some(StorageId(storage));
            match header().check(ClusterKey(cluster), NodeId(node), storage, segment) {
                Ok(()) => "",
                Err(HeaderError::Foreign { what, .. }) => what,
                Err(other) => panic!("{other}"),
            }
        };
        assert_eq!(check(1, 2, 3, 4), "");
        assert_eq!(check(0, 2, 3, 4), "cluster");
        assert_eq!(check(1, 0, 3, 4), "node");
        assert_eq!(check(1, 2, 0, 4), "storage");
        assert_eq!(check(1, 2, 3, 0), "segment");
    }
}
