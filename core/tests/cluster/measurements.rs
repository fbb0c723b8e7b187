//! Tests the measurements that nodes report when they are asked.

use std::time::Duration;

use waltz_core::diagnostics::measure::{
    Measurements, Missing, PartitionMeasurements, ServingState,
};
use waltz_core::id::{Mark, MountId, TransactionId};
use waltz_core::node::Node;
use waltz_core::time::WallTime;
use waltz_core::wire::{ConsumerLag, OperatorRequest};

use crate::rig::{Mounted, Rig};

/// What the partition's server says.
fn served(rig: &Rig) -> PartitionMeasurements {
    let mut served = rig.nodes().flat_map(|node| node.measure(rig.now).partitions);
    served.next().expect("someone serves the partition")
}

fn missing(rig: &Rig) -> Vec<Missing> {
    rig.nodes().flat_map(|node| node.measure(rig.now).missing()).collect()
}

#[test]
fn appends_are_counted_by_what_became_of_them() {
    let mut rig = Rig::new(3);
    let client = Mounted::new(&mut rig);
    let none = Mark::NONE;
    client.append(&mut rig, 0, &[(none, 0), (none, 1), (none, 0)]);
    rig.run(Duration::from_secs(1));

    let PartitionMeasurements { counts, mounts, replicas, .. } = served(&rig);
    assert_eq!((counts.appended, counts.committed, counts.conflicts), (2, 2, 1));
    assert_eq!((counts.commit_latency.count(), counts.run_records.sum()), (2, 2));
    assert_eq!((counts.sessions_opened, counts.sessions_ended), (1, 0));
    assert_eq!((mounts.mounted, mounts.at_head, mounts.largest_lag), (1, 1, 0));
    assert!(replicas.iter().all(|replica| replica.has_joined && replica.counts));
    assert_eq!(replicas.iter().map(|replica| replica.lag).collect::<Vec<_>>(), [0, 0, 0]);
    for node in rig.nodes() {
        let Measurements { replicas, .. } = node.measure(rig.now);
        let kept: Vec<_> = replicas.iter().map(|kept| (kept.last.count(), kept.damaged)).collect();
        assert_eq!(kept, [(2, 0)]);
    }
}

#[test]
fn a_replica_that_is_gone_falls_behind() {
    let mut rig = Rig::new(3);
    let client = Mounted::new(&mut rig);
    let server = rig.nodes().position(|node| !node.measure(rig.now).partitions.is_empty());
    let other = (0..3).find(|index| Some(*index) != server).expect("there are three");
    rig.kill(other);
    client.grow(&mut rig, 0, 5);
    let partition = served(&rig);
    let lags: Vec<_> = partition.replicas.iter().map(|replica| replica.lag).collect();
    assert_eq!(lags.iter().filter(|lag| **lag == 5).count(), 1, "{lags:?}");
    assert!(partition.has_quorum);
}

#[test]
fn a_node_is_ready_when_it_can_take_appends_and_no_longer_without_a_quorum() {
    let mut rig = Rig::new(3);
    assert!(missing(&rig).contains(&Missing::Registration));
    Mounted::new(&mut rig);
    assert_eq!(missing(&rig), []);
    let server = rig.nodes().position(|node| !node.measure(rig.now).partitions.is_empty());
    for other in (0..3).filter(|index| Some(*index) != server) {
        rig.kill(other);
    }
    rig.run(Duration::from_secs(1));
    let partition = served(&rig).partition;
    assert_eq!(missing(&rig), [Missing::Quorum { partition }]);
}

/// Runs until a node is ready, and tells what it lacked meanwhile.
fn lacked_until_ready(rig: &mut Rig, index: usize) -> Vec<Missing> {
    let mut lacked = Vec::new();
    for _ in 0..10_000 {
        let node = rig.nodes().nth(index).expect("it runs");
        let missing = node.measure(rig.now).missing();
        if missing.is_empty() {
            return lacked;
        }
        lacked
            .extend(missing.into_iter().filter(|what| !lacked.contains(what)).collect::<Vec<_>>());
        rig.run(Duration::from_millis(1));
    }
    panic!("it is never ready: {lacked:?}");
}

/// How many records each node's replica has.
fn kept(rig: &Rig) -> Vec<u64> {
    let kept = rig.nodes().map(|node| node.measure(rig.now).replicas);
    kept.map(|replicas| replicas.first().map_or(0, |replica| replica.last.count())).collect()
}

#[test]
fn a_node_that_comes_back_is_ready_once_its_replicas_have_what_they_missed() {
    for (had, has_lost_its_disk) in [(20, false), (20, true), (0, false)] {
        let mut rig = Rig::new(3);
        let client = Mounted::new(&mut rig);
        let other = (client.owner + 1) % 3;
        client.grow(&mut rig, 0, had);
        rig.kill(other);
        rig.run(Duration::from_secs(5));
        client.grow(&mut rig, had, 5000);
        match has_lost_its_disk {
            true => rig.boot(other, 77),
            false => rig.restart(other),
        }
        let lacked = lacked_until_ready(&mut rig, other);
        assert!(lacked.contains(&Missing::Replica { partition: client.partition }), "{lacked:?}");
        assert_eq!(kept(&rig), [had + 5000; 3]);
        // It stays ready while another one is away.
        rig.kill((client.owner + 2) % 3);
        rig.run(Duration::from_secs(5));
        client.grow(&mut rig, had + 5000, 100);
        assert_eq!(missing(&rig), []);
    }
}

