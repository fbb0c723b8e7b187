//! A node's readiness check, which lists the reasons why the node is not ready.

use std::fmt;

use serde::{Deserialize, Serialize};
use waltz_cluster::metadata::Sickness;
use waltz_leader::measure::ServingState;
use waltz_protocol::id::PartitionId;
use waltz_protocol::text::lists::LogNames;

use super::Measurements;

/// A reason why a node is not ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Missing {
    /// The node has stopped.
    Stopped,
    /// The journal lost entries.
    Journal,
    /// The coordinator has not registered this node.
    Registration,
    /// The cluster has no partitions.
    Partitions,
    /// A partition that is assigned here is not open.
    Open {
        /// Which.
        partition: PartitionId,
        /// How far it is.
        state: ServingState,
    },
    /// A partition that is assigned here is open, and fewer than a quorum of its replicas are there.
    Quorum {
        /// Which.
        partition: PartitionId,
    },
    /// The replica that the node has come back with has not caught up: without the next node, its
    /// partition may have to wait for it.
    Replica {
        /// Of which partition.
        partition: PartitionId,
    },
    /// The node is sick.
    Health(Sickness),
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.told(&LogNames::default()))
    }
}

impl Missing {
    /// It in words, by the names that logs have.
    pub fn told(&self, names: &LogNames) -> String {
        match self {
            Self::Stopped => "the node has stopped".to_owned(),
            Self::Health(sickness) => format!("this node is sick: {sickness}"),
            Self::Journal => "the journal lost entries; this node needs a new one".to_owned(),
            Self::Registration => "the coordinator has not registered this node".to_owned(),
            Self::Partitions => {
                "the cluster has no partitions; it waits for its storage nodes".to_owned()
            }
            Self::Open { partition, state } => {
                format!("partition {} is not open: {}", names.partition(*partition), state.word())
            }
            Self::Quorum { partition } => {
                format!("partition {} has no quorum of replicas", names.partition(*partition))
            }
            Self::Replica { partition } => {
                let partition = names.partition(*partition);
                format!("the replica of partition {partition} here has not caught up")
            }
        }
    }
}

impl Measurements {
    /// What the node lacks for being ready; it is ready when that is nothing.
    ///
    /// It is ready when it was registered by its coordinator and is not sick, everything assigned to it can be
    /// appended to, and the replicas that it has come back with have caught up. A coordinator that is
    /// lost later takes nothing away: what is served is served. Nor does a replica that falls behind
    /// later, or comes to the node.
    pub fn missing(&self) -> Vec<Missing> {
        let mut missing = Vec::new();
        let whole = [
            (self.is_stopped, Missing::Stopped),
            (self.is_suspect, Missing::Journal),
            (!self.is_registered, Missing::Registration),
            (self.is_registered && self.cluster_partitions == 0, Missing::Partitions),
        ];
        missing.extend(whole.into_iter().filter(|(lacks, _)| *lacks).map(|(_, what)| what));
        missing.extend(self.health.sickness.map(Missing::Health));
        missing.extend(self.partitions.iter().filter_map(|served| {
            let partition = served.partition;
            let state = served.state;
            match (state, served.has_quorum) {
                (ServingState::Open, true) => None,
                (ServingState::Open, false) => Some(Missing::Quorum { partition }),
                (state, _) => Some(Missing::Open { partition, state }),
            }
        }));
        missing.extend(self.catching_up.iter().map(|&partition| Missing::Replica { partition }));
        missing
    }
}
