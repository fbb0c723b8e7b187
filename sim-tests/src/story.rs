//! A scripted scenario of permanent replica loss (`--set lost-replicas`). A partition with five replicas on seven nodes loses
//! two, gets two replacements under load, loses two more, and must stay available.

use std::time::Duration;

use madsim::time::sleep;
use waltz_core::id::PartitionId;
use waltz_core::partition::retention::RetentionConfig;

use crate::operator::Operator;
use crate::plan::{FaultKind, Plan};

/// How long each chapter lasts.
const CHAPTER: Duration = Duration::from_secs(2);

/// Makes room for the story in a plan: nothing else harms a disk, drains a node or moves a replica, and no
/// partition is added, which nobody would move off the nodes that are lost.
pub(crate) fn prepare(plan: &mut Plan) {
    let shape = &mut plan.shape;
    shape.nodes = 7;
    shape.storages = 7;
    shape.servers = 7;
    shape.replicas = 5;
    shape.partitions = 1;
    use FaultKind::{Death, Grow, Misdirect, Move, Operate, Rot, SetBack, Smear, Wipe};
    let others = [Rot, Misdirect, Smear, SetBack, Wipe, Death, Move, Grow, Operate];
    plan.faults.retain(|fault, _| !others.contains(fault));
    plan.story = true;
    plan.calm = None;
    plan.retention = RetentionConfig::default();
    plan.heal_after = None;
}

/// How often it is looked whether there is a partition, and whether the cluster metadata has left the lost
/// nodes.
const LOOKS: u32 = 60;

/// Tells it, and says what did not go as it should. The partition is on the first five nodes at first.
pub(crate) async fn tell(operator: &Operator) -> Vec<String> {
    let lose = |nodes: [u32; 2]| nodes.into_iter().for_each(|node| operator.cluster.bury(node));
    // No cluster is founded without all of its nodes.
    for _ in 0..LOOKS {
        sleep(CHAPTER / 2).await;
        if operator.committed(PartitionId(0)).is_some() {
            break;
        }
    }
    sleep(CHAPTER / 2).await;
    lose([3, 4]);
    sleep(CHAPTER).await;
    operator.want(PartitionId(0), &[0, 1, 2, 5, 6]).await;
    let unsettled = operator.settle().await;
    if unsettled.is_empty() {
        sleep(CHAPTER).await;
        let next: Vec<_> =
            [1, 2].into_iter().filter_map(|one| operator.cluster.disk(one)).collect();
        for _ in 0..LOOKS {
            if operator.record_outlives(&next) {
                lose([1, 2]);
                return unsettled;
            }
            sleep(CHAPTER / 2).await;
        }
        return vec!["the cluster metadata stays on lost nodes".to_owned()];
    }
    unsettled
}
