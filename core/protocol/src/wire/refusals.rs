//! The reasons for which a server refuses a client's mount, append or fetch.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::access::AccessRefusal;
use crate::id::{CreationId, Generation, Mark};

/// Why a mount was not made or has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum MountRefusal {
    /// Another node serves the partition, or none does now.
    #[error("this node does not serve the partition")]
    NotOwner,
    /// The request names another assignment than the current one.
    #[error("the partition's assignment is {current}")]
    Generation {
        /// The current assignment.
        current: Generation,
    },
    /// The client has seen more than a log that a quorum has just confirmed.
    #[error(
        "the client is at {client} and the log, confirmed by a quorum, ends at {log}: the client's database is from another cluster, or the log was reset to an earlier state"
    )]
    AheadOfLog {
        /// What the client says it has applied.
        client: Mark,
        /// The high-water mark.
        log: Mark,
    },
    /// What the client has not applied yet was trimmed: it can't go on from where it is.
    #[error("everything up to {start} was trimmed, and the client has not applied that")]
    Trimmed {
        /// The last missing transaction: the log's start mark, or the end of a gap in its archive.
        start: Mark,
    },
    /// The session ended; mount again.
    #[error("the session ended")]
    SessionEnded,
    /// A newer mount of this client took its place.
    #[error("a newer mount took its place")]
    Replaced,
    /// Asked for.
    #[error("unmounted")]
    Asked,
    /// As many clients are mounted as this partition takes.
    #[error("the partition has reached its limit of mounts; try again later")]
    Busy,
    /// The client's mark is of another log than the partition's.
    #[error("the client's database follows log {client}, and this is log {log}")]
    OtherLog {
        /// The one that the client has named.
        client: CreationId,
        /// The partition's.
        log: CreationId,
    },
    /// The client's mark is of what the partition's log was before a recovery by force.
    #[error(
        "the client's database follows log {client}, which continues as log {log} after {shared}"
    )]
    Forked {
        /// The one that the client has named.
        client: CreationId,
        /// What it goes on as.
        log: CreationId,
        /// Up to here both are the same.
        shared: Mark,
    },
}

/// Why appended records were refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum AppendRefusal {
    /// The append names an outdated mount or session.
    #[error("the mount or session is not the current one")]
    Stale,
    /// A permanent refusal in words. No server sends it, but the encoding of the later variants depends on its position.
    #[error("{0}")]
    Other(String),
    /// Too many appends are in flight, or the log has reached its rate limit. Retry later.
    #[error(
        "too many appends are in flight in this partition, or its log has reached its rate limit"
    )]
    Busy,
    /// The record was computed at a mark beyond the end of the log.
    #[error("it was computed at {computed_at}, and the log ends at {log}")]
    Ahead {
        /// The mark that the record names.
        computed_at: Mark,
        /// The last committed transaction.
        log: Mark,
    },
    /// The client is not allowed to append.
    #[error("access denied: {0}")]
    Access(AccessRefusal),
    /// Too many of the partition's replicas have full disks or are over the quota. Reads and trims continue, and
    /// appends resume when space is available.
    #[error(
        "the disks of the partition's replicas are full, or it has reached its quota; trim, \
         or allow it more space"
    )]
    Full,
    /// The record or its atomic group is over a limit. A retry can't help.
    #[error("record over the limit: {0}")]
    OverLimit(OverLimit),
    /// The log refuses all appends for now, so the refusal says nothing about the record.
    #[error(transparent)]
    ReadOnly(ReadOnly),
}

/// The limit that an append exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum OverLimit {
    /// The length of a record.
    #[error("{bytes} bytes; the limit is {limit}")]
    Record { bytes: usize, limit: u32 },
    /// The length of all records of an atomic group.
    #[error("{bytes} bytes in an atomic group; the limit is {limit}")]
    Group { bytes: usize, limit: u32 },
    /// The number of a record's locks.
    #[error("{locks} locks; the limit is {limit}")]
    Locks { locks: usize, limit: u32 },
    /// The size of a record's condition.
    #[error("its condition has too many alternatives, events and locks")]
    Condition,
}

/// Why a log refuses all appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum ReadOnly {
    /// A restore has not ended.
    #[error(
        "the cluster is a copy of an archive, and takes no appends until `waltz restore` has ended"
    )]
    BeingRestored,
    /// An operator has sealed the cluster.
    #[error(
        "the cluster is sealed, because another cluster replaces it: append there, or run \
         `waltz admin cluster seal --undo`"
    )]
    Sealed,
    /// The log's deletion waits for its archives.
    #[error(
        "the log is being deleted. If `waltz admin log delete` was interrupted, run it again, or add --cancel to keep \
         the log"
    )]
    BeingDeleted,
}

/// Why a record or the high-water mark could not be fetched.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
pub enum FetchRefusal {
    /// This node does not serve the partition.
    #[error("this node does not serve the partition")]
    NotOwner,
    /// Not committed yet, or never.
    #[error("the transaction is not committed")]
    NotCommitted,
    /// It was trimmed.
    #[error("everything up to {start} was trimmed")]
    Trimmed {
        /// The log's start mark. A fetch that meets a gap in the archive gets the end of that gap.
        start: Mark,
    },
    /// It could not be read.
    #[error("the record could not be read: {0}")]
    Failed(String),
}
