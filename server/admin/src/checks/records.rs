//! Checks each node's own report of its disk and of the cluster metadata: partition counts, journal integrity, stored
//! replicas, their placement and the replication factor.

use std::collections::{BTreeMap, BTreeSet};

use waltz_client::PartitionId;
use waltz_client::errors::ClientError;
use waltz_client::operator::{ClusterView, NodeId, NodeInspection};
use waltz_client::tools::survey::Survey;
use waltz_core::cluster::{Processes, USUAL_REPLICAS};
use waltz_core::id::{LogId, Member};

use super::Check;
use crate::operate::roster::Roster;

/// What each live node told of itself.
pub type Inspections = BTreeMap<NodeId, Result<NodeInspection, ClientError>>;

fn answered(inspections: &Inspections) -> impl Iterator<Item = &NodeInspection> {
    inspections.values().filter_map(|answer| answer.as_ref().ok())
}

/// Every live node tells what it keeps.
pub(super) fn told(inspections: &Inspections) -> Check {
    let mut check = Check::new("nodes tell what they keep");
    for (node, answer) in inspections {
        if let Err(error) = answer {
            check.warn(format!("node {}: {error}", node.0));
        }
    }
    check
}

/// All nodes know the same figures of the cluster, and as many partitions as these say.
pub(super) fn figures(view: &ClusterView, inspections: &Inspections) -> Check {
    let mut check = Check::new("figures agree");
    // They are those of the log `default`.
    let partitions = view.partitions.iter().map(|one| one.partition.log());
    let partitions = partitions.filter(|log| *log == LogId::DEFAULT).count();
    for inspection in answered(inspections) {
        let node = inspection.node.0;
        match inspection.cluster {
            None => check.fail(format!("node {node} has no cluster metadata")),
            Some(cluster) if cluster.partitions as usize != partitions => {
                check.fail(format!(
                    "node {node} knows of {} partitions, and there are {}",
                    cluster.partitions, partitions
                ));
            }
            Some(_) => {}
        }
    }
    check
}

/// No journal may have lost what was acknowledged.
pub(super) fn journals(inspections: &Inspections) -> Check {
    let mut check = Check::new("journals are sound");
    for inspection in answered(inspections).filter(|inspection| inspection.suspect) {
        check.fail(format!(
            "node {}: its journal has lost entries; start the node with an empty data directory",
            inspection.node.0
        ));
    }
    check
}

/// Each member of a recorded set keeps the replica, of the same creation as the others.
pub(super) fn replicas(survey: &Survey, inspections: &Inspections) -> Check {
    let mut check = Check::new("members keep their replicas");
    for view in &survey.view.partitions {
        let partition = survey.names.partition(view.partition);
        let mut creations = BTreeSet::new();
        for inspection in answered(inspections) {
            let Some(storage) = inspection.storage else { continue };
            let node = inspection.node;
            if !view.replicas.contains(Member { node, storage }) {
                continue;
            }
            let mut kept = inspection.replicas.iter();
            match kept.find(|replica| replica.partition == view.partition) {
                Some(replica) => drop(creations.insert(replica.creation)),
                None => check
                    .fail(format!("partition {partition}: node {} has no replica of it", node.0)),
            }
        }
        if creations.len() > 1 {
            check.fail(format!("partition {partition}: its replicas belong to different logs"));
        }
    }
    check
}

/// Replica sets are in as many zones as there are, each replica in another process, and nothing is left on
/// drained nodes.
pub(super) fn placement(survey: &Survey, inspections: &Inspections) -> Check {
    let mut check = Check::new("replicas are spread");
    let Some(inspection) = answered(inspections).next() else { return check };
    let nodes = || inspection.nodes.iter().filter(|node| node.storage.is_some());
    let drained = |node: NodeId| nodes().any(|it| it.node == node && it.operations.storage_drained);
    let zone = |node: NodeId| {
        let found = nodes().find(|it| it.node == node).map(|it| &it.locality);
        found.map(|locality| (locality.region.as_deref(), locality.zone.as_deref()))
    };
    let processes = Processes::at(survey.view.nodes.iter().map(|node| (node.node, &node.address)));
    let usable = nodes().filter(|node| node.live && !node.operations.storage_drained);
    let zones: BTreeSet<_> = usable.map(|node| zone(node.node)).collect();
    for view in &survey.view.partitions {
        let partition = survey.names.partition(view.partition);
        let count = view.replicas.0.len();
        let held: BTreeSet<_> = view.replicas.nodes().map(zone).collect();
        let possible = zones.len().min(count);
        if held.len() < possible {
            check.warn(format!(
                "partition {partition}: its replicas are in {} of {possible} zones",
                held.len()
            ));
        }
        if !processes.are_apart(view.replicas.nodes()) {
            check.warn(format!("partition {partition}: two of its replicas are in one process"));
        }
        for node in view.replicas.nodes().filter(|node| drained(*node)) {
            check.warn(format!(
                "partition {partition}: it has a replica on node {}, which is drained",
                node.0
            ));
        }
    }
    check
}

/// Each partition outlives the loss of a node, if there are nodes for that.
pub(super) fn enough(survey: &Survey, inspections: &Inspections) -> Check {
    let mut check = Check::new("a node may be lost");
    let Some(inspection) = answered(inspections).next() else { return check };
    let nodes = Roster::of(inspection.nodes.clone()).takers();
    let mut few = BTreeMap::<usize, BTreeSet<PartitionId>>::new();
    for view in &survey.view.partitions {
        few.entry(view.replicas.0.len()).or_default().insert(view.partition);
    }
    let usual = USUAL_REPLICAS as usize;
    for (replicas, partitions) in few.range(..usual).filter(|_| nodes >= usual) {
        check.warn(format!(
            "partitions {}: {replicas} replicas tolerate no failure, and {nodes} nodes are \
             available; add replicas with `waltz admin partition assign` and --auto --replicas \
             {usual}",
            survey.names.ranges(partitions)
        ));
    }
    check
}
