//! Archive objects, and the layout of an archive. An archive object is immutable, and contains whole records with
//! consecutive ids from one partition.
//!
//! ```text
//! PREFIX/partition-3/creation-00000000000000c5/00000000000000000100-00000000000000000199.waltz
//! ```
//!
//! - `creation-` is followed by the random number that a partition gets when it is created. It distinguishes logs, even
//!   those of different clusters.
//! - The name ends with the ids of the first and the last record, so names sort in id order. Readers ignore objects
//!   with any other name.
//! - An object contains up to about 32 MiB of records. The records of a damaged object are written again, under the
//!   same name or a different one. Objects may overlap, because equal ids mean equal records.
//! - `PREFIX/archive-id` identifies the archive: 16 random hexadecimal digits and a line feed. The first writer creates
//!   it, and it never changes. An archive written only by 0.1.0 (01b2313) has no id, and is still readable.
//! - `PREFIX/archive-owner` contains the name of the cluster whose nodes write the archive, if there is one.
//! - `PREFIX/archive-successor` records that another cluster has taken over from the owner, and when.
//! - `PREFIX/cluster/` contains the cluster's manifests (`manifest/mod.rs`).
//! - `PREFIX/index/` contains the index of locks and events (`index/mod.rs`).
//! - `PREFIX/batches/` contains recent records of many partitions in shared objects (`batch.rs`).
//! - `PREFIX/pruned/` names the folders of pruned logs (`store/tombstones.rs`).
//!
//! `blocks.rs` describes format version 2. Version 1, which 0.1.0 (01b2313) wrote, is a record stream (`stream.rs`) with
//! the fields below. In both versions, the fields must match the object's name.
//!
//! ```text
//!  0  magic      "WALTZARC"
//!  8  version    u32 (1)
//! 12  partition  u32
//! 16  creation   u64  which log of that number
//! 24  first      u64  the id of the first record
//! 32  checksum   u32
//! 36  records
//! ```

use std::fmt;

use bytes::Bytes;
use waltz_core::id::{CreationId, IdRange, Mark, PartitionId, TransactionId};
use waltz_core::record::{RecordView, Run};

use crate::format::blocks::{self, BlockWriter};
use crate::format::packer::Packer;
use crate::format::stream::{Format, Holding, RecordReader, StreamError};
use crate::format::verified::{Seams, VerifiedObject};

pub(crate) const MAGIC: [u8; 8] = *b"WALTZARC";
const FORMAT: Format = Format { magic: MAGIC, version: 1 };
/// A new object is started once the current one has this many bytes of records. An object has at least one record.
pub const PIECE_BYTES: usize = 32 << 20;
const SUFFIX: &str = ".waltz";

/// Identifies a partition's folder in the archive: the partition's number and its creation id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogName {
    /// The partition.
    pub partition: PartitionId,
    /// Its creation, which no other log has.
    pub creation: CreationId,
}

impl LogName {
    /// The folders that its objects are in.
    pub fn folders(self) -> [String; 2] {
        let Self { partition, creation } = self;
        [format!("partition-{}", partition.0), format!("creation-{:016x}", creation.0)]
    }

    /// The log whose objects are in these folders.
    pub fn parse(partition: &str, creation: &str) -> Option<Self> {
        let partition = partition.strip_prefix("partition-")?.parse().ok()?;
        let creation = u64::from_str_radix(creation.strip_prefix("creation-")?, 16).ok()?;
        Some(Self { partition: PartitionId(partition), creation: CreationId(creation) })
    }
}

impl fmt::Display for LogName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [partition, creation] = self.folders();
        write!(f, "{partition}/{creation}")
    }
}

/// Identifies an archive object within its partition's folder, by the range of ids that it contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ArchiveObject {
    /// The first one.
    pub first: TransactionId,
    /// The last one.
    pub last: TransactionId,
}

impl ArchiveObject {
    /// Whether it holds this record.
    pub fn contains(&self, id: TransactionId) -> bool {
        (self.first..=self.last).contains(&id)
    }

