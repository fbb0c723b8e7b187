//! Tests receipts, deferred feeds and the budget for catching up. Client 1 appends all records.

use waltz_protocol::time::Time;

use super::tests::{PLENTY, Rig, conn, mark, name, request, run};
use super::*;
use crate::partition::testing::run_of;

/// Four clients that are ready.
fn rig(committed: u64, skip: Skip) -> Rig {
    let mut rig = Rig::new(committed, MountsConfig::default());
    rig.mounts = rig.mounts.with_pacing();
    for client in 1..=4 {
        rig.ready(name(client, 1));
        rig.expect(|m, out| m.skip(name(client, 1), skip, out), []);
    }
    rig
}

fn at_deadline(mounts: &mut Mounts, out: &mut MountsOutputs) {
    mounts.pace(mounts.deadline().expect("a client waits"), out);
}

#[test]
fn the_appending_client_is_fed_at_once_and_other_clients_are_deferred() {
    let mut rig = rig(0, Skip::Nothing);
    rig.expect(|m, out| m.committed(&run(0..1), out), ["1: feed 0 x1"]);
    rig.expect(|m, out| m.pace(Time::ZERO, out), ["2: feed 0 x1", "3: feed 0 x1", "4: feed 0 x1"]);
    rig.expect(|m, out| m.committed(&run(1..2), out), ["1: feed 1 x1"]);
    rig.expect(|m, out| m.pace(Time::ZERO, out), []);
    rig.mounts.numbered(ClientId(3), mark(3));
    rig.expect(at_deadline, ["2: feed 1 x1", "4: feed 1 x1"]);
    rig.expect(at_deadline, ["3: feed 1 x1"]);
    assert_eq!(rig.mounts.deadline(), None);
}

#[test]
fn a_deferred_mark_is_sent_for_a_flush_and_before_a_trim() {
    let mut rig = rig(0, Skip::Others);
    rig.expect(|m, out| m.committed(&run(0..3), out), ["1: skipped to 2, 3 own"]);
    rig.mounts.pace(Time::ZERO, &mut MountsOutputs::new());
    rig.expect(|m, out| m.committed(&run(3..4), out), ["1: skipped to 3, 1 own"]);
    rig.expect(|m, out| m.current(conn(2), 7, out), ["round 5"]);
    rig.expect(|m, out| m.confirmed(5, mark(4), out), ["2: call 7, 3"]);
    rig.expect(|m, out| m.pace(Time::ZERO, out), ["2: skipped to 3, 0 own"]);
    rig.expect(
        |m, out| m.trimmed(mark(4), out),
        ["3: skipped to 3, 0 own", "4: skipped to 3, 0 own"],
    );
    rig.expect(|m, out| m.skip(name(1, 1), Skip::Nothing, out), []);
    rig.expect(|m, out| m.committed(&run(4..5), out), ["1: feed 4 x1"]);
}

#[test]
fn a_backlog_is_skipped_only_for_a_client_that_awaits_nothing() {
    let mut rig = Rig::new(9, MountsConfig::default());
    rig.expect(|m, out| m.mount(request(name(1, 1), 0, 0), out), ["1: mounted m1", "round 1"]);
    rig.expect(|m, out| m.skip(name(1, 1), Skip::Others, out), []);
    rig.expect(|m, out| m.confirmed(1, mark(9), out), []);
    rig.expect(
        |m, out| m.skip(name(1, 1), Skip::OthersAndBacklog, out),
        ["1: skipped to 8, 0 own", "1: ready 8"],
    );
}

#[test]
fn catch_up_reads_are_throttled_while_appends_are_committed() {
    let mut rig = rig(9, Skip::Others);
    rig.mounts.committed(&run(9..10), &mut MountsOutputs::new());
    rig.mounts.pace(Time::ZERO, &mut MountsOutputs::new());
    rig.expect(
        |m, out| m.mount(request(name(5, 1), 0, PLENTY), out),
        ["5: mounted m1", "read 1: 0 to 8, 1048576 bytes", "round 5"],
    );
    rig.expect(|m, out| m.mount(request(name(6, 1), 0, PLENTY), out), ["6: mounted m1"]);
    rig.expect(|m, out| m.records(1, &run_of(0..1, |_| 500_000), true, out), ["5: feed 0 x1"]);
    rig.expect(at_deadline, ["read 2: 0 to 8, 1048576 bytes"]);
}
