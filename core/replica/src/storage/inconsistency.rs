//! Errors for journal entries that contradict earlier entries during replay.

use thiserror::Error;
use waltz_protocol::id::{Mark, PartitionId, Position, SessionId, TransactionId};

/// A journal entry does not follow from those before it: the journal was written by something
/// else, or damaged in a way its checksums do not show.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the journal's entries for partition {partition} contradict each other: {reason}")]
pub struct ReplayError {
    pub partition: PartitionId,
    /// How the entry contradicts the earlier ones.
    pub reason: Inconsistency,
}

/// How an entry contradicts those before it.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Inconsistency {
    /// Created twice.
    #[error("it is created a second time")]
    Created,
    /// An entry refers to a partition that was never created.
    #[error("nothing created it before")]
    NotCreated,
    /// Promised a session that is not higher.
    #[error("session {0} is promised after {1}")]
    Promise(SessionId, String),
    /// Joined a session that is not the promised one, or a second time.
    #[error("session {0} is joined while {1} is promised")]
    Join(SessionId, String),
    /// A truncation is invalid, for example because it removes committed records or removes nothing.
    #[error("it is cut to {keep} while low-water mark and end are {low_water} and {own}")]
    Cut {
        /// The end of the log after the truncation.
        keep: Position,
        low_water: Mark,
        /// The log's end.
        own: Position,
    },
    /// A change of the replica set does not continue the log.
    #[error("the replica set is changed at {at} in a log that ends at {own}")]
    Change {
        /// The log's position after the change.
        at: Position,
        /// The log's end.
        own: Position,
    },
    /// A trim does not advance the log's start, or removes records that are not known to be committed.
    #[error("it is trimmed to {start} with low-water mark {low_water}")]
    Trim {
        /// The start asked for.
        start: Mark,
        low_water: Mark,
    },
    /// A reset has a base that is not a valid start of a log.
    #[error("it starts over at {start}, which is not a valid start of a log")]
    Reset {
        /// The new start.
        start: Mark,
    },
    /// A repair has no records.
    #[error("a repair of {count} records from {first} is invalid")]
    Repair {
        /// The first record.
        first: TransactionId,
        /// The number of records.
        count: u32,
    },
    /// A checkpoint contradicts itself or the entries written between its parts.
    #[error("its checkpoint does not describe a valid log")]
    Checkpoint,
    /// A run is empty, or does not start right after the log's last id.
    #[error("{count} records from {first} follow {last}")]
    Records {
        /// The first record.
        first: TransactionId,
        /// The number of records.
        count: u32,
        /// The log's last id before this run.
        last: Mark,
    },
    /// A run's session is above the promised session, or below the log's latest session.
    #[error("session {session} wrote {first} out of turn")]
    Session {
        session: SessionId,
        /// Its first record.
        first: TransactionId,
    },
    /// A low-water mark that goes back, or beyond the last id.
    #[error("low-water mark {0} follows {1} in a log that ends at {2}")]
    LowWater(Mark, Mark, Mark),
}

impl Inconsistency {
    /// Makes a `ReplayError` for this partition.
    pub(super) fn at(self, partition: PartitionId) -> ReplayError {
        ReplayError { partition, reason: self }
    }
}
