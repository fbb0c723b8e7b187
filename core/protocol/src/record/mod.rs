//! Records, the binary form of transactions. The server encodes a record once, and then journals, replicates and serves
//! the same bytes.
//!
//! There are two encodings. A *plain* record is self-contained: clients send this form, and large records are stored in
//! it. Small records with consecutive ids share the header of a *bundle*. A *run* is a buffer of plain records and
//! bundles with consecutive ids, like a record batch in Kafka.
//!
//! Peers and disks are not trusted: a [`RecordView`] is created only after lengths and checksum are verified. Existing
//! records are bounded only by their buffer; [`Limits`](crate::limits::Limits) apply to new records. Limits, windows
//! and flow-control credit use a record's plain size, so they mean the same to every peer whatever the encoding.
//!
//! Within a log, timestamps never decrease, and records without a timestamp come first. Only 0.1.0 (01b2313), and
//! later releases during an upgrade from it, wrote such records.

mod bundle;
mod draft;
mod group;
mod labels;
mod matching;
mod plain;
mod run;
mod writer;

use bytes::{Bytes, BytesMut};
pub use draft::Draft;
pub use group::GroupPosition;
pub use labels::{Labels, LabelsView, ReservedLabel};
pub use plain::{HEADER_BYTES, NewRecord, append_with_id};
pub use run::{Records, Run, parse, said_count, said_extent};
use serde::{Deserialize, Serialize};
use thiserror::Error;
pub use writer::{Encoding, RunWriter};

use crate::id::{ClientId, Generation, IdRange, Mark, PartitionId, ReqId, TransactionId};
pub use crate::limits::TIME_BYTES;
use crate::locks::{LockDigest, LockId, LockKind, PartitionLocalLock};
use crate::time::WallTime;

/// Why a record, the encoded form of a transaction, is invalid or can't be accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum RecordError {
    /// The buffer is shorter than the record's declared length, or than the smallest possible record.
    #[error("record cut short: {have} bytes of {need}")]
    Short {
        /// Bytes available.
        have: usize,
        /// Bytes needed.
        need: usize,
    },
    /// Longer than the configured limit.
    #[error(
        "record of {length} bytes is over the limit of {limit}; send less, or raise `limits.record` of the nodes (8M at \
         most) and any lower limit that this client sets"
    )]
    TooLong {
        /// The record's declared length, in bytes.
        length: usize,
        /// The limit.
        limit: u32,
    },
    /// More locks than the configured limit.
    #[error("record names {locks} locks; the limit is {limit}")]
    Locks {
        /// The record's declared number of locks.
        locks: usize,
        /// The limit.
        limit: u32,
    },
    /// The declared number of locks does not fit in the record's length.
    #[error("record of {length} bytes is too short for the {locks} locks that it declares")]
    NoRoom {
        /// The record's declared number of locks.
        locks: usize,
        /// The record's length, in bytes.
        length: usize,
    },
    /// Its labels are malformed or longer than the record, or an application has given one a reserved name.
    #[error("the labels of a record of {length} bytes are malformed, or one has a reserved name")]
    Labels {
        /// The record's length, in bytes.
        length: usize,
    },
    /// The checksum does not match, because of corruption or a faulty peer.
    #[error("record checksum is {found:08x}, computed {computed:08x}")]
    Checksum {
        /// As written in the record.
        found: u32,
        /// As computed from its bytes.
        computed: u32,
    },
    /// The record has an unknown format version.
    #[error("record format version {0} is not known; this program reads versions 1 to 5")]
    Version(u16),
    /// The ids in a run (a batch of records) are not consecutive from its declared first id.
    #[error("run contains record {found} where {expected} was expected")]
    Order {
        /// The id that was found.
        found: TransactionId,
        /// The id that was expected.
        expected: TransactionId,
    },
    /// A run (a batch of records) does not contain the declared number of records.
    #[error("run says {said} records and holds {held}")]
    Count {
        /// The declared number of records.
        said: u32,
        /// The actual number of records.
        held: u32,
    },
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut word = [0; 4];
    word.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(word)
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut word = [0; 8];
    word.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(word)
}

/// A record's fields other than its locks, labels and data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RecordHead {
    id: TransactionId,
    req_id: ReqId,
    header: u32,
    computed_at: Mark,
    time: Option<WallTime>,
    /// How many locks there are of each kind, in the order of [`LockKind::ALL`].
    locks: [u16; LockKind::ALL.len()],
    /// How long its labels are, in bytes; 0 where it has none.
    labels_bytes: u32,
}

impl RecordHead {
    /// A record of which nothing is known.
    const NONE: Self = Self {
        id: TransactionId(0),
        req_id: ReqId {
            client: ClientId(0),
            generation: Generation(0),
            partition: PartitionId(0),
            sequence: 0,
        },
        header: 0,
        computed_at: Mark::NONE,
        time: None,
        locks: [0; LockKind::ALL.len()],
        labels_bytes: 0,
    };

    #[inline]
    fn lock_count(&self) -> usize {
        self.locks.into_iter().map(usize::from).sum()
    }

    /// How long the plain record is with a body of so many bytes.
    #[inline]
    fn plain_bytes(&self, body: usize) -> usize {
        HEADER_BYTES + if self.time.is_some() { TIME_BYTES } else { 0 } + body
    }
}

/// The body of a record that is being written.
#[derive(Clone, Copy)]
struct Body<'a> {
    locks_and_labels: &'a [u8],
    data: &'a [u8],
}

impl Body<'_> {
    fn bytes(self) -> usize {
        self.locks_and_labels.len() + self.data.len()
    }
}

/// A verified record: its head, and its body within a larger buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RecordView<'a> {
    head: RecordHead,
    /// Locks, labels and data, end to end.
    body: &'a [u8],
}