    pub(crate) fn overlaps(&self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Its last record that a fork of the log has too, if the fork shares the records up to `shared`.
    /// Without `shared`, its last record.
    pub fn last_within(&self, shared: Option<Mark>) -> Option<TransactionId> {
        let last = shared.map_or(self.last.mark(), |shared| shared.min(self.last.mark()));
        last.id().filter(|last| *last >= self.first)
    }

    /// How many records it holds.
    pub fn count(&self) -> u64 {
        self.last.0 - self.first.0 + 1
    }

    /// The name of its object in the log's folder. Names sort as ids do.
    pub fn file_name(&self) -> String {
        format!("{:020}-{:020}{SUFFIX}", self.first.0, self.last.0)
    }

    /// The object of this name.
    pub fn parse(file_name: &str) -> Option<Self> {
        let (first, last) = file_name.strip_suffix(SUFFIX)?.split_once('-')?;
        let id = |digits: &str| (digits.len() == 20).then(|| digits.parse().ok()).flatten();
        let first = TransactionId(id(first)?);
        let last = TransactionId(id(last)?);
        (first <= last && last.0 < u64::MAX).then_some(Self { first, last })
    }

    /// Checks that the header fields match this object's name and log.
    pub(crate) fn check_fields(self, log: LogName, bytes: [u8; 20]) -> Result<(), StreamError> {
        match fields(bytes) {
            (Holding { first, .. }, said) if (said, first) == (log, self.first) => Ok(()),
            (Holding { first, .. }, said) => {
                Err(misnamed(format!("its header says that it begins with {first} of {said}")))
            }
        }
    }

    /// Checks that the number of records matches this object's name.
    pub(crate) fn check_count(self, found: u64) -> Result<(), StreamError> {
        match self.count() {
            named if named == found => Ok(()),
            named => Err(misnamed(format!("it holds {found} records, and its name says {named}"))),
        }
    }
}

fn misnamed(reason: String) -> StreamError {
    StreamError::Damaged { offset: 12, reason }
}

impl fmt::Display for ArchiveObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file_name())
    }
}

impl From<IdRange> for ArchiveObject {
    fn from(IdRange { first, last }: IdRange) -> Self {
        Self { first, last }
    }
}

impl From<ArchiveObject> for IdRange {
    fn from(ArchiveObject { first, last }: ArchiveObject) -> Self {
        Self { first, last }
    }
}

/// Encodes an archive object in memory.
#[derive(Debug)]
pub struct ObjectWriter {
    first: TransactionId,
    next: TransactionId,
    is_inside_group: bool,
    blocks: BlockWriter,
}

impl ObjectWriter {
    /// Begins an object with the record of this id.
    pub fn new(log: LogName, first: TransactionId) -> Self {
        Self::packed_by(Packer::default(), log, first)
    }

    /// The same, with help for its blocks.
    pub(crate) fn packed_by(packer: Packer, log: LogName, first: TransactionId) -> Self {
        let mut fields = Vec::with_capacity(20);
        fields.extend_from_slice(&log.partition.0.to_le_bytes());
        fields.extend_from_slice(&log.creation.0.to_le_bytes());
        fields.extend_from_slice(&first.0.to_le_bytes());
        Self {
            first,
            next: first,
            is_inside_group: false,
            blocks: BlockWriter::new(&fields, packer),
        }
    }

    /// Adds the log's next record.
    ///
    /// # Panics
    /// When it is another one.
    pub fn push(&mut self, record: &RecordView<'_>) {
        assert_eq!(record.id(), self.next, "an archive object has consecutive ids");
        self.next = self.next.next();
        self.is_inside_group = record.group_continues();
        self.blocks.push(record);
    }

    /// Adds the log's next records, until the object has `most_bytes` of records and its last group is complete.
    ///
    /// # Panics
    /// When the run does not start at the next id.
    pub fn push_run(&mut self, run: &Run, most_bytes: u64) {
        if self.unpacked_bytes() + (run.bytes.len() as u64) < most_bytes {
            assert_eq!(run.first, self.next, "an archive object has consecutive ids");
            self.next = run.last().next();
            self.is_inside_group = run.ends_inside_group();
            self.blocks.push_run(run);
            return;
        }
        for record in run.records() {
            if self.unpacked_bytes() < most_bytes || self.is_inside_group {
                self.push(&record);
            }
        }
    }

    /// Whether the next record belongs to the same atomic group as the last one. An object must not end there, because
    /// a restore can begin or end with any object.
    pub(crate) fn is_inside_group(&self) -> bool {
        self.is_inside_group
    }

