//! The entries of a journal.
//!
//! Add new kinds at the end of [`EntryHead`]. A version that finds an unknown kind refuses to open the journal, and its
//! error names the cause. So a new kind needs a new format version only if nodes write it without a user opting in.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_protocol::coordinator::Change;
use waltz_protocol::id::{
    CheckpointNumber, CreationId, Mark, PartitionId, Position, SessionId, TransactionId,
};
use waltz_protocol::log::{LogSummary, SetChange};

/// A journal entry: a small head and, for records, a body that is written unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// What happened.
    pub head: EntryHead,
    /// The encoded records or checkpoint part; empty for a control entry.
    pub body: Bytes,
}

/// The kind and fields of a journal entry. Entries without a body are *control entries*.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum EntryHead {
    /// Creates this node's replica of a partition.
    Create {
        partition: PartitionId,
        creation: CreationId,
        /// The replica set that the new replica starts with.
        set: SetChange,
    },
    /// Every session below this one is refused from now on.
    Promise {
        partition: PartitionId,
        /// The promised session.
        session: SessionId,
    },
    /// Truncates the log's tail: everything after `keep` is removed.
    Cut {
        partition: PartitionId,
        /// The new end.
        keep: Position,
    },
    /// The replica joins a session: its log now equals the log that the session chose.
    Join {
        partition: PartitionId,
        /// The joined session.
        session: SessionId,
    },
    /// Appends a run of records, which is the entry's body.
    Records {
        partition: PartitionId,
        /// The session that assigned the records' ids.
        session: SessionId,
        /// The first record's id.
        first: TransactionId,
        /// The number of records.
        count: u32,
        /// The replica's low-water mark (commit index) when the records were written.
        low_water: Mark,
    },
    /// Appends a change of the replica set (membership change) at the log's end.
    Change { partition: PartitionId, change: SetChange },
    /// The oldest records were trimmed.
    Trim {
        partition: PartitionId,
        /// The last trimmed id.
        start: Mark,
    },
    /// Discards the replica's whole log and restarts it at `base`, for example because it ends before the start of the
    /// session's chosen log.
    Reset {
        partition: PartitionId,
        /// The summary of the new log, which has no records after its start.
        base: LogSummary,
    },
    /// A new copy of records, in the entry's body. It is written when the old copy is unreadable, or by journal
    /// compaction. It replaces the old copy only for the ids that the log has from `session`.
    Repair {
        partition: PartitionId,
        /// The session that assigned the records' ids.
        session: SessionId,
        /// The first record's id.
        first: TransactionId,
        /// The number of records.
        count: u32,
    },
    /// Raises the low-water mark: all records up to `mark` are known to be committed.
    LowWater {
        partition: PartitionId,
        /// The low-water mark.
        mark: Mark,
    },
    /// A change of this node's local notes. Version 0.1.0 (01b2313) also stored the cluster metadata in these entries.
    Coordinator(Change),
    /// One part of a checkpoint, in the entry's body. A checkpoint is a snapshot of the state that the earlier entries
    /// produced.
    Checkpoint {
        /// Which checkpoint.
        number: CheckpointNumber,
        /// The index of the part, from 0.
        part: u32,
    },
    /// Ends a checkpoint. All of its parts precede this entry.
    CheckpointEnd {
        /// Which checkpoint.
        number: CheckpointNumber,
        /// How many parts it has.
        parts: u32,
    },
    /// Records that the disk belongs to an existing cluster, so it must not be used to form a new cluster.
    Enroll,
}

impl EntryHead {
    /// The partition that the entry belongs to, if any.
    pub fn partition(&self) -> Option<PartitionId> {
        match self {
            Self::Create { partition, .. }
            | Self::Promise { partition, .. }
            | Self::Cut { partition, .. }
            | Self::Join { partition, .. }
            | Self::Records { partition, .. }
            | Self::Change { partition, .. }
            | Self::Trim { partition, .. }
            | Self::Reset { partition, .. }
            | Self::Repair { partition, .. }
            | Self::LowWater { partition, .. } => Some(*partition),
            Self::Coordinator(_)
            | Self::Checkpoint { .. }
            | Self::CheckpointEnd { .. }
            | Self::Enroll => None,
        }
    }

    /// Whether this is a control entry, which has no body.
    pub fn is_control(&self) -> bool {
        !matches!(self, Self::Records { .. } | Self::Repair { .. } | Self::Checkpoint { .. })
    }
}

/// Where an entry's body is in the journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Place {
    /// The segment's sequence number.
    pub segment: u32,
    /// The body's first byte in the segment.
    pub offset: u32,
    /// The body's length in bytes.
    pub length: u32,
}
