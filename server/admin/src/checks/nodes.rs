//! Checks that all nodes respond, reach the coordinator, and agree on the cluster metadata.

use std::collections::BTreeSet;

use waltz_client::operator::NodeId;
use waltz_client::tools::survey::Survey;

use super::Check;

/// Every node is up and answers.
pub(super) fn answer(survey: &Survey) -> Check {
    let mut check = Check::new("nodes answer");
    let partitions = || survey.view.partitions.iter();
    let keeping: BTreeSet<_> = partitions().flat_map(|view| view.replicas.nodes()).collect();
    for node in &survey.view.nodes {
        let number = node.node.0;
        match (node.live, survey.answers.get(&node.node)) {
            (true, Some(Ok(_))) => {}
            (true, Some(Err(error))) => check.fail(format!("node {number}: {error}")),
            (true, None) => check.fail(format!("node {number} was not asked")),
            (false, _) if keeping.contains(&node.node) => {
                let rest = match has_stand_in(survey, node.node) {
                    true => "",
                    false => ", and no other storage node is up that could replace them",
                };
                check.fail(format!("node {number} is down and has replicas{rest}"));
            }
            (false, _) => check.warn(format!("node {number} is down and has no replicas")),
        }
    }
    check
}

/// Whether for each partition that has a replica on a node there is a storage node that is up and has none.
fn has_stand_in(survey: &Survey, node: NodeId) -> bool {
    let view = &survey.view;
    let mut sets = view.partitions.iter().map(|partition| &partition.replicas);
    sets.all(|set| {
        let mut spare = view.nodes.iter().filter(|one| one.live && one.storage.is_some());
        let is_named = |node: NodeId| set.nodes().any(|named| named == node);
        !is_named(node) || spare.any(|one| !is_named(one.node))
    })
}

/// Every node that answers reaches the coordinator.
pub(super) fn coordinator(survey: &Survey) -> Check {
    let mut check = Check::new("coordinator reached");
    for status in survey.statuses().filter(|status| !status.coordinator) {
        check.fail(format!("node {} does not reach the coordinator", status.node.0));
    }
    check
}

/// All nodes that answer know the same nodes, partitions, owners and replica sets.
pub(super) fn agreement(survey: &Survey) -> Check {
    let mut check = Check::new("nodes agree");
    let view = &survey.view;
    for status in survey.statuses() {
        let node = status.node.0;
        let seen = &status.cluster;
        if seen.partitions.len() != view.partitions.len() {
            check.fail(format!(
                "node {node} knows {} partitions, but the node contacted first knows {}",
                seen.partitions.len(),
                view.partitions.len()
            ));
            continue;
        }
        let pairs = seen.partitions.iter().zip(&view.partitions);
        for (one, other) in pairs.filter(|(one, other)| one != other) {
            check.fail(format!(
                "partition {}: node {node} knows generation {} and set {}, but the node contacted \
                 first knows {} and {}",
                survey.names.partition(other.partition),
                one.generation.0,
                one.version,
                other.generation.0,
                other.version
            ));
        }
        if seen.nodes != view.nodes {
            check.fail(format!(
                "node {node} and the node contacted first disagree about nodes, disks or leases"
            ));
        }
    }
    check
}
