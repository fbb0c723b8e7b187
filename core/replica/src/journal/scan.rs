//! The recovery scan of one segment. It finds the valid batches, and distinguishes corruption from a torn final write.
//!
//! A batch is written only after the previous one is durable. So only the last batch of the last segment can be torn;
//! the end of every other segment is recorded in the next segment's header. An invalid batch had been durable
//!
//! - if a later write exists: a batch or seal with a higher number, or another segment; or
//! - if its seal exists, and a sector of the batch neither matches the seal nor still contains its initial zeros.
//!
//! Otherwise it is *torn*, and is truncated. The second rule allows for a seal that reached the disk before its batch.
//!
//! The seal of a durable batch names every entry and the place of its body, so the scan continues after the batch.
//! Without a seal the batch's contents are unknown, and so is everything that follows: the segment is *suspect* from
//! there on.

use bytes::Bytes;
use thiserror::Error;
use waltz_protocol::planted::Planted;

use super::damage::{BatchFault, Damage, Evidence, Fault, Lost, Torn};
use super::decode::{Contents, Decoded};
use super::evidence::Seals;
use super::found::FoundBatch;
use super::layout::segment_name;
use super::segment::{Identity, SegmentEnd, SegmentHeader};

/// Walks the batches of one segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentScan {
    header: SegmentHeader,
    identity: Identity,
    bytes: Bytes,
    /// The end of this segment according to the next segment's header.
    known_end: Option<SegmentEnd>,
    end: SegmentEnd,
    last: Option<Last>,
    /// The segment's seals. They are searched for only when an invalid batch is first found.
    seals: Option<Seals>,
    torn: Option<Torn>,
    suspect: Option<Damage>,
    planted: Planted,
}

/// The last batch found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Last {
    /// The position before the batch.
    start: SegmentEnd,
    length: u32,
    is_damaged: bool,
}

/// The last batch and its seal. Recovery writes them again, because they may have been read without ever being synced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rewrite {
    /// Where in the segment the batch goes.
    pub offset: u32,
    /// The batch's bytes as they were read, including any corruption.
    pub batch: Bytes,
    /// Where in the segment its seal goes.
    pub seal_offset: u32,
    pub seal: Bytes,
}

/// A valid entry that this program does not understand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "entry {index} of the batch at byte {offset} of {} is of a kind this program does not know; \
     run the one that wrote it",
    segment_name(*segment)
)]
pub struct UnknownEntry {
    pub segment: u32,
    /// Where its batch is.
    pub offset: u32,
    /// Which entry of the batch.
    pub index: u32,
}

impl SegmentScan {
    /// Starts a scan of a whole segment. `end` is the segment's end according to the next segment's header, or `None`
    /// for the last segment.
    pub fn new(header: SegmentHeader, bytes: Bytes, end: Option<SegmentEnd>) -> Self {
        assert_eq!(bytes.len(), header.layout.segment_bytes() as usize, "a whole segment");
        let start = header.start();
        Self {
            header,
            identity: header.identity(),
            bytes,
            known_end: end,
            end: start,
            last: None,
            seals: None,
            torn: None,
            suspect: None,
            planted: Planted::NONE,
        }
    }

    /// Enables planted bugs, for tests.
    #[must_use]
    pub fn with_planted(self, planted: Planted) -> Self {
        Self { planted, ..self }
    }

