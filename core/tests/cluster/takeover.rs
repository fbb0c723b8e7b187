//! Tests failover: another node takes over from a failed server on its own, and then updates the cluster metadata.

use std::time::Duration;

use waltz_core::id::{Epoch, Generation, NodeId, PartitionId, SessionId};
use waltz_core::node::NodeConfig;
use waltz_core::planted::{ClusterBug, NodeBug, Planted};

use crate::rig::{Mounted, Rig};

const PARTITION: PartitionId = PartitionId(0);
/// Several times what a takeover costs on a perfect network with perfect disks.
const SOON: Duration = Duration::from_millis(20);
/// The leases of lost nodes have ended, and partitions have moved if they do.
const LONG: Duration = Duration::from_secs(10);

/// Three nodes, of which this one serves the partition.
fn served_by(server: u32) -> Rig {
    served_with_bug(server, Planted::NONE)
}

fn served_with_bug(server: u32, planted: Planted) -> Rig {
    let mut rig = Rig::with(3, 3, |config: &mut NodeConfig| {
        config.planted = planted;
        if config.node == NodeId(server) {
            config.preferred = [PARTITION].into();
        }
    });
    rig.run(LONG);
    assert_eq!(server_as_told_by(&mut rig, 1).0, NodeId(server));
    rig
}

/// Who serves the partition, as a node tells clients.
fn server_as_told_by(rig: &mut Rig, index: usize) -> (NodeId, Generation) {
    let view = rig.status(index).cluster.partitions.remove(0);
    (view.owner.expect("it is assigned"), view.generation)
}

#[test]
fn a_partition_is_taken_over_at_once_when_its_server_ends() {
    let mut rig = served_by(2);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 10);
    rig.kill(1);
    rig.run(SOON);
    let (server, generation) = server_as_told_by(&mut rig, 0);
    assert_ne!(server, NodeId(2), "{:?}", rig.reports);
    assert_eq!(server_as_told_by(&mut rig, 2), (server, generation), "the record has it");
    assert_eq!(rig.partition().committed.count(), 10);
    rig.run(LONG);
    assert_eq!(server_as_told_by(&mut rig, 0), (server, generation), "it stays there");
    let told: Vec<_> =
        rig.reports.iter().filter(|text| text.contains("node 2 has crashed")).collect();
    assert_eq!(told.len(), 2, "one line on each node that is left: {told:?}");
    let served = format!("; {server} serves partition 0 after ");
    assert_eq!(told.iter().filter(|text| text.contains(&served)).count(), 1, "{told:?}");
}

#[test]
fn it_is_taken_over_when_the_coordinator_ended_with_the_server() {
    let mut rig = served_by(1);
    rig.kill(0);
    rig.run(SOON);
    let session = |rig: &mut Rig| {
        let told = [server_as_told_by(rig, 1), server_as_told_by(rig, 2)];
        let (server, _) = told.into_iter().max_by_key(|(_, generation)| *generation).unwrap();
        rig.status(server.0 as usize - 1).partitions.remove(0).session
    };
    let taken_over = session(&mut rig);
    assert!(taken_over.is_some(), "{:?}", rig.reports);
    rig.run(LONG);
    assert_eq!(session(&mut rig), taken_over, "nobody competes for it");
}

#[test]
fn a_server_that_returns_before_its_failover_is_recorded_is_on_probation() {
    let is_back_early = |planted, pause_ms| {
        // Node 1 is also the coordinator, so nothing is recorded during its pause.
        let mut rig = served_with_bug(1, planted);
        rig.pause(0, Duration::from_millis(pause_ms));
        assert!(rig.reports.iter().any(|text| text.contains("serves partition 0 after")));
        rig.run(Duration::from_secs(3));
        server_as_told_by(&mut rig, 1).0 == NodeId(1)
    };
    let early_returns =
        |planted| (1000..3500).step_by(600).filter(|ms| is_back_early(planted, *ms)).count();
    assert_eq!(early_returns(Planted::NONE), 0);
    assert_ne!(early_returns(Planted::bug(ClusterBug::ReturnWithoutProbation)), 0);
}

#[test]
fn a_coordinator_that_has_voted_for_another_node_resigns_without_waiting_for_a_write() {
    let resigns = |planted| {
        let mut rig = served_with_bug(1, planted);
        rig.ask_for_vote(0, SessionId { epoch: Epoch(9), server: NodeId(2), nonce: 0 });
        rig.run(Duration::from_millis(500));
        rig.reports.iter().any(|text| text.contains("stopped coordinating"))
    };
    assert!(resigns(Planted::NONE));
    assert!(!resigns(Planted::bug(NodeBug::CoordinateWhileFenced)));
}

#[test]
fn one_election_replaces_a_coordinator_that_hangs() {
    let elections = |planted| {
        let mut rig = Rig::with(5, 5, |config: &mut NodeConfig| config.planted = planted);
        rig.run(LONG);
        rig.reports.clear();
        rig.pause(0, LONG);
        rig.reports.iter().filter(|text| text.contains("coordinates the cluster")).count()
    };
    assert_eq!(elections(Planted::NONE), 1);
    assert!(elections(Planted::bug(NodeBug::DeposeNewCoordinator)) > 1);
}

#[test]
fn a_lost_majority_is_told_once_and_dead_nodes_are_not_called_live() {
    let mut rig = served_by(3);
    let told = |rig: &Rig, text: &str| rig.reports.iter().filter(|one| one.contains(text)).count();
    rig.kill(0);
    rig.run(SOON);
    assert_eq!(told(&rig, "majority"), 0, "there is one: {:?}", rig.reports);
    rig.kill(1);
    rig.run(SOON);
    let view = rig.status(2).cluster;
    let live: Vec<_> = view.nodes.iter().map(|node| node.live).collect();
    assert_eq!(live, [false, false, true], "nobody is left who could say so in the record");
    rig.run(LONG);
    let stands = "partition 0 can't take appends without node 1 and node 2";
    assert_eq!(told(&rig, stands), 1, "{:?}", rig.reports);
    assert_eq!(told(&rig, "the cluster has no coordinator"), 1, "{:?}", rig.reports);
}

#[test]
fn a_node_that_starts_while_another_is_away_waits_for_it_as_long_as_it_takes() {
    let mut rig = Rig::with(5, 5, |_| {});
    rig.run(LONG);
    rig.kill(4);
    rig.run(LONG);
    rig.kill(0);
    rig.boot(0, 7);
    // It asks the others about the lost node again and again, as that one has never answered it.
    rig.run(Duration::from_secs(15 * 60));
    assert!(rig.is_running(0), "{:?}", rig.reports);
}
