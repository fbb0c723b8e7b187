//! Checks that each partition has a server, is open, and uses the replica set in the cluster metadata.

use waltz_client::tools::survey::Survey;

use super::Check;
use crate::status::{Obstacle, is_full, obstacles};

pub(super) const WRITABLE: &str = "appends are accepted";

/// There are partitions.
pub(super) fn made(survey: &Survey) -> Check {
    let mut check = Check::new("cluster is made");
    if survey.view.partitions.is_empty() {
        check.fail(
            "there are no partitions; the cluster is waiting for its storage nodes".to_owned(),
        );
    }
    check
}

/// The owner of each partition says that it is, and nobody else does.
pub(super) fn served(survey: &Survey) -> Check {
    let mut check = Check::new("owners serve");
    for view in &survey.view.partitions {
        let partition = survey.names.partition(view.partition);
        let serving = survey.statuses().filter(|status| {
            status.partitions.iter().any(|served| served.partition == view.partition)
        });
        let serving: Vec<_> = serving.map(|status| status.node).collect();
        let Some(owner) = view.owner else {
            check.fail(format!(
                "partition {partition} has no owner: no node is assigned to serve it"
            ));
            continue;
        };
        if !serving.contains(&owner) {
            check.fail(format!(
                "partition {partition}: its owner, node {}, does not serve it",
                owner.0
            ));
        }
        for other in serving.into_iter().filter(|node| *node != owner) {
            check.warn(format!(
                "partition {partition}: node {} still serves it, and node {} is its owner",
                other.0, owner.0
            ));
        }
    }
    check
}

/// Each partition has an open session.
pub(super) fn open(survey: &Survey) -> Check {
    let mut check = Check::new("partitions are open");
    let served = survey.served();
    for view in &survey.view.partitions {
        if !served.get(&view.partition).is_some_and(|status| status.open) {
            check.fail(format!("partition {} is not open", survey.names.partition(view.partition)));
        }
    }
    check
}

/// No seal and no lack of room stops appends.
pub(super) fn writable(survey: &Survey) -> Check {
    let mut check = Check::new(WRITABLE);
    obstacles(survey).into_iter().for_each(|obstacle| check.fail(obstacle));
    for (id, status) in survey.served().into_iter().filter(|(_, one)| Obstacle::of(one).is_none()) {
        for replica in status.replicas.iter().filter(|replica| is_full(replica)) {
            let partition = survey.names.partition(id);
            let node = replica.node.0;
            check.warn(format!("partition {partition}: the replica on node {node} has no room"));
        }
    }
    check
}

/// Each partition's replica set is the one that its server knows.
pub(super) fn sets(survey: &Survey) -> Check {
    let mut check = Check::new("replica sets are recorded");
    let served = survey.served();
    for view in &survey.view.partitions {
        let Some(status) = served.get(&view.partition) else { continue };
        let partition = survey.names.partition(view.partition);
        let known = status.version;
        let recorded = view.version;
        let is_same = status.members.0.len() == view.replicas.0.len()
            && status.members.0.iter().all(|member| view.replicas.contains(*member));
        if known > recorded {
            check.warn(format!(
                "partition {partition}: its server has replica set {known}, but the cluster \
                 metadata still has {recorded}"
            ));
        } else if known < recorded || !is_same {
            check.fail(format!(
                "partition {partition}: its server has replica set {known}, which differs from \
                 {recorded} in the cluster metadata"
            ));
        }
    }
    check
}

/// No replica set is on its way to another one.
pub(super) fn targets(survey: &Survey) -> Check {
    let mut check = Check::new("no move is pending");
    for status in survey.served().values() {
        let Some(target) = &status.target else { continue };
        let is_reached = target.0.len() == status.members.0.len()
            && target.0.iter().all(|member| status.members.contains(*member));
        if !is_reached {
            let nodes: Vec<_> = target.nodes().map(|node| node.0.to_string()).collect();
            let partition = survey.names.partition(status.partition);
            let nodes = nodes.join(",");
            check.warn(format!(
                "partition {partition}: its replicas are being moved to nodes {nodes}"
            ));
        }
    }
    check
}
