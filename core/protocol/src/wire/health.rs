//! The health measurements of a node and of its cluster.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::{NodeId, PartitionId};

/// A snapshot of a node's knowledge about health.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HealthMeasurements {
    /// Why this node is sick.
    pub sickness: Option<Sickness>,
    /// The nodes of the cluster that are sick, are on probation or have a stalled disk, ascending.
    pub nodes: Vec<NodeHealth>,
    /// The age of this node's oldest unfinished disk operation.
    pub disk_wait: Duration,
    /// For each replica of the partitions served here, how long it has lacked a committed record in this session.
    pub replica_lags: Vec<(PartitionId, NodeId, Duration)>,
    /// The otherwise healthy nodes that clients of this node can't reach, each with the number of these clients.
    pub client_reports: Vec<(NodeId, u64)>,
}

/// A node that is sick, is on probation or has a stalled disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealth {
    pub node: NodeId,
    /// Why it is sick now.
    pub sickness: Option<Sickness>,
    /// The whole length of its probation, which counts from the end of its fault.
    pub probation: Option<Duration>,
    /// Whether its disk is stalled. If most disks are, no node counts as sick.
    pub is_disk_stalled: bool,
}

/// Why a node is sick. The cluster metadata stores these values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Sickness {
    /// Most other nodes get no answer on their connections to it.
    Unreachable,
    /// It can't commit, because it does not reach replicas that most other nodes reach.
    CutOff,
    /// Its disk operations hang, or are very slow.
    Disk,
    /// Its process is stopped again and again, for example by throttling or swapping.
    Paused,
    /// Its answers reach most other nodes much later than they used to.
    Slow,
}

impl Sickness {
    pub const ALL: &[Self] =
        &[Self::Unreachable, Self::CutOff, Self::Disk, Self::Paused, Self::Slow];

    /// The name for metric labels and JSON.
    pub fn word(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::CutOff => "cut_off",
            Self::Disk => "disk",
            Self::Paused => "paused",
            Self::Slow => "slow",
        }
    }
}

impl fmt::Display for Sickness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unreachable => "most other nodes can't connect to it",
            Self::CutOff => "it can't connect to enough replicas to commit",
            Self::Disk => "its disk hangs or is very slow",
            Self::Paused => "its process is often paused or starved of processor time",
            Self::Slow => "it answers much more slowly than the other nodes",
        })
    }
}
