//! Checks replicas as their servers see them: quorum, membership, replaced disks, corruption, lag and protocol version.

use waltz_client::operator::{PartitionStatus, ReplicaStatus};
use waltz_client::tools::survey::Survey;
use waltz_core::wire::{ReplicaStage, UNFINISHED_UPGRADE, Version};

use super::Check;

fn has_joined(replica: &ReplicaStatus) -> bool {
    replica.counts && replica.has_joined()
}

fn replicas(survey: &Survey) -> impl Iterator<Item = (&PartitionStatus, &ReplicaStatus)> {
    let served = survey.served().into_values();
    served.flat_map(|status| status.replicas.iter().map(move |replica| (status, replica)))
}

/// A majority of each partition's replicas has joined its session.
pub(super) fn quorum(survey: &Survey) -> Check {
    let mut check = Check::new("quorums have joined");
    for status in survey.served().values() {
        let all = status.members.0.len();
        let joined = status.replicas.iter().filter(|r| has_joined(r)).count();
        if joined <= all / 2 {
            let partition = survey.names.partition(status.partition);
            check.fail(format!("partition {partition}: {joined} of {all} replicas have joined"));
        }
    }
    check
}

/// Every replica of each set has joined: the cluster can lose as many as it was made for.
pub(super) fn joined(survey: &Survey) -> Check {
    let mut check = Check::new("all replicas have joined");
    for (status, replica) in replicas(survey) {
        let is_member = status.members.nodes().any(|node| node == replica.node);
        if is_member && !has_joined(replica) {
            check.fail(format!(
                "partition {}: the replica on node {} is {}",
                survey.names.partition(status.partition),
                replica.node.0,
                status.describe(replica)
            ));
        }
    }
    check
}

/// No node has come back with another disk than its replicas were on, and no log is in doubt.
pub(super) fn disks(survey: &Survey) -> Check {
    let mut check = Check::new("disks keep what they had");
    for (status, replica) in replicas(survey) {
        let partition = survey.names.partition(status.partition);
        let node = replica.node.0;
        if replica.wiped {
            check.fail(format!(
                "partition {partition}: node {node} has come back with another disk, and its \
                 replica is not rebuilt yet"
            ));
        }
        if replica.stage == ReplicaStage::Suspect {
            check.fail(format!(
                "partition {partition}: node {node} may have lost acknowledged writes; replace it"
            ));
        }
    }
    check
}

/// Every replica can read all of its log.
pub(super) fn damage(survey: &Survey) -> Check {
    let mut check = Check::new("nothing is damaged");
    for (status, replica) in replicas(survey).filter(|(_, replica)| replica.damaged > 0) {
        check.fail(format!(
            "partition {}: node {} can't read {} transactions; they are being repaired",
            survey.names.partition(status.partition),
            replica.node.0,
            replica.damaged
        ));
    }
    check
}

/// No joined replica lacks more than this.
pub(super) fn lag(survey: &Survey, most: u64) -> Check {
    let mut check = Check::new("replicas keep up");
    for (status, replica) in replicas(survey).filter(|(_, replica)| has_joined(replica)) {
        let lag = status.committed.count().saturating_sub(replica.last.count());
        if lag > most {
            check.fail(format!(
                "partition {}: node {} is {lag} transactions behind",
                survey.names.partition(status.partition),
                replica.node.0
            ));
        }
    }
    check
}

/// The last upgrade is finished.
pub(super) fn versions(survey: &Survey) -> Check {
    let mut check = Check::new("one protocol version");
    let oldest = survey.statuses().map(|status| status.protocol).min();
    match oldest {
        Some(version) if version < Version::PREVIOUS => check.warn(UNFINISHED_UPGRADE.to_owned()),
        Some(version) if version < Version::NEWEST => check.warn(format!(
            "the cluster accepts version {version}: once all nodes and clients run this release, run \
             `waltz admin cluster upgrade`"
        )),
        _ => {}
    }
    check
}
