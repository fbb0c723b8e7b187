//! Tests connections between nodes with different metadata logs: nodes of two clusters, and nodes of one cluster from
//! before and after a recovery by force.

use std::time::Duration;

use waltz_core::cluster::{ControllerConfig, Log, LogSettings, OperatorRefusal};
use waltz_core::id::{LogId, Mark, NodeId};
use waltz_core::io::Address;
use waltz_core::node::CoordinatorAt;
use waltz_core::planted::Planted;
use waltz_core::wire::OperatorRequest;

use crate::operators::{run_until_settled, set_replicas};
use crate::rig::Rig;

/// A cluster is formed, and has spread its metadata.
const FORMED: Duration = Duration::from_secs(5);

/// Three voters, one of which first created the cluster alone.
fn formed(planted: Planted) -> Rig {
    let mut rig = Rig::with(3, 1, |config| config.planted = planted);
    rig.run(FORMED);
    assert!(is_told(&rig, "the metadata voters are now nodes 1, 2 and 3"), "{:?}", rig.reports);
    rig
}

fn is_told(rig: &Rig, text: &str) -> bool {
    rig.reports.iter().any(|report| report.contains(text))
}

fn create(rig: &mut Rig, index: usize, name: &str) -> Result<(), OperatorRefusal> {
    let name = name.to_owned();
    let settings = LogSettings::default();
    let log = Log { name, partitions: 1, replicas: 1, settings };
    rig.operate(index, OperatorRequest::CreateLog { log })
}

/// All nodes stop, and the one that founded the cluster comes back first, without its disk. Whether the
/// others still know their log.
fn majority_goes_on(planted: Planted) -> bool {
    let mut rig = formed(planted);
    create(&mut rig, 0, "orders").expect("it is new");
    rig.run(FORMED);
    for index in [2, 1, 0] {
        rig.kill(index);
    }
    rig.boot(0, 77);
    rig.run(FORMED);
    rig.restart(1);
    rig.restart(2);
    rig.run(FORMED);
    let exists = OperatorRefusal::LogExists { name: "orders".to_owned() };
    let goes_on = create(&mut rig, 1, "orders") == Err(exists);
    assert_eq!(goes_on, !rig.is_running(0), "{:?}", rig.reports);
    goes_on
}

#[test]
fn a_majority_follows_no_cluster_that_took_its_place() {
    assert!(majority_goes_on(Planted::NONE));
}

#[test]
fn nodes_that_follow_every_record_lose_theirs() {
    assert!(!majority_goes_on(Planted::bug(waltz_core::planted::NodeBug::JoinStrangers)));
}

#[test]
fn a_node_with_a_cluster_of_its_own_joins_no_other_whichever_comes_up_first() {
    for order in [[0, 1], [1, 0]] {
        let mut rig = Rig::with(2, 1, |config| {
            let shape = ControllerConfig::new(1, 1, 1).expect("one node is enough");
            config.coordinator = CoordinatorAt::Here(shape);
        });
        rig.run(FORMED);
        create(&mut rig, 1, "orders").expect("it has a cluster of its own");
        rig.kill(0);
        rig.kill(1);
        rig.tell_to_join(1, 0);
        for index in order {
            rig.restart(index);
            rig.run(FORMED);
        }
        assert!(is_told(&rig, "the data directory belongs to cluster"), "{:?}", rig.reports);
        assert!(rig.is_running(0) && !rig.is_running(1), "{:?}", rig.reports);
        create(&mut rig, 0, "orders").expect("nothing of the other cluster is here");
    }
}

#[test]
fn two_clusters_with_the_same_node_id_may_swap_their_addresses() {
    for pause in [Duration::ZERO, FORMED] {
        let mut rig = Rig::with(2, 1, |config| {
            let shape = ControllerConfig::new(1, 1, 1).expect("one node is enough");
            config.node = NodeId(1);
            config.coordinator = CoordinatorAt::Here(shape);
        });
        rig.run(FORMED);
        let names = ["orders", "payments"];
        for (index, name) in names.into_iter().enumerate() {
            create(&mut rig, index, name).expect("it is new");
            rig.kill(index);
            rig.tune(index, |config| config.address = Address(format!("node-{}", 1 - index)));
        }
        rig.restart(0);
        if !pause.is_zero() {
            rig.run(pause);
        }
        rig.restart(1);
        rig.run(FORMED);
        for (index, name) in names.into_iter().enumerate() {
            assert!(rig.is_running(index), "{pause:?}: {:?}", rig.reports);
            let exists = OperatorRefusal::LogExists { name: name.to_owned() };
            assert_eq!(create(&mut rig, index, name), Err(exists));
            assert!(rig.partition_as_told_by(index).open, "{pause:?}: {:?}", rig.reports);
        }
    }
}

