//! Orders that make a cluster a copy of another one's archive.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{logs, meta};
use crate::id::{ArchiveId, LogId, Mark, PartitionId, ReqId};
use crate::lineage::Lineage;
use crate::membership::{Directory, Edit, Log, LogSettings, Name, OperatorRefusal};

/// A step in copying an archive into a cluster. From [`Self::Begin`] until [`Self::End`] the cluster can be read, and
/// takes no appends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyStep {
    /// The cluster is a copy of this archive from now on.
    Begin {
        /// The archive.
        archive: ArchiveId,
    },
    /// Make a log as its original was, with as many replicas as the log `default` has here.
    Log {
        /// Its number, above those of all logs so far.
        id: LogId,
        /// Its name.
        name: String,
        /// How many partitions it has.
        partitions: u32,
    },
    /// Say which log a partition is a copy of.
    Partition {
        /// The partition.
        partition: PartitionId,
        /// The names of the original.
        original: Lineage,
        /// An empty partition begins after this mark.
        start: Mark,
    },
    /// Add records of the original as they are. The partition's server answers once they are committed.
    Records {
        /// The partition.
        partition: PartitionId,
        /// Where its log has to end.
        after: Mark,
        /// The attempt that appended the original's record there, unless the copy begins behind it.
        previous: Option<ReqId>,
        /// The records that follow, end to end; perhaps none.
        records: Bytes,
    },
    /// The copy is complete: each log forks from its original, and takes appends.
    End {
        /// Where each partition ends.
        ends: Vec<(PartitionId, Mark)>,
    },
}

impl CopyStep {
    /// The one partition that it is about, if it is about one.
    pub fn partition(&self) -> Option<PartitionId> {
        match self {
            Self::Partition { partition, .. } | Self::Records { partition, .. } => Some(*partition),
            Self::Begin { .. } | Self::Log { .. } | Self::End { .. } => None,
        }
    }

    /// All that it names.
    pub(crate) fn partitions_mut(&mut self) -> Vec<&mut PartitionId> {
        match self {
            Self::Partition { partition, .. } | Self::Records { partition, .. } => vec![partition],
            Self::End { ends } => ends.iter_mut().map(|(partition, _)| partition).collect(),
            Self::Begin { .. } | Self::Log { .. } => Vec::new(),
        }
    }
}

/// Appends are let in last, in all partitions by one write.
pub(super) fn steps(
    directory: &Directory,
    step: CopyStep,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    let cluster = directory.cluster().ok_or(OperatorRefusal::NoCluster)?;
    let edit = match step {
        CopyStep::Begin { archive } => Edit::Source(archive),
        _ if directory.source().is_none() => return Err(OperatorRefusal::NoCopy),
        CopyStep::Log { id, name, partitions } => {
            let settings = LogSettings::default();
            let log = Log { name, partitions, replicas: cluster.replicas, settings };
            logs::create(directory, log.clone())?;
            Edit::CopyLog { id, log }
        }
        CopyStep::Partition { partition, original, start } => {
            meta(directory, partition)?;
            Edit::Descend { partition, original, start }
        }
        CopyStep::Records { .. } => return Err(OperatorRefusal::NotOwner),
        CopyStep::End { ends } => {
            let copied = ends.into_iter().map(|(partition, end)| Edit::Copied { partition, end });
            return Ok(vec![copied.collect(), vec![Edit::Delete(Name::Source)]]);
        }
    };
    Ok(vec![vec![edit]])
}
