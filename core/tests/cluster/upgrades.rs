//! Tests the end of a rolling upgrade, after which nodes refuse the protocol version of the previous release.

use std::time::Duration;

use waltz_core::id::{Mark, MountId, NodeId, TransactionId};
use waltz_core::node::CoordinatorAt;
use waltz_core::planted::{NodeBug, Planted};
use waltz_core::wire::{OperatorRefusal, OperatorRequest, Refusal, UNFINISHED_UPGRADE, Version};

use crate::rig::{Mounted, Rig};

const SETTLED: Duration = Duration::from_secs(10);
const ONLY_NEWEST: Refusal = Refusal::Version { oldest: Version::NEWEST, newest: Version::NEWEST };

/// A cluster that three nodes of the previous release have created.
fn previous(planted: Planted) -> Rig {
    previous_at(Version::PREVIOUS, planted)
}

/// Three nodes of the previous release, whose cluster has finished its upgrade to this version.
fn previous_at(finished: Version, planted: Planted) -> Rig {
    let mut rig = Rig::with(3, 3, |config| {
        config.planted = planted;
        config.newest = Version::PREVIOUS;
        if let CoordinatorAt::Here(bootstrap) = &mut config.coordinator {
            *bootstrap = bootstrap.with_protocol(finished);
        }
    });
    rig.expects_refusals = true;
    Mounted::new(&mut rig).grow(&mut rig, 0, 10);
    rig.run(SETTLED);
    rig
}

fn install(rig: &mut Rig, index: usize, newest: Version) {
    rig.kill(index);
    rig.tune(index, |config| config.newest = newest);
    rig.restart(index);
    rig.run(SETTLED);
}

fn upgraded(planted: Planted) -> Rig {
    let mut rig = previous(planted);
    (0..3).for_each(|index| install(&mut rig, index, Version::NEWEST));
    rig
}

fn finish(rig: &mut Rig, index: usize) -> Result<(), OperatorRefusal> {
    let node = NodeId(index as u32 + 1);
    rig.operate(index, OperatorRequest::Upgrade { node, to: Version::NEWEST, finish: true })
}

/// Whether a node turns a client of the previous release away.
fn refuses_previous(rig: &mut Rig, index: usize) -> bool {
    rig.client_speaks(Version::PREVIOUS);
    rig.dial(index);
    rig.client_speaks(Version::NEWEST);
    rig.run(Duration::from_millis(1));
    std::mem::take(&mut rig.turned_away) == [ONLY_NEWEST]
}

#[test]
fn a_new_cluster_refuses_the_previous_release() {
    let mut rig = Rig::new(3);
    rig.expects_refusals = true;
    rig.run(SETTLED);
    assert!((0..3).all(|index| refuses_previous(&mut rig, index)));
    assert_eq!(finish(&mut rig, 0), Err(OperatorRefusal::Unchanged));
}

#[test]
fn the_previous_release_works_until_the_upgrade_is_finished_also_with_a_new_disk() {
    let mut rig = upgraded(Planted::NONE);
    rig.kill(2);
    rig.boot(2, 77);
    install(&mut rig, 1, Version::PREVIOUS);
    rig.client_speaks(Version::PREVIOUS);
    Mounted::after(&mut rig, MountId(2), Mark::at(TransactionId(9))).grow(&mut rig, 10, 10);
    assert!((0..3).all(|index| !refuses_previous(&mut rig, index)));
}

#[test]
fn an_upgrade_is_not_finished_while_an_older_peer_is_connected() {
    check_refusals(Planted::NONE);
}

#[test]
#[should_panic(expected = "the node refuses")]
fn finishing_early_is_detected() {
    check_refusals(Planted::bug(NodeBug::FinishUpgradeEarly));
}

fn check_refusals(planted: Planted) {
    let mut rig = upgraded(planted);
    install(&mut rig, 2, Version::PREVIOUS);
    let refusal =
        |rig: &mut Rig, index| finish(rig, index).expect_err("the node refuses").to_string();
    assert!(refusal(&mut rig, 2).contains("install the new release there"));
    assert!(refusal(&mut rig, 0).contains("node 3 runs an older release"));

    install(&mut rig, 2, Version::NEWEST);
    assert!(!refuses_previous(&mut rig, 0));
    assert!(refusal(&mut rig, 0).contains("a client"));
    rig.disconnect_client();
    assert_eq!(finish(&mut rig, 0), Ok(()));
}

#[test]
fn finishing_cuts_off_older_peers_and_nobody_else() {
    check_cut_off(Planted::NONE);
}

