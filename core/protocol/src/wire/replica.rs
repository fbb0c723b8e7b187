//! The replication messages between a partition's server and its replicas.
//!
//! A server first opens a session, which is a view change. A replica makes each step durable before it replies:
//!
//! ```text
//! server                                       each replica
//!   │ Open {replicas} ───────────────────────────▶│ promises the session
//!   │◀──────────── Opened {normal, log, low water} │
//!   │ … a majority has answered: one log is chosen …
//!   │ Adopt {chosen} ────────────────────────────▶│ cuts what differs
//!   │◀───────────────────────────── Adopted {last} │
//!   │ Copy {origin, first, count} + run ─────────▶│ writes it, as often as it takes
//!   │◀────────────────────────────── Copied {last} │
//!   │ Join {at} ─────────────────────────────────▶│ joins
//!   │◀───────────────────────────────────── Joined │
//!   │ … a quorum has joined: appends are taken …
//! ```
//!
//! `Open` fences lower sessions: once a replica has received it, it acknowledges none of their requests. The server
//! reads the records to copy (`Read`) from the replica whose log was chosen, or from a joined replica. After
//! `OutOfPlace` it retries with a delay. After a reconnect within the same session it sends `Resume`.

use serde::{Deserialize, Serialize};

use crate::id::{
    CreationId, IdRange, Mark, Member, PartitionId, Position, ReplicaSet, SessionId, SetVersion,
    StorageId, TransactionId,
};
use crate::log::{LogSummary, SetChange};
use crate::search::Search;

/// The most damaged ranges named at once.
pub const MAX_RANGES: usize = 64;

/// A request from a partition's server to one replica.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ToReplica {
    pub partition: PartitionId,
    /// Its creation; a replica answers for this one only.
    pub creation: CreationId,
    /// The asking session.
    pub session: SessionId,
    /// What is asked.
    pub request: ReplicaRequest,
}

/// What a server asks of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReplicaRequest {
    /// Promise this session and say what you have. Creates the replica if the node never had it
    /// and `replicas` or `learner` names the node with this very disk.
    Open {
        /// The version of the newest replica set that the server has heard of.
        version: SetVersion,
        replicas: ReplicaSet,
        /// A replica that catches up before it is added.
        learner: Option<Member>,
    },
    /// Cut what differs from the chosen log, or, where the log ends before the chosen one's first
    /// record, start over there. Sent to promised, not yet joined replicas.
    Adopt { chosen: LogSummary },
    /// Catch up: records of the chosen log, with the session that first sequenced them. The
    /// frame's payload is the run. Sent to adopted, not yet joined replicas.
    Copy {
        /// The session that sequenced the run.
        origin: SessionId,
        /// The first record.
        first: TransactionId,
        /// How many.
        count: u32,
    },
    /// The log equals the chosen prefix up to here: join.
    Join {
        /// The chosen log's end.
        at: Position,
    },
    /// New records of this session; the frame's payload. Sent to joined replicas (the join may
    /// still be on its way to the disk).
    Append {
        /// The first record.
        first: TransactionId,
        /// How many.
        count: u32,
        /// The session's high-water mark.
        committed: Mark,
    },
    /// The session's high-water mark, when no records carry it.
    Commit {
        /// The session's high-water mark.
        committed: Mark,
    },
    /// Is this session still the promised and joined one? Answered from memory.
    Confirm {
        /// Numbers the round.
        round: u64,
    },
    /// The connection is new: where were we?
    Resume,
    /// Records from here on. Any replica that has them may be asked.
    Read {
        /// Numbers the request.
        request: u64,
        /// The first record wanted.
        first: TransactionId,
        /// The last record wanted.
        to: Mark,
        /// Roughly how many bytes at most; at least one record comes.
        max_bytes: u32,
    },
    /// The next change of the replica set, after exactly the records it says. Sent to adopted or
    /// joined replicas.
    Change(SetChange),
    /// Forget the oldest records, as far as this replica knows them to be committed. Sent to joined
    /// replicas; not answered.
    Trim {
        /// Everything up to here.
        start: Mark,
    },
    /// Records that the replica can't read; the frame's payload is the run. Sent to adopted or
    /// joined replicas.
    Repair {
        /// The session that sequenced the run.
        origin: SessionId,
        /// The first record.
        first: TransactionId,
        /// How many.
        count: u32,
    },
    /// How far can the log be trimmed so that about so many bytes of it stay? Sent to joined replicas;
    /// answered from memory.
    Weigh {
        /// The bytes that stay.
        keep: u64,
    },
    /// Keep an index of the log's locks and events, as searches may come. Not answered.
    Index,
    /// The first page of a search in durable records. Sent to joined replicas; answered by `Found` or `ReadFailed`.
    Search {
        /// Numbers the request, among the reads.
        request: u64,
        search: Box<Search>,
    },
}

