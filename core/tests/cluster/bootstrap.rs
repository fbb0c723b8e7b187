//! Tests a bootstrap that a crash of the founding node interrupts.

use std::time::Duration;

use waltz_core::journal::EntryHead;
use waltz_core::planted::{NodeBug, Planted};

use crate::rig::Rig;

/// Within this time the nodes elect a coordinator, and it does all that it can.
const SETTLED: Duration = Duration::from_secs(10);

/// Only node 1 knows the shape of the cluster, which needs four nodes. Returns whether the cluster gets its partition.
fn forms_after_two_crashes_of_the_founder(planted: Planted) -> bool {
    let mut rig = Rig::with(4, 4, |config| config.planted = planted);
    // Node 1 creates the metadata log, and loses power before any record of that log is on its disk.
    let is_record = |head: &EntryHead| matches!(head, EntryHead::Records { .. });
    rig.run(SETTLED);
    (0..4).for_each(|index| rig.kill(index));
    rig.lose_entries_from(0, is_record);
    rig.restart(0);
    rig.boot(1, 1);
    rig.boot(2, 2);
    rig.run(SETTLED);
    assert_eq!(rig.status(0).cluster.partitions, [], "the bootstrap waits for node 4");
    // If nodes 2 and 3 were voters by now, one of them would become the coordinator, and never bootstrap.
    rig.kill(0);
    rig.run(SETTLED);
    rig.restart(0);
    rig.boot(3, 3);
    rig.run(SETTLED);
    !rig.status(0).cluster.partitions.is_empty()
}

#[test]
fn the_founder_stays_the_only_voter_until_the_cluster_exists() {
    assert!(forms_after_two_crashes_of_the_founder(Planted::NONE));
    assert!(!forms_after_two_crashes_of_the_founder(Planted::bug(NodeBug::SpreadBeforeBootstrap)));
}
