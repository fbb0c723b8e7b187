//! Diagnoses a lost quorum or lost metadata from the nodes' responses, and recommends a recovery step. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use waltz_client::PartitionId;
use waltz_client::operator::NodeId;
use waltz_client::tools::survey::Survey;
use waltz_core::text::lists::{LogNames, nodes};

use crate::operate::opening::is_there;
use crate::status::Obstacle;

/// A message names this many partitions.
const NAMED: usize = 8;

/// Something that keeps the cluster from working.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "problem", rename_all = "snake_case")]
pub enum Problem {
    /// No node reaches a coordinator, and the voters are not the cause.
    NoCoordinator,
    /// Most voters of the cluster metadata don't answer.
    NoMetadataQuorum { missing: Vec<NodeId>, survivors: Vec<NodeId> },
    /// The coordinator knows no cluster.
    MetadataLost,
    /// Most replicas of these partitions are on nodes that don't answer, or on disks that are gone.
    NoPartitionQuorum { partitions: Vec<PartitionId>, missing: Vec<NodeId>, survivors: Vec<NodeId> },
    /// These partitions have a majority, and no session yet.
    NotOpen { partitions: Vec<PartitionId> },
    /// An operator or a takeover has stopped all appends.
    Sealed,
    /// Most replicas of these partitions have full disks, or have reached their quota.
    NoRoom { partitions: Vec<PartitionId> },
    /// The deletion of the log of these partitions waits for its archives, or was interrupted.
    BeingDeleted { partitions: Vec<PartitionId> },
}

/// The problem of the cluster metadata. `has_cluster` is `None` if no node reaches a coordinator.
pub(super) fn of_metadata(
    voters: &BTreeSet<NodeId>,
    answering: &BTreeSet<NodeId>,
    has_cluster: Option<bool>,
) -> Option<Problem> {
    let (survivors, missing): (Vec<_>, Vec<_>) =
        voters.iter().partition(|voter| answering.contains(voter));
    match has_cluster {
        _ if !voters.is_empty() && survivors.len() <= missing.len() => {
            Some(Problem::NoMetadataQuorum { missing, survivors })
        }
        None => Some(Problem::NoCoordinator),
        Some(has_cluster) => (!has_cluster).then_some(Problem::MetadataLost),
    }
}

pub(super) fn of_partitions(survey: &Survey) -> Vec<Problem> {
    let served = survey.served();
    let mut stranded = BTreeMap::<_, Vec<_>>::new();
    let mut closed = Vec::new();
    for view in &survey.view.partitions {
        let mut survivors = BTreeSet::new();
        let mut missing = BTreeSet::new();
        for replica in &view.replicas.0 {
            if is_there(survey, *replica) {
                survivors.insert(replica.node);
            } else {
                missing.insert(replica.node);
            }
        }
        if survivors.len() <= missing.len() {
            let nodes = (Vec::from_iter(missing), Vec::from_iter(survivors));
            stranded.entry(nodes).or_default().push(view.partition);
        } else if served.get(&view.partition).is_none_or(|status| !status.open) {
            closed.push(view.partition);
        }
    }
    let stranded = stranded.into_iter().map(|((missing, survivors), partitions)| {
        Problem::NoPartitionQuorum { partitions, missing, survivors }
    });
    let with = |wanted| {
        let stopped = served.values().filter(|status| Obstacle::of(status) == Some(wanted));
        Vec::from_iter(stopped.map(|status| status.partition))
    };
    let full = with(Obstacle::NoRoom);
    let deleted = with(Obstacle::BeingDeleted);
    stranded
        .chain((!closed.is_empty()).then_some(Problem::NotOpen { partitions: closed }))
        .chain((!with(Obstacle::Sealed).is_empty()).then_some(Problem::Sealed))
        .chain((!full.is_empty()).then_some(Problem::NoRoom { partitions: full }))
        .chain((!deleted.is_empty()).then_some(Problem::BeingDeleted { partitions: deleted }))
        .collect()
}

