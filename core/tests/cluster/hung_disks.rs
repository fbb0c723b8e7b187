//! Tests the disk watchdog, the lag of replicas in time, and the replacement of a replica whose disk hangs.

use std::time::Duration;

use waltz_core::cluster::Sickness;
use waltz_core::diagnostics::measure::HealthMeasurements;
use waltz_core::id::NodeId;

use crate::operators::run_until_settled;
use crate::rig::{Mounted, Rig};

const SECOND: Duration = Duration::from_secs(1);

fn health(rig: &Rig, index: usize) -> HealthMeasurements {
    rig.nodes().nth(index).expect("all nodes run").measure(rig.now).health
}

/// Makes the disk of a follower hang with a write, and returns the follower's index.
fn hang_follower(rig: &mut Rig) -> (Mounted, usize) {
    rig.run(5 * SECOND);
    let client = Mounted::new(rig);
    let follower = (client.owner + 1) % 3;
    rig.hang_disk(follower);
    client.grow(rig, 0, 1);
    (client, follower)
}

#[test]
fn a_hung_disk_is_timed_logged_and_known_to_all_nodes_until_it_answers() {
    let mut rig = Rig::new(3);
    let (client, follower) = hang_follower(&mut rig);
    let node = NodeId(follower as u32 + 1);
    let began = rig.now;
    // More commits than the server keeps samples of.
    for id in 1..100 {
        rig.run(SECOND / 4);
        client.grow(&mut rig, id, 1);
    }
    let hung = rig.now.since(began);
    assert!(health(&rig, follower).disk_wait.abs_diff(hung) < SECOND);
    let lags = health(&rig, client.owner).replica_lags;
    assert_eq!(lags.len(), 3);
    for (_, replica, lag) in lags {
        let expected = if replica == node { hung } else { Duration::ZERO };
        assert!(lag.abs_diff(expected) < SECOND, "{replica} lags by {lag:?}");
    }
    for index in 0..3 {
        let known = health(&rig, index).nodes.into_iter().map(|it| (it.node, it.sickness));
        assert_eq!(Vec::from_iter(known), [(node, Some(Sickness::Disk))]);
    }
    let logged = |text: &str| rig.reports.iter().filter(|line| line.contains(text)).count();
    assert_eq!(logged("a write of the journal has not finished after 5 s"), 1);
    assert_eq!(logged(&format!("{node} is sick: its disk hangs")), 3, "once on each node");

    rig.free_disk(follower);
    rig.run(15 * SECOND);
    assert_eq!(health(&rig, follower), HealthMeasurements::default());
    assert!(health(&rig, client.owner).replica_lags.iter().all(|(.., lag)| lag.is_zero()));
}

#[test]
fn a_replica_on_a_hung_disk_is_replaced_like_a_missing_one() {
    let mut rig = Rig::with(4, 3, |config| config.heal_after = Some(5 * SECOND));
    let (_, follower) = hang_follower(&mut rig);
    rig.run(15 * SECOND);
    let left: Vec<_> = (1..=4).filter(|node| *node != follower as u32 + 1).collect();
    run_until_settled(&mut rig, &left);
}