    /// The id of the record that comes next.
    pub fn next(&self) -> TransactionId {
        self.next
    }

    /// How many bytes its records have.
    pub fn unpacked_bytes(&self) -> u64 {
        self.blocks.unpacked_bytes()
    }

    /// Whether it is long enough.
    pub fn is_full(&self) -> bool {
        self.unpacked_bytes() >= PIECE_BYTES as u64
    }

    /// Ends the object, unless it is empty.
    pub fn end(self) -> Option<(ArchiveObject, Bytes)> {
        let last = Mark::before(self.next).id().filter(|last| *last >= self.first)?;
        Some((ArchiveObject { first: self.first, last }, Bytes::from(self.blocks.end())))
    }
}

/// Verifies that bytes are this object of this log in the first format, whole.
pub(crate) fn verify_plain(
    log: LogName,
    object: ArchiveObject,
    bytes: Bytes,
) -> Result<VerifiedObject, StreamError> {
    let opened = RecordReader::open(&bytes[..], FORMAT, |said| (fields(said).0, said));
    let (mut reader, said) = opened.map_err(|error| match error {
        StreamError::Version { found, .. } => StreamError::Version { found, read: blocks::VERSION },
        error => error,
    })?;
    object.check_fields(log, said)?;
    let mut end = offset(&reader);
    let mut seams = Seams::beginning_at(end);
    while reader.next_record()?.is_some() {
        let length = offset(&reader) - end;
        seams.push(1, length, length);
        end += length;
    }
    object.check_count(reader.count())?;
    let stored_bytes = bytes.len();
    Ok(VerifiedObject::of_verified(object, bytes, seams, stored_bytes))
}

fn offset(reader: &RecordReader<&[u8]>) -> usize {
    usize::try_from(reader.offset()).expect("it is in memory")
}

fn fields(bytes: [u8; 20]) -> (Holding, LogName) {
    let u32_at = |at| u32::from_le_bytes(std::array::from_fn(|index| bytes[at + index]));
    let u64_at = |at| u64::from_le_bytes(std::array::from_fn(|index| bytes[at + index]));
    let partition = PartitionId(u32_at(0));
    let creation = CreationId(u64_at(4));
    let holding = Holding { partition, first: TransactionId(u64_at(12)) };
    (holding, LogName { partition, creation })
}

#[cfg(test)]
mod tests {
    use waltz_core::id::{Epoch, NodeId, SessionId};
    use waltz_core::record::{Encoding, RunWriter};

    use super::*;
    use crate::testing::{LOG, in_both_formats, plain, record, test_object, version_1_object};

    fn verify(bytes: &[u8]) -> Result<VerifiedObject, StreamError> {
        let name = test_object(10..14).0;
        let bytes = Bytes::copy_from_slice(bytes);
        let intact = VerifiedObject::verify(LOG, name, bytes.clone());
        assert_eq!(VerifiedObject::check(LOG, name, &bytes).is_ok(), intact.is_ok());
        intact
    }

    #[test]
    fn what_was_written_is_read_back() {
        let (name, bytes) = test_object(10..14);
        assert_eq!(name.file_name(), "00000000000000000010-00000000000000000013.waltz");
        assert_eq!(ArchiveObject::parse(&name.file_name()), Some(name));
        let intact = verify(&bytes).unwrap();
        let all: Vec<_> = (10..14).flat_map(record).collect();
        let read = |first, to, max| {
            intact.records(TransactionId(first), Mark::at(TransactionId(to)), max).map(plain)
        };
        assert_eq!(read(10, 13, u32::MAX).unwrap(), all);
        assert_eq!(read(11, 99, 1).unwrap(), record(11));
        assert_eq!(read(11, 12, u32::MAX).unwrap(), [record(11), record(12)].concat());
        let two = 2 * record(11).len() as u32;
        assert_eq!(read(11, 99, two).unwrap(), [record(11), record(12)].concat());
        assert_eq!(read(11, 99, two - 1).unwrap(), record(11));
        assert_eq!((read(9, 13, 1), read(14, 99, 1), read(12, 11, 1)), (None, None, None));
        assert!(ObjectWriter::new(LOG, TransactionId(3)).end().is_none());
    }