    /// Returns the next batch, or `None` at the end. [`Self::torn`] and [`Self::suspect`] then tell whether the scan
    /// ended at an invalid batch.
    ///
    /// # Errors
    /// When an entry is of a kind that this version does not know.
    pub fn next_batch(&mut self) -> Result<Option<FoundBatch<'_>>, UnknownEntry> {
        if self.torn.is_some() || self.suspect.is_some() || self.known_end == Some(self.end) {
            return Ok(None);
        }
        let start = self.end;
        let limit = self.limit();
        let contents = Contents::new(&self.header, self.identity, &self.bytes, self.planted);
        let (decoded, damage) = match contents.batch(start, limit) {
            Ok(decoded) => (decoded, None),
            Err(fault) => {
                let seals = self.seals.get_or_insert_with(|| Seals::find(contents));
                match judge(contents, seals, start, self.known_end, fault) {
                    Judgement::Sealed(decoded, damage) => (decoded, Some(damage)),
                    Judgement::Suspect(damage) => {
                        self.suspect = Some(damage);
                        return Ok(None);
                    }
                    Judgement::Torn(torn) => {
                        self.torn = torn;
                        return Ok(None);
                    }
                    Judgement::Unknown(unknown) => return Err(unknown),
                }
            }
        };
        let Decoded { number, offset, length, entries, end } = decoded;
        self.last = Some(Last { start, length, is_damaged: damage.is_some() });
        self.end = end;
        Ok(Some(FoundBatch { number, offset, length, entries, damage }))
    }

    /// The point after the last batch found so far.
    pub fn end(&self) -> SegmentEnd {
        self.end
    }

    /// The torn batch at the segment's end, if there is one.
    pub fn torn(&self) -> Option<Torn> {
        self.torn
    }

    /// The corruption that makes the rest of the segment unknown, if there is any.
    pub fn suspect(&self) -> Option<Damage> {
        self.suspect
    }

    /// The last batch found, if any. Recovery must write it again before the node answers any request.
    pub fn rewrite(&self) -> Option<Rewrite> {
        let Last { start, length, is_damaged } = self.last?;
        let contents = Contents::new(&self.header, self.identity, &self.bytes, self.planted);
        let (seal_offset, seal) = if is_damaged {
            let (at, seal) = self.seals.as_ref()?.of(start.next_batch, contents)?;
            (at, self.bytes.slice_ref(seal.bytes))
        } else {
            contents.seal_again(start, contents.layout.data().end).ok()?
        };
        let offset = start.offset as usize;
        let batch = self.bytes.slice(offset..offset + length as usize);
        Some(Rewrite { offset: start.offset, batch, seal_offset, seal })
    }

    /// Where the next batch has to end at the latest.
    fn limit(&self) -> u32 {
        let data_end = self.header.layout.data().end;
        self.known_end.map_or(data_end, |end| end.offset.clamp(self.end.offset, data_end))
    }
}

/// The classification of an invalid batch.
enum Judgement<'a> {
    /// The batch had been durable and is corrupt, but its entries are known from its seal.
    Sealed(Decoded<'a>, Damage),
    /// The batch had been durable, and its contents are unknown.
    Suspect(Damage),
    /// The journal ends here, possibly with a partly written batch.
    Torn(Option<Torn>),
    /// The checksum is valid, but the entry's kind is unknown.
    Unknown(UnknownEntry),
}

/// Classifies the invalid batch at `start`.
fn judge<'a>(
    contents: Contents<'a>,
    seals: &Seals,
    start: SegmentEnd,
    known_end: Option<SegmentEnd>,
    fault: BatchFault,
) -> Judgement<'a> {
    let segment = contents.identity.segment;
    let offset = start.offset;
    let number = start.next_batch;
    let unknown = |index| Judgement::Unknown(UnknownEntry { segment, offset, index });
    if let BatchFault::Unknown { index } = fault {
        return unknown(index);
    }
    let seal = seals.of(number, contents).map(|(_, seal)| seal);
    let seal = seal.filter(|seal| seal.offset == offset);
    let evidence = match known_end {
        Some(_) => Some(Evidence::LaterSegment),
        None => seals.evidence(start, seal.as_ref(), contents),
    };
    let Some(evidence) = evidence else {
        let is_left_over = seals.is_left_over(start, contents);
        return Judgement::Torn(is_left_over.then_some(Torn { segment, offset, number }));
    };
    let fault = Fault::Batch { number, fault };
    let damage = |lost| Damage { segment, offset, fault, evidence, lost };
    let decoded = seal.map(|seal| contents.sealed_batch(start, &seal));
    match decoded {
        Some(Err(BatchFault::Unknown { index })) => unknown(index),
        Some(Ok(decoded)) if is_before(decoded.end, known_end, contents) => {
            let damaged = decoded.entries.iter().filter(|entry| entry.is_damaged).count() as u32;
            let lost = Lost::Bodies { damaged, entries: decoded.entries.len() as u32 };
            let damage = damage(lost);
            Judgement::Sealed(decoded, damage)
        }
        _ => Judgement::Suspect(damage(Lost::Unknown)),
    }
}

/// Whether `end` lies within the segment: not beyond its known end, or else not beyond its data region.
fn is_before(end: SegmentEnd, known_end: Option<SegmentEnd>, contents: Contents<'_>) -> bool {
    match known_end {
        Some(known) => end.offset <= known.offset && end.next_batch <= known.next_batch,
        None => end.offset <= contents.layout.data().end,
    }
}