impl<'a> RecordView<'a> {
    /// The parts of a [verified](Self::parts) record.
    #[inline]
    pub fn new(head: RecordHead, body: &'a [u8]) -> Self {
        Self { head, body }
    }

    /// The plain record at the start of `buffer`, verified; and what follows it.
    ///
    /// # Errors
    /// Whatever is wrong with the bytes; nothing is allocated to find out.
    pub fn parse(buffer: &'a [u8]) -> Result<(Self, &'a [u8]), RecordError> {
        plain::parse(buffer)
    }

    /// What to keep of it: its head, and its locks, labels and data.
    #[inline]
    pub fn parts(&self) -> (RecordHead, &'a [u8]) {
        (self.head, self.body)
    }

    /// Its place in the partition.
    #[inline]
    pub fn id(&self) -> TransactionId {
        self.head.id
    }

    /// The attempt that appended it.
    #[inline]
    pub fn req_id(&self) -> ReqId {
        self.head.req_id
    }

    /// The application's 32 bits.
    pub fn header(&self) -> u32 {
        self.head.header
    }

    /// The high-water mark of the client when it computed the transaction.
    pub fn computed_at(&self) -> Mark {
        self.head.computed_at
    }

    /// When a server numbered it; none for what was stored before times were.
    #[inline]
    pub fn time(&self) -> Option<WallTime> {
        self.head.time
    }

    /// Its locks and their aliases, with their kinds.
    #[inline]
    pub fn locks(&self) -> impl Iterator<Item = (LockKind, LockId)> + use<'a> {
        let [writes, reads, _] = self.head.locks.map(usize::from);
        let (ids, _) = self.body[..self.lock_count() * 8].as_chunks::<8>();
        ids.iter().enumerate().map(move |(index, id)| {
            let kind = usize::from(index >= writes) + usize::from(index >= writes + reads);
            (LockKind::ALL[kind], LockId(u64::from_le_bytes(*id)))
        })
    }

    /// Like [`Self::locks`], without aliases, and with the digest of each lock that was stored with one.
    pub fn exact_locks(&self) -> impl Iterator<Item = (LockKind, PartitionLocalLock)> + use<'a> {
        let record = *self;
        self.locks().enumerate().filter_map(move |(index, (kind, id))| {
            let lock = PartitionLocalLock { id, digest: record.digest(index), alias: None };
            (lock.digest != LockDigest::ALIAS).then_some((kind, lock))
        })
    }

    /// The digest of the lock with this index.
    pub(crate) fn digest(&self, index: usize) -> LockDigest {
        let digests = self.labels().digests();
        if digests.len() == self.lock_count() {
            LockDigest(digests[index])
        } else {
            LockDigest::UNKNOWN
        }
    }

    /// How many of its bytes are there for lock digests.
    #[inline]
    pub fn digest_bytes(&self) -> usize {
        self.labels().digest_bytes(self.lock_count())
    }

    /// Whether it has labels other than lock digests.
    #[inline]
    pub fn has_text_labels(&self) -> bool {
        self.head.labels_bytes as usize > self.digest_bytes()
    }

    /// The ids of all records that were appended atomically with this one. `None` if it was appended alone.
    #[inline]
    pub fn group(&self) -> Option<IdRange> {
        let position = self.position();
        (position != GroupPosition::ALONE).then(|| position.ids(self.id()))
    }

    /// Whether the next record belongs to the same group.
    #[inline]
    pub fn group_continues(&self) -> bool {
        !self.position().is_last()
    }

    #[inline]
    pub fn position(&self) -> GroupPosition {
        if self.is_labelled() { self.labels().position() } else { GroupPosition::ALONE }
    }

    /// How many locks it names, all kinds together.
    #[inline]
    pub fn lock_count(&self) -> usize {
        self.head.lock_count()
    }

    /// Whether it has labels.
    pub fn is_labelled(&self) -> bool {
        self.head.labels_bytes > 0
    }

    /// Its labels, and the name of its event.
    #[inline]
    pub fn labels(&self) -> LabelsView<'a> {
        LabelsView::of_verified(&self.body[self.lock_count() * 8..self.data_offset()])
    }

    /// The application's bytes.
    pub fn data(&self) -> &'a [u8] {
        &self.body[self.data_offset()..]
    }

    /// Where the data starts in the body, in bytes.
    #[inline]
    pub fn data_offset(&self) -> usize {
        self.lock_count() * 8 + self.head.labels_bytes as usize
    }

    /// How long it is when plain, in bytes.
    #[inline]
    pub fn plain_bytes(&self) -> usize {
        self.head.plain_bytes(self.body.len())
    }

    /// The plain record.
    pub fn to_plain(&self) -> Bytes {
        let mut record = BytesMut::with_capacity(self.plain_bytes());
        plain::write(&self.head, self.split(), &mut record);
        record.freeze()
    }

    fn split(&self) -> Body<'a> {
        let (locks_and_labels, data) = self.body.split_at(self.data_offset());
        Body { locks_and_labels, data }
    }

    fn without_data(&self) -> Self {
        Self { body: &self.body[..self.data_offset()], ..*self }
    }
}

/// Encodes verified records as plain records, without bundles.
pub fn unbundled(records: &Bytes) -> Bytes {
    let all = || Records::of_verified(records);
    if all().are_plain() {
        return records.clone();
    }
    let mut bytes = BytesMut::with_capacity(all().map(|record| record.plain_bytes()).sum());
    for record in all() {
        plain::write(&record.head, record.split(), &mut bytes);
    }
    bytes.freeze()
}

#[cfg(test)]
mod bundle_tests;
#[cfg(test)]
mod group_tests;
#[cfg(any(test, feature = "planted-bugs"))]
pub mod testing;
#[cfg(test)]
mod tests;