impl ReplicaRequest {
    /// Whether the frame's payload is a run of records to be kept.
    pub fn brings_records(&self) -> bool {
        matches!(self, Self::Append { .. } | Self::Copy { .. } | Self::Repair { .. })
    }

    /// Whether a server sends it to a replica that has yet to join the session, or to join it again.
    pub fn precedes_join(&self) -> bool {
        matches!(self, Self::Open { .. } | Self::Resume | Self::Join { .. })
    }

    /// Whether it changes nothing that a replica keeps on its disk, and needs no vote.
    pub fn only_reads(&self) -> bool {
        matches!(self, Self::Read { .. } | Self::Index | Self::Search { .. })
    }

    /// The session's high-water mark, where it is told.
    pub fn committed(&self) -> Option<Mark> {
        match self {
            Self::Append { committed, .. } | Self::Commit { committed } => Some(*committed),
            _ => None,
        }
    }
}

/// A message from a replica to the server of a session.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FromReplica {
    pub partition: PartitionId,
    /// The session that is answered.
    pub session: SessionId,
    pub answer: ReplicaAnswer,
}

/// What a replica answers.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReplicaAnswer {
    /// The session is durably promised; this is the log as it was then.
    Opened {
        /// The disk that answers.
        storage: StorageId,
        /// The last session joined, if any.
        normal: Option<SessionId>,
        log: LogSummary,
        /// Known to be committed.
        low_water: Mark,
        /// Records of the log that can't be read; at most [`MAX_RANGES`], the first ones.
        damaged: Vec<IdRange>,
    },
    /// A higher session is promised.
    Fenced { promise: SessionId },
    /// This node is no replica of that creation of the partition.
    Unknown,
    /// This node lost part of its journal and can't tell what it had promised: it gives valid records and nothing else.
    Suspect {
        /// The last record that it can still name.
        last: Mark,
    },
    /// What differed is durably cut.
    Adopted {
        /// Where the log now ends.
        at: Position,
        /// What is left and can't be read; at most [`MAX_RANGES`], the first ones.
        damaged: Vec<IdRange>,
    },
    /// Copied records are durable.
    Copied {
        /// The last durable id.
        last: Mark,
    },
    /// The join is durable.
    Joined,
    /// Appended records are durable.
    Acked {
        /// The last durable id.
        last: Mark,
    },
    /// The answer to `Confirm`.
    Confirmed { round: u64 },
    /// The answer to `Resume`, when the session is the promised one.
    Resumed {
        /// The disk that answers.
        storage: StorageId,
        /// Whether this session was durably joined.
        joined: bool,
        /// Where the durable log ends.
        at: Position,
    },
    /// Records read; the frame's payload is the run. One request may be answered by several.
    Records {
        request: u64,
        /// The session that sequenced the run.
        origin: SessionId,
        /// The first record.
        first: TransactionId,
        /// How many.
        count: u32,
        /// Whether this is the last answer to the request.
        done: bool,
    },
    /// The records could not be read; nothing more comes of the request.
    ReadFailed {
        request: u64,
        /// A human-readable reason.
        reason: String,
    },
    /// The request does not fit the replica's state; the server should open it again.
    OutOfPlace {
        /// A human-readable reason.
        reason: String,
    },
    /// The change is durable.
    Changed {
        /// Where the log ended right after it.
        at: Position,
    },
    /// What can't be read, after a repair or because it was found out; at most [`MAX_RANGES`],
    /// the first ones.
    Damaged {
        /// The records.
        ranges: Vec<IdRange>,
    },
    /// Whether there is room for more records; told unasked, and when a session opens or resumes
    /// while there is none. Records that come all the same are out of place.
    Space {
        /// There is none.
        is_full: bool,
    },
    /// Whether the partition has more bytes than it may have on this disk; told like
    /// [`Self::Space`]. Nothing new should be appended; records that come are taken all the same.
    Quota {
        /// It has.
        is_over: bool,
    },
    /// The answer to `Weigh`.
    Weighed {
        /// Everything up to here is more than was to stay, as far as was looked.
        surplus: Mark,
    },
    /// A [page](crate::search::Page) of a search; the frame's payload is its records.
    Found {
        request: u64,
        /// Where the page ends.
        reached: Mark,
    },
}
