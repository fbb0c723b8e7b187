//! Tests the responses to mounts and fetches when the log is trimmed.

use waltz_protocol::wire::FetchRefusal;

use super::tests::{PLENTY, conn, mark, name, request, run};
use super::*;

/// A log of ten records, of which the first three are trimmed and the last five are in memory.
fn rig() -> super::tests::Rig {
    let mut rig = super::tests::Rig::new(5, MountsConfig::default());
    rig.mounts.start = mark(3);
    rig.mounts.committed(&run(5..10), &mut MountsOutputs::new());
    rig
}

#[test]
fn a_mount_before_the_start_of_the_log_is_refused() {
    let mut rig = rig();
    let behind = request(name(1, 1), 2, PLENTY);
    rig.expect_after_round(
        |m, out| m.mount(behind, out),
        ["1: unmounted m1, Trimmed { start: Mark(3) }"],
    );
    let at_the_start = request(name(1, 2), 3, PLENTY);
    rig.expect(
        |m, out| m.mount(at_the_start, out),
        ["1: mounted m2", "read 1: 3 to 4, 1048576 bytes", "round 2"],
    );
}

#[test]
fn a_trim_ends_the_mounts_that_still_need_trimmed_records() {
    let mut rig = rig();
    // The first mount has a read in flight, the second has no credit, and the third is caught up.
    for (client, after, credit) in [(1, 3, PLENTY), (2, 6, 0), (3, 10, PLENTY)] {
        rig.mounts.mount(request(name(client, 1), after, credit), &mut MountsOutputs::new());
    }
    rig.expect_rounds(["3: ready 9"]);
    rig.expect(|m, out| m.trimmed(mark(3), out), []);
    rig.expect_after_round(
        |m, out| m.trimmed(mark(7), out),
        [
            "1: unmounted m1, Trimmed { start: Mark(7) }",
            "2: unmounted m1, Trimmed { start: Mark(7) }",
        ],
    );
    rig.expect(|m, out| m.records(1, &run(3..5), true, out), []);
    assert_eq!(rig.mounts.mounted(), 1);
    rig.expect(|m, out| m.trimmed(mark(5), out), []);
    assert_eq!(rig.mounts.start, mark(7), "it never goes back");
}

#[test]
fn a_fetch_is_refused_as_trimmed_even_if_the_trim_happens_during_its_read() {
    let mut rig = rig();
    let refused = |call: u64, start: u64| {
        let reason = FetchRefusal::Trimmed { start: mark(start) };
        format!("1: call {call} refused, {reason:?}")
    };
    let fetch = |call, id| {
        move |m: &mut Mounts, out: &mut MountsOutputs| {
            m.fetch(conn(1), call, TransactionId(id), out);
        }
    };
    rig.expect_after_round(fetch(1, 2), [refused(1, 3).as_str()]);
    rig.expect(fetch(2, 3), ["read 1: 3 to 3, 1 bytes"]);
    rig.expect(|m, out| m.trimmed(mark(4), out), []);
    let gone = |m: &mut Mounts, out: &mut MountsOutputs| m.read_failed(1, "not there", out);
    rig.expect_after_round(gone, [refused(2, 4).as_str()]);
    rig.expect(fetch(3, 4), ["read 2: 4 to 4, 1 bytes"]);
    let failed = |m: &mut Mounts, out: &mut MountsOutputs| m.read_failed(2, "rot", out);
    rig.expect(failed, ["1: call 3 refused, Failed(\"rot\")"]);
}