#[test]
fn a_restarted_node_is_not_ready_for_a_single_turn_before_it_has_synced_what_it_missed() {
    let mut early = Vec::new();
    for (had, has_lost_its_disk) in [(0, false), (20, false), (20, true)] {
        let mut rig = Rig::new(3);
        let client = Mounted::new(&mut rig);
        let other = (client.owner + 1) % 3;
        client.grow(&mut rig, 0, had);
        rig.kill(other);
        rig.run(Duration::from_secs(5));
        client.grow(&mut rig, had, 1950);
        match has_lost_its_disk {
            true => rig.boot(other, 77),
            false => rig.restart(other),
        }
        // The replica's records and its synced bytes, whenever the node is ready.
        let mut states = Vec::new();
        rig.run_watching(Duration::from_secs(10), |rig| {
            let node = rig.nodes().nth(other).expect("it runs").measure(rig.now);
            if node.missing().is_empty() {
                states.push(node.replicas.first().map(|one| (one.last.count(), one.bytes)));
            }
        });
        states.dedup();
        assert_eq!(states.pop().flatten().map(|(records, _)| records), Some(had + 1950));
        early.extend(states.into_iter().map(|state| (had, has_lost_its_disk, state)));
    }
    assert_eq!(early, []);
}

#[test]
fn nodes_are_ready_again_when_all_were_restarted() {
    for had in [0, 20] {
        let mut rig = Rig::new(3);
        Mounted::new(&mut rig).grow(&mut rig, 0, had);
        (0..3).for_each(|index| rig.kill(index));
        (0..3).for_each(|index| rig.restart(index));
        for index in 0..3 {
            lacked_until_ready(&mut rig, index);
        }
    }
}

#[test]
fn a_node_does_not_wait_for_a_partition_without_a_majority() {
    let mut rig = Rig::with(5, 3, |_| {});
    let client = Mounted::new(&mut rig);
    let keeps = |node: &Node| !node.measure(rig.now).replicas.is_empty();
    let keepers: Vec<_> =
        (0..5).filter(|index| rig.nodes().nth(*index).is_some_and(keeps)).collect();
    client.grow(&mut rig, 0, 20);
    let other = *keepers.iter().find(|index| **index != client.owner).expect("there are three");
    rig.kill(other);
    rig.run(Duration::from_secs(5));
    client.grow(&mut rig, 20, 20);
    keepers.iter().for_each(|index| rig.kill(*index));
    rig.restart(other);
    rig.run(Duration::from_secs(10));
    let missing = missing(&rig);
    let waits = missing.iter().any(|what| matches!(what, Missing::Replica { .. }));
    assert!(!waits && !missing.contains(&Missing::Registration), "{missing:?}");
}

#[test]
fn what_all_partitions_keep_in_memory_is_bounded() {
    for recent_bytes in [1, 1 << 20] {
        let mut rig = Rig::with(1, 1, |config| config.recent_bytes = recent_bytes);
        Mounted::new(&mut rig).grow(&mut rig, 0, 5);
        let kept = rig.nodes().map(|node| node.measure(rig.now).recent_bytes).sum::<u64>();
        assert_eq!(kept > 0, recent_bytes > 1, "{kept}");
        // A client from the beginning is fed all of it.
        Mounted::after(&mut rig, MountId(2), Mark::NONE);
        let mounts = served(&rig).mounts;
        assert_eq!((mounts.mounted, mounts.at_head), (1, 1));
        assert_eq!(mounts.tail_misses > 0, recent_bytes == 1, "{mounts:?}");
    }
}

#[test]
fn to_be_asked_changes_nothing() {
    let mut rig = Rig::new(1);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 3);
    let before: Vec<Node> = rig.nodes().cloned().collect();
    assert_eq!(served(&rig).state, ServingState::Open);
    assert!(rig.nodes().eq(before.iter()));
}

#[test]
fn consumers_are_as_far_behind_as_the_oldest_record_that_they_have_not_applied() {
    let mut rig = Rig::new(3);
    for node in 0..3 {
        rig.set_clock(node, WallTime(2_000_000_000_000_000));
    }
    let client = Mounted::new(&mut rig);
    let advance = |rig: &mut Rig, name: &str, mark| {
        let partition = client.partition;
        let consumer = name.to_owned();
        let advance = OperatorRequest::AdvanceConsumer { partition, consumer, mark };
        assert_eq!(rig.operate(client.owner, advance), Ok(()));
    };
    let lags = |rig: &Rig| {
        let lags = served(rig).consumers.into_iter();
        let seconds = |lag: ConsumerLag| lag.age.map(|age| age.as_secs());
        lags.map(|(_, lag)| (lag.transactions, seconds(lag))).collect::<Vec<_>>()
    };
    client.grow(&mut rig, 0, 5);
    advance(&mut rig, "audit", Mark::NONE);
    // The hold of entities never advances, and is not measured.
    advance(&mut rig, waltz_core::cluster::ENTITY_HOLD, Mark::NONE);
    advance(&mut rig, "search", TransactionId(4).mark());
    rig.run(Duration::from_secs(100));
    client.grow(&mut rig, 5, 5);
    rig.run(Duration::from_secs(10));
    assert_eq!(lags(&rig), [(10, Some(111)), (5, Some(10))]);
    advance(&mut rig, "audit", TransactionId(5).mark());
    advance(&mut rig, "search", TransactionId(9).mark());
    rig.run(Duration::from_secs(1));
    assert_eq!(lags(&rig), [(4, Some(12)), (0, Some(0))]);
}
