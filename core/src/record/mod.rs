//! A transaction as bytes: encoded once, then journalled, replicated and served as it is.
//!
//! There are two encodings. A record by itself is *plain*: clients send it, and large ones are stored like
//! that. Small records of consecutive ids share the head of a *bundle*. A *run* is both, end to end, with ids
//! one after another: the server writes it, and the same bytes are journalled, sent and fed.
//!
//! Peers and disks are not trusted: a [`RecordView`] exists only of bytes whose lengths and checksum were
//! verified. The bytes at hand bound the records that are read; [`Limits`](crate::limits::Limits) bound only new
//! ones. Limits, windows and credit count a record as long as it is when plain, so that they mean the same to
//! every peer, however its records are encoded.
//!
//! Peers of older versions are sent records without what they don't know: bundles (before version 10), labels (9)
//! and times (6). While such a replica answers a server, all that it writes is plain, and it refuses records with
//! labels; before version 6 it also gives no times and takes no records of more than 1 MiB.
//!
//! Within a log, time never goes back, and records without a time come first.

mod bundle;
mod labels;
mod plain;
mod run;
mod writer;

use bytes::{Bytes, BytesMut};
pub use labels::{Labels, LabelsView, ReservedLabel};
pub use plain::{HEADER_BYTES, NewRecord, TIME_BYTES, append_with_id};
pub(crate) use run::said_count;
pub use run::{Records, Run, parse, said_extent};
use serde::{Deserialize, Serialize};
use thiserror::Error;
pub use writer::{Encoding, RunWriter};

use crate::id::{ClientId, Generation, Mark, PartitionId, ReqId, TransactionId};
use crate::locks::{LockId, LockKind};
use crate::time::WallTime;
use crate::version::Version;

/// Why bytes are not a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum RecordError {
    /// Fewer bytes than the record says it has, or than any record has.
    #[error("record cut short: {have} bytes of {need}")]
    Short {
        /// Bytes at hand.
        have: usize,
        /// Bytes needed.
        need: usize,
    },
    /// Longer than the configured limit.
    #[error(
        "record of {length} bytes is over the limit of {limit}; raise the record limit or send less"
    )]
    TooLong {
        /// What it says of its length.
        length: usize,
        /// The limit.
        limit: u32,
    },
    /// More locks than the configured limit.
    #[error("record names {locks} locks; the limit is {limit}")]
    Locks {
        /// What it says of its locks.
        locks: usize,
        /// The limit.
        limit: u32,
    },
    /// More locks than its length has room for.
    #[error("record of {length} bytes names {locks} locks; it has no room for them")]
    NoRoom {
        /// What it says of its locks.
        locks: usize,
        /// Its length.
        length: usize,
    },
    /// Its labels are malformed or longer than the record, or an application has given one a reserved name.
    #[error("the labels of a record of {length} bytes are malformed, or one has a reserved name")]
    Labels {
        /// Its length.
        length: usize,
    },
    /// It has labels, and whoever serves the partition does not know them.
    #[error(
        "the node that serves the partition keeps no labels and names of events yet; upgrade it first"
    )]
    LabelsUnknown,
    /// The checksum does not match: rot, or a broken peer.
    #[error("record checksum is {found:08x}, computed {computed:08x}")]
    Checksum {
        /// As written in the record.
        found: u32,
        /// As computed from its bytes.
        computed: u32,
    },
    /// Written by a version this one does not know.
    #[error("record format version {0} is not known; this program reads versions 1 to 5")]
    Version(u16),
    /// A run's records are not numbered one after another from where it says.
    #[error("run holds record {found} where {expected} belongs")]
    Order {
        /// The id that was found.
        found: TransactionId,
        /// The id that belongs there.
        expected: TransactionId,
    },
    /// A run holds another number of records than it says.
    #[error("run says {said} records and holds {held}")]
    Count {
        /// What its head says.
        said: u32,
        /// What its bytes hold.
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

/// What a record says beside its locks, labels and data.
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

    fn lock_count(&self) -> usize {
        self.locks.into_iter().map(usize::from).sum()
    }

    /// How long the plain record is with a body of so many bytes.
    #[inline]
    fn plain_bytes(&self, body: usize) -> usize {
        HEADER_BYTES + if self.time.is_some() { TIME_BYTES } else { 0 } + body
    }
}

/// Locks and labels, and data.
type Body<'a> = [&'a [u8]; 2];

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

    /// Its locks, with their kinds.
    pub fn locks(&self) -> impl Iterator<Item = (LockKind, LockId)> + use<'a> {
        let [writes, reads, _] = self.head.locks.map(usize::from);
        let (ids, _) = self.body[..self.lock_count() * 8].as_chunks::<8>();
        ids.iter().enumerate().map(move |(index, id)| {
            let kind = usize::from(index >= writes) + usize::from(index >= writes + reads);
            (LockKind::ALL[kind], LockId(u64::from_le_bytes(*id)))
        })
    }

    /// How many locks it names, all kinds together.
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
        self.body.split_at(self.data_offset()).into()
    }

    fn without_data(&self) -> Self {
        Self { body: &self.body[..self.data_offset()], ..*self }
    }
}

/// Verified records, end to end, as a peer knows them that speaks this version of the protocol: older ones know
/// no bundles, no labels, or no times at which records were numbered.
pub fn known_to(peer: Version, records: &Bytes) -> Bytes {
    let is_known = |record: RecordView<'_>| {
        (peer >= Version::LABELS || !record.is_labelled())
            && (peer >= Version::HISTORY || record.time().is_none())
    };
    let all = || Records::of_verified(records);
    if peer >= Version::BUNDLES || all().are_plain() && all().all(is_known) {
        return records.clone();
    }
    let mut bytes = BytesMut::with_capacity(all().map(|record| record.plain_bytes()).sum());
    for record in all() {
        plain::write_known_to(peer, &record, &mut bytes);
    }
    bytes.freeze()
}

#[cfg(test)]
mod bundle_tests;
#[cfg(test)]
mod tests;