    #[test]
    fn runs_of_any_length_make_an_object_that_ends_at_its_size() {
        let session = SessionId { epoch: Epoch(1), server: NodeId(1), nonce: 0 };
        let mut writer = ObjectWriter::new(LOG, TransactionId(0));
        for count in [1, 3, 500, 1, 9_000, 2, 40, 9_000] {
            let mut run = RunWriter::new(Encoding::Bundled);
            for id in writer.next().0..writer.next().0 + count {
                run.push(&RecordView::parse(&record(id)).unwrap().0, TransactionId(id), None);
            }
            writer.push_run(&run.finish(session).unwrap(), 300_000);
        }
        assert!((300_000..300_100).contains(&writer.unpacked_bytes()));
        let (name, bytes) = writer.end().unwrap();
        VerifiedObject::check(LOG, name, &bytes).unwrap();
        let intact = VerifiedObject::verify(LOG, name, bytes).unwrap();
        let read = intact.records(name.first, name.last.mark(), u32::MAX).map(plain).unwrap();
        assert!(read == (0..name.count()).flat_map(record).collect::<Vec<_>>());
    }

    /// Stores have these files. A change of what is written is a new format.
    #[test]
    fn the_golden_object_of_each_format_is_read_and_written_the_same() {
        let golden: [&[u8]; 3] = [
            include_bytes!("../../golden/1.waltz"),
            include_bytes!("../../golden/2-bundled.waltz"),
            include_bytes!("../../golden/2.waltz"),
        ];
        let all: Vec<_> = (10..14).flat_map(record).collect();
        for bytes in golden {
            let read =
                verify(bytes).unwrap().records(TransactionId(10), TransactionId(13).mark(), 999);
            assert_eq!(plain(read.unwrap()), all);
        }
        assert_eq!(version_1_object(LOG, 10..14, record).1, golden[0]);
        // What follows depends on the version of zstd.
        assert_eq!(test_object(10..14).1[..44], golden[1][..44]);
    }

    #[test]
    fn no_changed_missing_or_added_byte_goes_unnoticed() {
        for (_, intact) in in_both_formats(10..14) {
            for at in 0..intact.len() {
                for bit in 0..8 {
                    let mut bytes = intact.to_vec();
                    bytes[at] ^= 1 << bit;
                    assert!(verify(&bytes).is_err(), "bit {bit} of {at}");
                }
                assert!(verify(&intact[..at]).is_err(), "cut at {at}");
            }
            assert!(verify(&[&intact[..], b"x"].concat()).is_err());
        }
    }

    #[test]
    fn an_index_with_a_right_checksum_and_wrong_numbers_is_refused() {
        let (_, intact) = test_object(10..14);
        for (at, number) in [36, 40, 44].into_iter().flat_map(|at| [0, 3, !0].map(|n| (at, n))) {
            let mut bytes = intact.to_vec();
            bytes[at..at + 4].copy_from_slice(&u32::to_le_bytes(number));
            let checksum = waltz_core::codec::crc::crc32c(&bytes[..60]);
            bytes[60..64].copy_from_slice(&checksum.to_le_bytes());
            assert!(verify(&bytes).is_err(), "{number} at {at}");
        }
    }

    #[test]
    fn an_object_of_another_log_or_another_name_is_refused() {
        for (name, bytes) in in_both_formats(10..14) {
            let other = LogName { creation: CreationId(4), ..LOG };
            let error = VerifiedObject::verify(other, name, bytes.clone()).unwrap_err();
            assert!(error.to_string().contains("creation-"), "{error}");
            let longer = ArchiveObject { last: TransactionId(14), ..name };
            let error = VerifiedObject::verify(LOG, longer, bytes.clone()).unwrap_err();
            assert!(error.to_string().contains("holds 4 records"), "{error}");
            let later = ArchiveObject { first: TransactionId(11), last: TransactionId(14) };
            assert!(VerifiedObject::verify(LOG, later, bytes).is_err());
        }
    }

    #[test]
    fn names_that_are_none_are_not_taken() {
        let names = ["", "1-2.waltz", "00000000000000000010-00000000000000000009.waltz", "x.tmp"];
        assert_eq!(names.map(ArchiveObject::parse), [None; 4]);
        let [partition, creation] = LOG.folders();
        assert_eq!(LogName::parse(&partition, &creation), Some(LOG));
        assert_eq!(LogName::parse(&creation, &partition), None);
    }
}
