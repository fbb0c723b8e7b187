//! An archive object in memory whose checksums were verified, with access to its records by id.

use bytes::Bytes;
use waltz_core::id::{Mark, ReqId, TransactionId};
use waltz_core::record::{Encoding, RecordView, RunWriter, parse};
use waltz_core::time::WallTime;

use crate::format::blocks::Index;
use crate::format::object::{ArchiveObject, LogName, verify_plain};
use crate::format::stream::StreamError;

/// The verified records of an archive object, or of some of its blocks.
#[derive(Debug, Clone)]
pub struct VerifiedObject {
    object: ArchiveObject,
    bytes: Bytes,
    seams: Vec<Seam>,
    /// What the store has given for it.
    stored_bytes: usize,
}

/// Where each bundle or plain record begins, and where the last one ends.
pub(crate) struct Seams(Vec<Seam>);

#[derive(Debug, Clone, Copy)]
struct Seam {
    /// How many records come before it.
    records: u64,
    offset: usize,
    /// How long they are when plain.
    plain_bytes: usize,
}

impl Seams {
    pub(crate) fn beginning_at(offset: usize) -> Self {
        Self(vec![Seam { records: 0, offset, plain_bytes: 0 }])
    }

    /// So many records follow, which have so many bytes as they are, and so many when plain.
    pub(crate) fn push(&mut self, records: u64, bytes: usize, plain_bytes: usize) {
        let last = self.0[self.0.len() - 1];
        self.0.push(Seam {
            records: last.records + records,
            offset: last.offset + bytes,
            plain_bytes: last.plain_bytes + plain_bytes,
        });
    }
}

impl VerifiedObject {
    /// Verifies that bytes are this object of this log, whole.
    ///
    /// # Errors
    /// When they are not.
    pub fn verify(log: LogName, object: ArchiveObject, bytes: Bytes) -> Result<Self, StreamError> {
        let Some(index) = Index::parse(log, object, &bytes)? else {
            return verify_plain(log, object, bytes);
        };
        let blocks = index.from(object.first, usize::MAX);
        let begin = index.place(&blocks).start as usize;
        let verified = index.unpack(blocks, &bytes[begin..])?;
        Ok(Self { stored_bytes: bytes.len(), ..verified })
    }

    /// The same for who wants no records, in little memory.
    pub(crate) fn check(
        log: LogName,
        object: ArchiveObject,
        bytes: &Bytes,
    ) -> Result<(), StreamError> {
        match Index::parse(log, object, bytes)? {
            Some(index) => index.verify(bytes),
            None => verify_plain(log, object, bytes.clone()).map(drop),
        }
    }

    pub(crate) fn of_verified(
        object: ArchiveObject,
        bytes: Bytes,
        Seams(seams): Seams,
        stored_bytes: usize,
    ) -> Self {
        assert_eq!(seams[seams.len() - 1].records, object.count(), "each record has its place");
        Self { object, bytes, seams, stored_bytes }
    }

    /// Which records it holds.
    pub fn piece(&self) -> ArchiveObject {
        self.object
    }

    /// How many bytes it has in the store.
    pub fn bytes(&self) -> usize {
        self.stored_bytes
    }

    /// How many its records have.
    pub fn unpacked_bytes(&self) -> u64 {
        (self.end().offset - self.seams[0].offset) as u64
    }

    /// Its records from this one on; none if it does not hold that.
    pub fn views(&self, first: TransactionId) -> impl Iterator<Item = RecordView<'_>> {
        let begin = self.seam_before(first).map_or(self.end(), |at| self.seams[at]);
        let records = parse(&self.bytes[begin.offset..self.end().offset]);
        let records = records.map(|record| record.expect("it was verified"));
        records.skip_while(move |record| record.id() < first)
    }

    /// The attempt that appended a record, if it holds that. Logs that agree on one agree on all records before it.
    pub fn attempt(&self, id: TransactionId) -> Option<ReqId> {
        Some(self.views(id).next()?.req_id())
    }

    /// Fails if another object of the same log has a different transaction under the last id that both have.
    pub(crate) fn check_agrees(&self, other: &Self) -> Result<(), StreamError> {
        let id = self.object.last.min(other.object.last);
        if self.attempt(id).zip(other.attempt(id)).is_none_or(|(own, other)| own == other) {
            return Ok(());
        }
        let reason = format!(
            "{} has another transaction {id}, so a copy of the cluster has written to this archive too",
            other.object
        );
        Err(StreamError::Damaged { offset: 0, reason })
    }

    /// When a record was committed, if it holds that and it says so.
    pub fn time(&self, id: TransactionId) -> Option<WallTime> {
        self.views(id).next()?.time()
    }

    /// Records from `first` on, as a run has them: no more than up to `to`, and no more than `max_bytes` when
    /// plain, but one at least. None when it does not hold `first`, or that comes after `to`.
    pub fn records(&self, first: TransactionId, to: Mark, max_bytes: u32) -> Option<Bytes> {
        let at = self.seam_before(first).filter(|_| to.includes(first))?;
        let begin = self.seams[at];
        let ends = &self.seams[at + 1..];
        let next = |seam: &Seam| TransactionId(self.object.first.0 + seam.records);
        let fits = |end: &Seam| {
            Mark::before(next(end)) <= to
                && (end.plain_bytes - begin.plain_bytes <= max_bytes as usize
                    || end.records == begin.records + 1)
        };
        let whole = if next(&begin) == first { ends.partition_point(fits) } else { 0 };
        if let Some(end) = ends[..whole].last() {
            return Some(self.bytes.slice(begin.offset..end.offset));
        }
        // They begin or end within a bundle. What follows it is for the next read, which copies nothing.
        let mut part = RunWriter::new(Encoding::Bundled);
        let to = to.min(Mark::before(next(&ends[0])));
        for record in self.views(first).take_while(|record| to.includes(record.id())) {
            if part.count() > 0 && part.plain_bytes() + record.plain_bytes() > max_bytes as usize {
                break;
            }
            part.push(&record, record.id(), record.time());
        }
        Some(part.finish_bytes())
    }

    /// The number of the seam with which the bundle of a record begins, if it holds that.
    fn seam_before(&self, id: TransactionId) -> Option<usize> {
        let before = self.object.contains(id).then(|| id.0 - self.object.first.0)?;
        Some(self.seams.partition_point(|seam| seam.records <= before) - 1)
    }

    fn end(&self) -> Seam {
        self.seams[self.seams.len() - 1]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{LOG, in_both_formats, plain, record};

    #[test]
    fn reads_of_any_length_from_anywhere_add_up_to_the_log() {
        let length = record(0).len();
        let to = Mark::before(TransactionId(9_990));
        for (name, bytes) in in_both_formats(10..10_000) {
            let verified = VerifiedObject::verify(LOG, name, bytes).unwrap();
            for (first, most) in [(10, u32::MAX), (11, 0), (500, 999), (9_000, 50_000)] {
                let mut next = first;
                while let Some(read) = verified.records(TransactionId(next), to, most).map(plain) {
                    assert!(read.len() <= length.max(most as usize), "from {next}");
                    let after = next + (read.len() / length) as u64;
                    assert!(read == (next..after).flat_map(record).collect::<Vec<_>>());
                    assert_eq!(verified.attempt(TransactionId(next)).unwrap().sequence, next);
                    next = after;
                }
                assert_eq!(next, to.count());
            }
            assert_eq!([9, 10_000].map(|id| verified.attempt(TransactionId(id))), [None; 2]);
        }
    }
}
