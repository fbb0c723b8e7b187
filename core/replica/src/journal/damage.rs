//! Types that describe the torn writes and corruption that recovery finds in a journal segment.

use std::fmt;

use thiserror::Error;

use super::layout::segment_name;

/// A torn write: a batch at the end of the journal that was being written when the node stopped. It was never
/// acknowledged, and recovery truncated it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Torn {
    pub segment: u32,
    /// Where the batch would have been.
    pub offset: u32,
    pub number: u64,
}

impl fmt::Display for Torn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = segment_name(self.segment);
        write!(f, "batch {} at byte {} of {file} was only partly written", self.number, self.offset)
    }
}

/// Corruption of data that had been durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{} is damaged at byte {offset}: {fault}. It was durable, because {evidence}. {lost}", segment_name(*segment))]
pub struct Damage {
    pub segment: u32,
    /// Where the damaged batch or header is, or should be.
    pub offset: u32,
    /// Which structure is damaged, and how.
    pub fault: Fault,
    /// Why the damage can't be a torn write.
    pub evidence: Evidence,
    /// The data that was lost.
    pub lost: Lost,
}

/// What is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Fault {
    #[error("the segment's header can't be read")]
    SegmentHeader,
    #[error("batch {number}: {fault}")]
    Batch {
        /// The batch's actual or expected number.
        number: u64,
        /// The defect that was found in the batch.
        fault: BatchFault,
    },
}

/// What is wrong with a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BatchFault {
    /// No valid header of this segment is there.
    #[error("no batch is there, or its header is damaged")]
    Header,
    /// The header's checksum is valid, but its fields are inconsistent.
    #[error("its header does not follow the batch before it")]
    Order,
    /// The lengths in the table contradict one another.
    #[error("its table of entries is damaged")]
    Table,
    /// An entry's checksum does not match.
    #[error("entry {index} is damaged (checksum {found:08x}, computed {computed:08x})")]
    Entry {
        /// Which entry of the batch.
        index: u32,
        /// The stored checksum.
        found: u32,
        /// The checksum computed from the bytes that were read.
        computed: u32,
    },
    /// An entry has a valid checksum, but its kind is unknown to this version.
    #[error("entry {index} is of a kind this program does not know; run the one that wrote it")]
    Unknown {
        /// Which entry of the batch.
        index: u32,
    },
}

/// The evidence that unreadable data had been durable, and so is not a torn write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Evidence {
    /// The batch's seal exists, and sectors that were never written do not explain the damage.
    #[error("its seal exists and rules out a torn write")]
    Seal,
    /// A later batch or its seal exists. Both are written only after this batch is durable.
    #[error("batch {number} was written after it")]
    LaterBatch {
        /// The later batch.
        number: u64,
    },
    /// The next segment's header records an end of this segment that includes the batch.
    #[error("the next segment's header refers to it")]
    LaterSegment,
    /// A file has a segment's name only once its header is durable.
    #[error("a segment file is named only after its header is synced")]
    Name,
}

/// The data that was lost to corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// The contents are unknown, so the journal is suspect (known to have lost entries).
    Unknown,
    /// Only entry bodies were lost. The rest of the batch was recovered from its seal.
    Bodies {
        /// The number of unreadable bodies.
        damaged: u32,
        /// The number of entries in the batch.
        entries: u32,
    },
    /// Nothing was lost, because an intact copy exists.
    Nothing,
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("What it held is not known"),
            Self::Bodies { damaged, entries } => {
                write!(f, "The bodies of {damaged} of its {entries} entries are lost")
            }
            Self::Nothing => f.write_str("Nothing is lost: there was a copy"),
        }
    }
}
