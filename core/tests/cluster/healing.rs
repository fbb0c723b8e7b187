//! Tests that lost replicas are replaced without a command.

use std::time::Duration;

use waltz_core::cluster::ControllerConfig;
use waltz_core::id::{MountId, NodeId};
use waltz_core::node::CoordinatorAt;
use waltz_core::wire::OperatorRequest;

use crate::operators::{mark, run_until_settled};
use crate::rig::{Mounted, Rig};

#[test]
fn a_node_with_an_empty_disk_is_filled_again() {
    let mut rig = Rig::new(3);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 20);
    let lost = (client.owner + 1) % 3;
    rig.kill(lost);
    rig.run(Duration::from_secs(5));
    rig.boot(lost, 77);
    run_until_settled(&mut rig, &[1, 2, 3]);
    assert!(rig.partition().replicas.iter().all(|replica| !replica.wiped));
    // The new replica counts: with one of the others it goes on.
    rig.kill((lost + 1) % 3);
    rig.run(Duration::from_secs(10));
    let client = Mounted::after(&mut rig, MountId(2), mark(19));
    client.grow(&mut rig, 20, 20);
}

#[test]
fn a_node_that_stays_away_is_replaced_by_another() {
    let mut rig = Rig::with(4, 3, |config| config.heal_after = Some(Duration::from_secs(20)));
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 20);
    let lost = (client.owner + 1) % 3;
    rig.kill(lost);
    rig.run(Duration::from_secs(15));
    assert!(rig.partition().members.nodes().any(|node| node == NodeId(lost as u32 + 1)));
    let left: Vec<_> = (1..=4).filter(|node| *node != lost as u32 + 1).collect();
    run_until_settled(&mut rig, &left);
}

#[test]
fn a_cluster_that_began_with_one_node_gets_three_replicas_when_there_are_three() {
    let growing = ControllerConfig::growing(1, 1).unwrap();
    let mut rig = Rig::with(3, 1, |config| {
        if config.node == NodeId(1) {
            config.coordinator = CoordinatorAt::Here(growing);
        }
    });
    (1..3).for_each(|index| rig.kill(index));
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 20);
    run_until_settled(&mut rig, &[1]);
    rig.boot(1, 1);
    rig.run(Duration::from_secs(10));
    run_until_settled(&mut rig, &[1]);
    rig.boot(2, 2);
    run_until_settled(&mut rig, &[1, 2, 3]);
    client.grow(&mut rig, 20, 20);
}

#[test]
fn a_drained_node_leaves_the_metadata_quorum() {
    let mut rig = Rig::with(4, 1, |_| {});
    rig.run(Duration::from_secs(5));
    let has_moved = |rig: &Rig| {
        let text = "the metadata voters are now nodes 1, 3 and 4";
        rig.reports.iter().any(|report| report == text)
    };
    assert!(!has_moved(&rig));
    let drain = OperatorRequest::DrainStorage { node: NodeId(2), drained: true };
    assert_eq!(rig.operate(0, drain), Ok(()));
    rig.run(Duration::from_secs(5));
    assert!(has_moved(&rig), "{:?}", rig.reports);
}
