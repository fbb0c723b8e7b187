//! The steps in which a restore copies an archive into a cluster.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::LogSettings;
use crate::id::{ArchiveId, LogId, Mark, PartitionId, ReqId};
use crate::log::lineage::Lineage;

/// A step of restoring an archive into a cluster. From [`Self::Begin`] until [`Self::End`] the cluster is read-only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyStep {
    /// Marks the cluster as a copy of this archive.
    Begin {
        /// The archive.
        archive: ArchiveId,
    },
    /// Creates a log like its original, with the replication factor of this cluster's log `default`.
    Log {
        /// The log's id, which must exceed all ids used so far.
        id: LogId,
        /// Its name.
        name: String,
        /// How many partitions it has.
        partitions: u32,
    },
    /// Records which log a partition is a copy of.
    Partition {
        /// The partition.
        partition: PartitionId,
        /// The current and earlier identities of the original log.
        original: Lineage,
        /// An empty partition begins after this mark.
        start: Mark,
    },
    /// Appends records of the original unchanged. The partition's server replies once they are committed.
    Records {
        /// The partition.
        partition: PartitionId,
        /// The expected end of the partition's log.
        after: Mark,
        /// The ReqId of the original's record at `after`, unless the copy starts after that record.
        previous: Option<ReqId>,
        /// The encoded records, concatenated. May be empty.
        records: Bytes,
    },
    /// Completes the copy: each log forks from its original and accepts appends.
    End {
        /// Where each partition ends.
        ends: Vec<(PartitionId, Mark)>,
    },
    /// Creates a staging log in a running cluster. [`Self::Partition`] and [`Self::Records`] then fill it.
    Stage {
        /// Its name, which begins with [`STAGING_PREFIX`](crate::cluster::STAGING_PREFIX).
        name: String,
        /// How many partitions it has.
        partitions: u32,
    },
    /// A staging log is complete: it forks from its original, gets its name and settings, and takes appends.
    Publish {
        /// The staging log.
        log: LogId,
        /// Its new name.
        name: String,
        /// Its settings.
        settings: LogSettings,
        /// Where each of its partitions ends.
        ends: Vec<Mark>,
    },
}

impl CopyStep {
    /// Returns the affected partition, if this applies to a single partition.
    pub fn partition(&self) -> Option<PartitionId> {
        match self {
            Self::Partition { partition, .. } | Self::Records { partition, .. } => Some(*partition),
            Self::Begin { .. }
            | Self::Log { .. }
            | Self::End { .. }
            | Self::Stage { .. }
            | Self::Publish { .. } => None,
        }
    }

    /// All that it names.
    pub(crate) fn partitions_mut(&mut self) -> Vec<&mut PartitionId> {
        match self {
            Self::Partition { partition, .. } | Self::Records { partition, .. } => vec![partition],
            Self::End { ends } => ends.iter_mut().map(|(partition, _)| partition).collect(),
            Self::Begin { .. } | Self::Log { .. } | Self::Stage { .. } | Self::Publish { .. } => {
                Vec::new()
            }
        }
    }
}
