//! Tests mounts and calls below the log's start when there is an archive.

use super::tests::{PLENTY, Rig, conn, mark, name, request, run};
use super::*;

const ARCHIVED: u64 = 1 << 63;

/// A log of ten records, of which the first three are trimmed and the last five are in memory.
fn rig(archive_reads: usize) -> Rig {
    let mut rig = Rig::new(5, MountsConfig { archive_reads, ..MountsConfig::default() });
    rig.mounts.start = mark(3);
    rig.mounts.committed(&run(5..10), &mut MountsOutputs::new());
    rig
}

#[test]
fn a_client_behind_the_start_is_fed_from_the_archive_and_then_from_the_log() {
    let mut rig = rig(2);
    rig.expect(
        |m, out| m.mount(request(name(1, 1), 0, PLENTY), out),
        ["1: mounted m1", "archive read 1: 0 to 2, 1048576 bytes", "round 1"],
    );
    rig.expect(|m, out| m.confirmed(1, mark(10), out), []);
    rig.expect(
        |m, out| m.records(ARCHIVED | 1, &run(0..2), true, out),
        ["1: feed 0 x2", "archive read 2: 2 to 2, 1048368 bytes"],
    );
    rig.expect(
        |m, out| m.records(ARCHIVED | 2, &run(2..3), true, out),
        ["1: feed 2 x1", "read 1: 3 to 4, 1048268 bytes"],
    );
    rig.expect(
        |m, out| m.records(1, &run(3..5), true, out),
        ["1: feed 3 x2", "1: feed 5 x5", "1: ready 9"],
    );
}

#[test]
fn a_mount_ends_as_trimmed_if_the_archive_lacks_its_records() {
    let mut rig = rig(2);
    rig.mounts.mount(request(name(1, 1), 0, PLENTY), &mut MountsOutputs::new());
    rig.expect(
        |m, out| m.records(ARCHIVED | 1, &run(0..1), true, out),
        ["1: feed 0 x1", "archive read 2: 1 to 2, 1048476 bytes"],
    );
    rig.expect_after_round(
        |m, out| m.not_archived(ARCHIVED | 2, out),
        ["1: unmounted m1, Trimmed { start: Mark(3) }"],
    );
    assert_eq!(rig.mounts.mounted(), 0);
    rig.expect(|m, out| m.not_archived(ARCHIVED | 2, out), []);
}

#[test]
fn a_new_mount_takes_over_the_archive_read_only_at_the_same_mark() {
    let remounted = |after| {
        let mut rig = rig(2);
        rig.mounts.mount(request(name(1, 1), 0, PLENTY), &mut MountsOutputs::new());
        rig.mounts.mount(request(name(1, 2), after, PLENTY), &mut MountsOutputs::new());
        rig
    };
    remounted(0).expect(
        |m, out| m.records(ARCHIVED | 1, &run(0..2), true, out),
        ["1: feed 0 x2", "archive read 2: 2 to 2, 1048368 bytes"],
    );
    for (after, mounted) in [(0, 0), (1, 1)] {
        let mut rig = remounted(after);
        rig.mounts.not_archived(ARCHIVED | 1, &mut MountsOutputs::new());
        assert_eq!(rig.mounts.mounted(), mounted, "only the reader of transaction 0 is refused");
    }
}

#[test]
fn a_mount_survives_a_trim_past_its_position() {
    let mut rig = rig(1);
    rig.mounts.mount(request(name(1, 1), 3, PLENTY), &mut MountsOutputs::new());
    // The first mount has a storage read in flight. The second has no credit, so nothing is read for it.
    rig.expect(|m, out| m.mount(request(name(2, 1), 3, 0), out), ["2: mounted m1"]);
    rig.expect(|m, out| m.trimmed(mark(7), out), []);
    assert_eq!(rig.mounts.mounted(), 2);
    rig.expect(|m, out| m.read_failed(1, "3 was trimmed", out), []);
    assert!(rig.mounts.needs_retry() && !rig.mounts.needs_archive_retry());
    rig.expect(|m, out| m.retry(out), ["archive read 1: 3 to 4, 1048576 bytes"]);
    rig.expect(
        |m, out| m.records(ARCHIVED | 1, &run(3..5), true, out),
        ["1: feed 3 x2", "1: feed 5 x5"],
    );
}

#[test]
fn queued_storage_reads_move_to_the_archive_after_a_trim() {
    let config = MountsConfig { reads: 1, archive_reads: 1, ..MountsConfig::default() };
    let mut rig = Rig::new(10, config);
    rig.mounts.mount(request(name(1, 1), 0, PLENTY), &mut MountsOutputs::new());
    rig.expect(|m, out| m.mount(request(name(2, 1), 0, PLENTY), out), ["2: mounted m1"]);
    rig.expect(|m, out| m.fetch(conn(2), 1, TransactionId(4), out), []);
    rig.expect(|m, out| m.trimmed(mark(7), out), ["archive read 1: 0 to 6, 1048576 bytes"]);
    // Only one archive read is in flight at a time. Its failure schedules an archive retry, not a storage retry.
    rig.expect(
        |m, out| m.read_failed(ARCHIVED | 1, "no answer", out),
        ["archive read 2: 4 to 4, 1 bytes"],
    );
    assert!(rig.mounts.needs_archive_retry() && !rig.mounts.needs_retry());
    rig.expect(
        |m, out| m.read_failed(ARCHIVED | 2, "no answer", out),
        ["2: call 1 refused, Failed(\"no answer\")"],
    );
    rig.expect(|m, out| m.retry_archive(out), ["archive read 3: 0 to 6, 1048576 bytes"]);
}

#[test]
fn a_trimmed_record_is_fetched_from_the_archive() {
    let mut rig = rig(2);
    let fetch = |call, id| {
        move |m: &mut Mounts, out: &mut MountsOutputs| {
            m.fetch(conn(1), call, TransactionId(id), out)
        }
    };
    rig.expect(fetch(1, 2), ["archive read 1: 2 to 2, 1 bytes"]);
    rig.expect(|m, out| m.records(ARCHIVED | 1, &run(2..3), true, out), ["1: fetched, call 1"]);
    rig.expect(fetch(2, 1), ["archive read 2: 1 to 1, 1 bytes"]);
    rig.expect_after_round(
        |m, out| m.not_archived(ARCHIVED | 2, out),
        ["1: call 2 refused, Trimmed { start: Mark(3) }"],
    );
    // The record is trimmed while its storage read is in flight.
    rig.expect(fetch(3, 3), ["read 1: 3 to 3, 1 bytes"]);
    rig.expect(|m, out| m.trimmed(mark(4), out), []);
    rig.expect(
        |m, out| m.read_failed(1, "3 was trimmed", out),
        ["archive read 3: 3 to 3, 1 bytes"],
    );
}

#[test]
fn an_archive_result_for_an_ended_mount_is_ignored() {
    let mut rig = rig(2);
    rig.mounts.mount(request(name(1, 1), 0, PLENTY), &mut MountsOutputs::new());
    rig.expect(|m, out| m.unmount(name(1, 1), out), ["1: unmounted m1, Asked"]);
    rig.mounts.mount(request(name(1, 2), 3, PLENTY), &mut MountsOutputs::new());
    rig.expect(|m, out| m.not_archived(ARCHIVED | 1, out), []);
    assert_eq!(rig.mounts.mounted(), 1);
}