#[test]
#[should_panic(expected = "the older client is cut off")]
fn keeping_older_peers_is_detected() {
    check_cut_off(Planted::bug(NodeBug::KeepOlderPeers));
}

fn check_cut_off(planted: Planted) {
    let mut rig = upgraded(planted);
    let client = Mounted::after(&mut rig, MountId(2), Mark::at(TransactionId(9)));
    assert!(!refuses_previous(&mut rig, 1));
    assert_eq!(finish(&mut rig, 0), Ok(()));
    assert_eq!(std::mem::take(&mut rig.turned_away), [ONLY_NEWEST], "the older client is cut off");
    client.grow(&mut rig, 10, 10);
    assert!((0..3).all(|index| refuses_previous(&mut rig, index)));
}

#[test]
fn a_node_that_has_missed_the_end_of_the_upgrade_needs_the_new_release() {
    let mut rig = upgraded(Planted::NONE);
    rig.kill(2);
    rig.run(SETTLED);
    assert_eq!(finish(&mut rig, 0), Ok(()));
    install(&mut rig, 2, Version::PREVIOUS);
    assert!(rig.reports.iter().any(|text| text.starts_with("turned node 3 away")));
    assert_eq!(rig.status(2).cluster.partitions, []);
    install(&mut rig, 2, Version::NEWEST);
    assert!(refuses_previous(&mut rig, 2));
}

#[test]
fn a_restarted_node_refuses_the_previous_release_before_it_has_read_the_metadata() {
    let mut rig = upgraded(Planted::NONE);
    assert_eq!(finish(&mut rig, 0), Ok(()));
    (0..3).for_each(|index| rig.kill(index));
    rig.restart(1);
    assert!(refuses_previous(&mut rig, 1));
}

/// Checks the version that each node reports to clients, and has recorded on its disk.
fn assert_finished(rig: &mut Rig, version: Version) {
    for index in 0..3 {
        assert_eq!(rig.status(index).protocol, version);
        rig.tune(index, |config| assert_eq!(config.oldest, version));
    }
}

fn has_advice(rig: &Rig) -> bool {
    rig.reports.iter().any(|text| text.contains(UNFINISHED_UPGRADE))
}

#[test]
fn the_version_of_the_previous_release_stays_until_the_upgrade_is_finished() {
    let mut rig = upgraded(Planted::NONE);
    assert_finished(&mut rig, Version::PREVIOUS);
    assert!(!has_advice(&rig));
    assert_eq!(finish(&mut rig, 0), Ok(()));
    assert_finished(&mut rig, Version::NEWEST);
}

#[test]
fn a_node_that_joins_an_unfinished_upgrade_from_0_1_5_warns_and_does_not_finish_it() {
    let mut rig = previous_at(Version::RELEASE_0_1, Planted::NONE);
    rig.reports.clear();
    install(&mut rig, 1, Version::NEWEST);
    assert!(has_advice(&rig));
    Mounted::after(&mut rig, MountId(2), Mark::at(TransactionId(9))).grow(&mut rig, 10, 10);
    assert_finished(&mut rig, Version::RELEASE_0_1);

    rig.reports.clear();
    rig.client_speaks(Version::RELEASE_0_1);
    rig.dial(1);
    rig.client_speaks(Version::NEWEST);
    rig.run(Duration::from_millis(1));
    assert!(has_advice(&rig) && rig.turned_away.len() == 1);

    // The command of 0.2.0 finishes that upgrade, also through the newer node.
    let request =
        OperatorRequest::Upgrade { node: NodeId(2), to: Version::RELEASE_0_2, finish: true };
    assert_eq!(rig.operate(1, request), Ok(()));
    assert_finished(&mut rig, Version::RELEASE_0_2);
}

#[test]
fn a_stopped_cluster_with_an_unfinished_upgrade_from_0_1_5_keeps_its_log_and_can_finish() {
    let mut rig = previous_at(Version::RELEASE_0_1, Planted::NONE);
    (0..3).for_each(|index| rig.kill(index));
    rig.reports.clear();
    for index in 0..3 {
        rig.tune(index, |config| config.newest = Version::NEWEST);
        rig.restart(index);
    }
    rig.run(SETTLED);
    assert!(has_advice(&rig));
    assert_eq!(rig.partition().committed, Mark::at(TransactionId(9)));
    assert_finished(&mut rig, Version::RELEASE_0_1);
    assert_eq!(finish(&mut rig, 0), Ok(()));
    assert_finished(&mut rig, Version::NEWEST);
    Mounted::after(&mut rig, MountId(2), Mark::at(TransactionId(9))).grow(&mut rig, 10, 10);
}
