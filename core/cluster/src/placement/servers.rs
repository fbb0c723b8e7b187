//! Chooses the servers of all partitions from the cluster metadata. The controller and failovers share these rules.

use std::collections::{BTreeMap, BTreeSet};

use waltz_protocol::id::{NodeId, PartitionId};

use super::assign::assign_near;
use crate::metadata::Directory;

/// Assigns partitions to these servers.
pub(crate) fn target(
    directory: &Directory,
    servers: &BTreeSet<NodeId>,
) -> BTreeMap<PartitionId, NodeId> {
    let partitions = directory.entries.partitions.keys().copied();
    let current = partitions
        .clone()
        .filter_map(|partition| Some((partition, directory.assignment(partition)?.0)))
        .collect();
    let replicas = |partition| {
        let meta = directory.partition(partition);
        meta.map(|meta| meta.replicas.nodes().collect()).unwrap_or_default()
    };
    let preferences = preferences(directory);
    assign_near(servers, &preferences, directory.loads(), &current, partitions, &replicas)
}

/// The servers that may be assigned partitions: the live servers with the least objection. A server that this node has
/// seen fail is not live, whatever its lease says.
pub(crate) fn assignable(directory: &Directory) -> BTreeSet<NodeId> {
    let live = directory.nodes().filter(|(_, record)| record.server).map(|(node, _)| node);
    let live = live.filter(|node| !directory.lost.contains_key(node));
    let ranked: Vec<_> = live.map(|node| (objection(directory, node), node)).collect();
    let least = ranked.iter().map(|(objection, _)| *objection).min();
    ranked.into_iter().filter(|(it, _)| Some(*it) == least).map(|(_, node)| node).collect()
}

/// A reason to assign no partitions to a server, from the weakest to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Objection {
    Probation,
    Drained,
    Sick,
}

/// Probation takes no partitions away. It keeps a server from getting them back, unless most servers are on probation.
fn objection(directory: &Directory, node: NodeId) -> Option<Objection> {
    let serves = || directory.entries.assignments.values().any(|it| it.server == node);
    let is_recovering =
        |node| directory.is_on_probation(node) && directory.sickness(node).is_none();
    if directory.sickness(node).is_some() && (directory.must_hand_over(node) || !serves()) {
        Some(Objection::Sick)
    } else if directory.operations(node).is_some_and(|of| of.server_drained) {
        Some(Objection::Drained)
    } else {
        let waits = is_recovering(node)
            && !serves()
            && !directory.holds_for_most(|_, record| record.server, is_recovering);
        waits.then_some(Objection::Probation)
    }
}

/// Returns the partitions that each live node would rather serve: by itself, as operators want,
/// and, of the partitions that none of these prefers, those that are wanted in its region.
fn preferences(directory: &Directory) -> BTreeMap<NodeId, BTreeSet<PartitionId>> {
    let wanted = |node| directory.operations(node).into_iter().flat_map(|of| &of.preferred);
    let mut preferences: BTreeMap<NodeId, BTreeSet<PartitionId>> = assignable(directory)
        .into_iter()
        .filter_map(|node| Some((node, directory.node(node)?)))
        .map(|(node, record)| {
            (node, record.preferred.iter().chain(wanted(node)).copied().collect())
        })
        .collect();
    let preferred: BTreeSet<_> = preferences.values().flatten().copied().collect();
    let others =
        directory.entries.partitions.keys().copied().filter(|one| !preferred.contains(one));
    let regions = others.filter_map(|partition| Some((partition, directory.region(partition)?)));
    for (partition, region) in regions {
        for (node, partitions) in &mut preferences {
            let locality = directory.locality(*node);
            if locality.is_some_and(|locality| locality.region.as_deref() == Some(region)) {
                partitions.insert(partition);
            }
        }
    }
    preferences
}
