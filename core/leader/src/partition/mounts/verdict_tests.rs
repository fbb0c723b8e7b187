//! Tests that final refusals wait until a quorum has confirmed the session.

use waltz_protocol::wire::{AppendRefusal, OperatorRefusal};

use super::tests::{Rig, conn, mark, run};
use super::*;

const AHEAD: &str = "1: #7 refused, Ahead { computed_at: Mark(9), log: Mark(2) }";

fn rig() -> Rig {
    Rig::new(2, MountsConfig { calls: 3, ..MountsConfig::default() })
}

/// Refuses an append while records 2 and 3 are in flight.
fn refuse_append(mounts: &mut Mounts, out: &mut MountsOutputs) {
    let reason = AppendRefusal::Ahead { computed_at: mark(9), log: mark(2) };
    let partition = PartitionId(0);
    let mount = MountId(1);
    let reply = ServerReply::AppendRefused { partition, mount, first: 7, last: 7, reason };
    mounts.send_verdict(conn(1), reply, Some(TransactionId(4)), out);
}

fn fetch_uncommitted(call: u64) -> impl FnOnce(&mut Mounts, &mut MountsOutputs) {
    move |mounts, out| mounts.fetch(conn(1), call, TransactionId(50), out)
}

#[test]
fn a_round_that_began_earlier_does_not_confirm_a_verdict() {
    let mut rig = rig();
    rig.expect(fetch_uncommitted(1), ["round 1"]);
    rig.expect(fetch_uncommitted(2), []);
    let first = ["1: call 1 refused, NotCommitted", "round 2"];
    rig.expect(|m, out| m.confirmed(1, mark(2), out), first);
    rig.expect(|m, out| m.confirmed(2, mark(2), out), ["1: call 2 refused, NotCommitted"]);
}

#[test]
fn only_the_commit_of_a_later_record_confirms_a_refused_append() {
    let mut rig = rig();
    rig.expect(refuse_append, ["round 1"]);
    rig.expect(|m, out| m.committed(&run(2..4), out), []);
    rig.expect(|m, out| m.committed(&run(4..5), out), [AHEAD]);
    rig.expect_rounds([]);
}

#[test]
fn a_session_that_ends_sends_no_verdict() {
    let mut rig = rig();
    rig.expect(refuse_append, ["round 1"]);
    rig.expect(fetch_uncommitted(1), []);
    let result = Err(OperatorRefusal::BeyondLog { committed: mark(2) });
    let trim = ServerReply::Operated { call: 2, result };
    rig.expect(|m, out| m.send_verdict(conn(1), trim, None, out), []);
    rig.expect(
        |m, out| m.clone().end(MountRefusal::SessionEnded, out),
        ["1: call 1 refused, NotOwner", "1: Operated { call: 2, result: Err(NotOwner) }"],
    );
}

#[test]
fn verdicts_are_bounded_and_end_with_their_connection() {
    let mut rig = rig();
    (1..=3).for_each(|call| fetch_uncommitted(call)(&mut rig.mounts, &mut MountsOutputs::new()));
    rig.expect(fetch_uncommitted(4), ["1: call 4 refused, NotOwner"]);
    rig.expect(refuse_append, ["1: #7 refused, Busy"]);
    rig.mounts.closed(conn(1));
    rig.expect_rounds([]);
}