impl Problem {
    /// Whether a recovery can solve it. No voter or replica is given up unless the operator has named it as lost.
    pub(super) fn is_solved_by(&self, is_lost: impl Fn(NodeId) -> bool) -> bool {
        match self {
            Self::NoMetadataQuorum { missing, survivors }
            | Self::NoPartitionQuorum { missing, survivors, .. } => {
                !survivors.is_empty() && missing.iter().copied().all(is_lost)
            }
            Self::MetadataLost => true,
            Self::NoCoordinator
            | Self::NotOpen { .. }
            | Self::Sealed
            | Self::NoRoom { .. }
            | Self::BeingDeleted { .. } => false,
        }
    }

    /// Describes the problem and its remedy for the operator.
    pub fn advice(&self, names: &LogNames) -> String {
        let named = |all: &[PartitionId]| {
            let first = all.iter().take(NAMED).map(|one| names.partition(*one));
            let rest = (all.len() > NAMED).then(|| format!("and {} more", all.len() - NAMED));
            first.chain(rest).collect::<Vec<_>>().join(", ")
        };
        match self {
            Self::NoCoordinator => {
                "No node reaches a coordinator. Check the network between the nodes and their \
                 --coordinator. If etcd or ZooKeeper is down, start it; if it is lost, start an \
                 empty one and run this command again.".to_owned()
            }
            Self::MetadataLost => {
                "The coordinator has no cluster metadata. The nodes' disks can rebuild it, without losing \
                 transactions. Start all storage nodes, and run: waltz recover --apply".to_owned()
            }
            Self::NoMetadataQuorum { missing, survivors } if survivors.is_empty() => format!(
                "No voter of the cluster metadata answers. Start nodes {}, or add their addresses to --server. If \
                 all are lost for good, fill a new cluster from the archive or a backup: waltz restore URL",
                nodes(missing)
            ),
            Self::NoMetadataQuorum { missing, .. } => format!(
                "The cluster metadata has no majority. Start nodes {0}, or add their addresses to --server if they \
                 run. If they are lost for good, give up the changes that only they had: waltz recover --apply \
                 --lost {0}",
                nodes(missing)
            ),
            Self::NoPartitionQuorum { partitions, missing, survivors } if survivors.is_empty() => {
                format!(
                    "Partitions {} have no replica left. Start nodes {} with their disks. If these are lost for good, \
                 restore each log from the archive or a backup: waltz restore URL --log NAME --as NEW",
                    named(partitions),
                    nodes(missing)
                )
            }
            Self::NoPartitionQuorum { partitions, missing, .. } => format!(
                "Partitions {} have no majority. Start nodes {1} with their disks. If these are lost for good, give \
                 up the transactions that only they had: waltz recover --apply --lost {1}",
                named(partitions),
                nodes(missing)
            ),
            Self::Sealed => format!("No partition takes appends: {}", Obstacle::Sealed),
            Self::BeingDeleted { partitions } => {
                format!("Partitions {} take no appends: {}", named(partitions), Obstacle::BeingDeleted)
            }
            Self::NoRoom { partitions } => {
                format!("Partitions {} take no appends: {}", named(partitions), Obstacle::NoRoom)
            }
            Self::NotOpen { partitions } => format!(
                "Partitions {} have a majority and are not open. If that lasts, check that a node with the role \
                 server runs, and see why with: waltz admin partition describe",
                named(partitions)
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metadata_is_recovered_only_without_a_majority_and_with_every_missing_voter_named() {
        let set = |all: &[u32]| all.iter().copied().map(NodeId).collect();
        let of = |answering: &[u32], has_cluster| {
            of_metadata(&set(&[1, 2, 3]), &set(answering), has_cluster)
        };
        assert_eq!(of(&[1, 2], Some(true)), None);
        assert_eq!(of(&[1, 2], None), Some(Problem::NoCoordinator));
        assert_eq!(of(&[1, 2], Some(false)), Some(Problem::MetadataLost));
        let alone = of(&[1, 4], None).unwrap();
        assert!(alone.is_solved_by(|node| node.0 > 1) && !alone.is_solved_by(|node| node.0 == 2));
        assert!(!of(&[4], None).unwrap().is_solved_by(|_| true), "no voter is left");
    }
}
