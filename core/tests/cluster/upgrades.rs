//! Tests the end of a rolling upgrade, after which nodes refuse the protocol version of the previous release.

use std::time::Duration;

use waltz_core::id::{Mark, MountId, NodeId, TransactionId};
use waltz_core::planted::{NodeBug, Planted};
use waltz_core::wire::{OperatorRefusal, OperatorRequest, Refusal, Version};

use crate::rig::{Mounted, Rig};

const SETTLED: Duration = Duration::from_secs(10);
const ONLY_NEWEST: Refusal = Refusal::Version { oldest: Version::NEWEST, newest: Version::NEWEST };

/// A cluster that three nodes of the previous release have created.
fn previous(planted: Planted) -> Rig {
    let mut rig = Rig::with(3, 3, |config| {
        config.planted = planted;
        config.newest = Version::PREVIOUS;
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