#[test]
fn nodes_that_were_given_up_follow_the_recovered_record() {
    let mut rig = formed(Planted::NONE);
    rig.kill(1);
    rig.kill(2);
    rig.run(FORMED);
    let survivors = vec![NodeId(1)];
    rig.operate(0, OperatorRequest::RecoverCluster { survivors }).expect("the others are lost");
    rig.run(FORMED);
    create(&mut rig, 0, "orders").expect("it is new");
    rig.kill(0);

    // They are a majority of the previous voters.
    rig.restart(1);
    rig.restart(2);
    rig.run(FORMED);
    create(&mut rig, 1, "other").expect("they know no better");
    rig.restart(0);
    rig.run(FORMED);
    assert!(is_told(&rig, "recovered the cluster metadata by force without"), "{:?}", rig.reports);
    for index in 0..3 {
        let exists = OperatorRefusal::LogExists { name: "orders".to_owned() };
        assert_eq!(create(&mut rig, index, "orders"), Err(exists), "{:?}", rig.reports);
        assert_eq!(rig.partition_as_told_by(index).committed, Mark::NONE);
    }
}

/// The numbers of the named logs that a node keeps replicas of.
fn logs_on(rig: &mut Rig, index: usize) -> Vec<LogId> {
    let logs = rig.inspect(index).replicas.into_iter().map(|replica| replica.partition.log());
    logs.filter(|log| *log != LogId::DEFAULT).collect()
}

#[test]
fn no_number_of_a_log_is_given_out_twice_though_nobody_remembers_it() {
    let mut rig = formed(Planted::NONE);
    rig.kill(2);
    rig.run(FORMED);
    create(&mut rig, 0, "orders").expect("it is new");
    rig.run(FORMED);
    let orders = [0, 1].into_iter().flat_map(|index| logs_on(&mut rig, index)).max();
    rig.kill(0);
    rig.kill(1);
    rig.restart(2);
    rig.run(FORMED);
    let survivors = vec![NodeId(3)];
    rig.operate(2, OperatorRequest::RecoverCluster { survivors }).expect("the others are lost");
    rig.run(FORMED);
    create(&mut rig, 2, "other").expect("it is new");
    rig.run(FORMED);
    let other = logs_on(&mut rig, 2).pop();
    assert!(orders.is_some() && other > orders, "{orders:?} {other:?}");
}

#[test]
fn nodes_that_were_given_up_do_not_coordinate_once_they_are_told() {
    for pause in (0..1_000).step_by(20).map(Duration::from_millis) {
        let mut rig = Rig::with(4, 1, |_| {});
        rig.run(FORMED);
        rig.kill(1);
        rig.kill(2);
        rig.run(FORMED);
        let survivors = vec![NodeId(1)];
        rig.operate(0, OperatorRequest::RecoverCluster { survivors }).expect("others are lost");
        rig.run(FORMED);
        rig.kill(0);
        rig.kill(3);

        // The fourth node was never a voter, and knows the current voters.
        rig.restart(1);
        rig.restart(2);
        rig.run(pause);
        rig.restart(3);
        rig.run(FORMED);
        for index in 1..4 {
            assert!(!rig.status(index).coordinator, "{pause:?}: {:?}", rig.reports);
        }
    }
}

#[test]
fn a_lost_founder_that_comes_back_empty_makes_no_second_cluster() {
    let mut rig = Rig::with(4, 1, |_| {});
    rig.run(FORMED);
    create(&mut rig, 0, "orders").expect("it is new");
    rig.operate(0, set_replicas(&[2])).expect("any node takes it");
    run_until_settled(&mut rig, &[2]);
    rig.kill(0);
    rig.run(Duration::from_secs(60));
    rig.operate(1, OperatorRequest::ForgetNode { node: NodeId(1) }).expect("it keeps nothing");
    rig.run(FORMED);
    rig.boot(0, 77);
    rig.run(FORMED);
    let exists = OperatorRefusal::LogExists { name: "orders".to_owned() };
    assert_eq!(create(&mut rig, 0, "orders"), Err(exists), "{:?}", rig.reports);
}

#[test]
fn survivors_go_on_though_they_have_promised_more_to_another_node() {
    let mut rig = Rig::with(5, 1, |_| {});
    rig.run(FORMED);
    // The first node hears of none of the sessions that the second one takes part in.
    rig.kill(0);
    rig.run(FORMED);
    rig.kill(1);
    rig.run(FORMED);
    rig.restart(1);
    rig.run(FORMED);
    rig.kill(2);
    rig.run(FORMED);
    rig.kill(3);
    rig.kill(4);
    rig.run(FORMED);
    rig.restart(0);
    let survivors = vec![NodeId(1), NodeId(2)];
    rig.operate(0, OperatorRequest::RecoverCluster { survivors }).expect("the others are lost");
    rig.run(FORMED);
    assert!(rig.status(0).coordinator || rig.status(1).coordinator, "{:?}", rig.reports);
}
