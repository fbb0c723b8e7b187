//! The errors of an import.

use thiserror::Error;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};

use crate::values::error::{AppendError, ClientError, FeedError};

/// Why an import has stopped. Rows that it has appended stay in the log, and it is always safe to run it again.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The options are invalid or differ from those of an earlier run, or the cluster is too old.
    #[error("{0}")]
    Invalid(String),
    /// A row can't be imported. Rows shortly before or after it may or may not be in the log.
    #[error("row {number}, with the key {key:?}, can't be imported: {reason}")]
    BadRow {
        /// The row's position in the source, counted from 1.
        number: u64,
        /// The row's key.
        key: String,
        /// What is wrong with the row.
        reason: String,
    },
    /// A part of the log that may have rows of this import was trimmed, and is not in an archive.
    #[error(
        "partition {} is trimmed up to transaction {start} without an archive, so rows that this import has appended there could be duplicated. Pass as `since` where the partitions ended before its first run, and keep that value in later runs. If this is the first run, they end at {}",
        partition.0,
        listed(ends)
    )]
    Trimmed {
        /// The partition.
        partition: PartitionId,
        /// The last transaction that is missing.
        start: Mark,
        /// The current end of each partition that is not empty, for [`since`](super::ImportOptions::since).
        ends: Vec<(PartitionId, TransactionId)>,
    },
    /// Two concurrent runs have appended the same key to different partitions, which no condition can prevent.
    #[error(
        "transaction {}/{id} has a key that is also in partition {}: two runs of this import have chosen different partitions at the same time. The import can't continue, because that row is in the log twice",
        partition.0,
        other.0
    )]
    Duplicate {
        /// The partition of one copy.
        partition: PartitionId,
        /// The transaction of that copy.
        id: TransactionId,
        /// The partition of the other copy.
        other: PartitionId,
    },
    /// The client's database, or the copy of a rehearsal, has failed or can't be used.
    #[error("{0}")]
    Database(String),
    /// The log can't be read.
    #[error("the import can't check which rows the log has: {0}")]
    Read(#[from] FeedError),
    /// Rows can't be appended.
    #[error("the import can't append its rows: {0}")]
    Append(#[from] AppendError),
    /// The cluster does not answer.
    #[error(transparent)]
    Cluster(#[from] ClientError),
}

fn listed(ends: &[(PartitionId, TransactionId)]) -> String {
    let ends: Vec<_> = ends.iter().map(|(partition, id)| format!("{}={id}", partition.0)).collect();
    ends.join(",")
}
