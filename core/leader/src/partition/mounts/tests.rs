//! Tests the rules of mounts, with one test per rule.

use bytes::Bytes;
use waltz_protocol::id::Fork;
use waltz_protocol::locks::LockId;
use waltz_protocol::log::lineage::{ForkPoint, Forks};
use waltz_protocol::record::{HEADER_BYTES, Run};
use waltz_protocol::wire::{AppendRefusal, FetchRefusal};

use super::*;
use crate::locks::LockConflict;
use crate::partition::testing::{SESSION, run_of};

const PARTITION: PartitionId = PartitionId(0);
const LOG: CreationId = CreationId(7);
const GENERATION: Generation = Generation(5);
/// Each record has 36 bytes of data. A record with an odd id also has a lock, which adds 8 bytes.
const DATA: usize = 36;
const EVEN: u32 = (HEADER_BYTES + DATA) as u32;
const PAIR: u32 = 2 * EVEN + 8;
pub(super) const PLENTY: u32 = 1 << 20;

pub(super) fn mark(count: u64) -> Mark {
    Mark::before(TransactionId(count))
}

pub(super) fn conn(n: u64) -> ConnectionId {
    ConnectionId::accepted(n)
}

pub(super) fn run(ids: std::ops::Range<u64>) -> Run {
    run_of(ids, |_| DATA)
}

/// Client `n` mounts `mount` over connection `n`.
pub(super) fn name(n: u64, mount: u64) -> MountName {
    MountName { conn: conn(n), client: ClientId(n), mount: MountId(mount) }
}

pub(super) fn request(name: MountName, after: u64, credit: u32) -> MountRequest {
    let mode = FeedMode::Records;
    let log = None;
    MountRequest { name, generation: GENERATION, after: mark(after), mode, credit, log }
}

/// A short text form of an event for the mounts' owner.
fn brief(output: &MountsOutput) -> String {
    match output {
        MountsOutput::Read { request, first, to, max_bytes } => {
            format!("read {request}: {first} to {to}, {max_bytes} bytes")
        }
        MountsOutput::ReadArchive { request, first, to, max_bytes } => {
            let request = request & !(1 << 63);
            format!("archive read {request}: {first} to {to}, {max_bytes} bytes")
        }
        MountsOutput::Confirm { round } => format!("round {round}"),
    }
}

/// A short text form of an outbound message.
fn message_text(message: &OutboundMessage) -> String {
    let OutboundMessage::Reply { conn, reply, .. } = message else {
        panic!("mounts write to clients alone: {message:?}");
    };
    let to = (1..10).find(|n| *conn == self::conn(*n)).expect("a known connection");
    match reply {
        ServerReply::Mounted { mount, log: LOG, .. } => format!("{to}: mounted {mount}"),
        ServerReply::Mounted { mount, log, .. } => format!("{to}: mounted {mount} of {log}"),
        ServerReply::Unmounted { mount, reason, .. } => {
            format!("{to}: unmounted {mount}, {reason:?}")
        }
        ServerReply::Feed { first, count, .. } => format!("{to}: feed {first} x{count}"),
        ServerReply::Skipped { upto, own, .. } => {
            format!("{to}: skipped to {upto}, {} own", own.iter().map(|one| one.count).sum::<u32>())
        }
        ServerReply::Ready { mark, .. } => format!("{to}: ready {mark}"),
        ServerReply::Conflict { sequence, id, .. } => {
            format!("{to}: conflict of #{sequence} with {id}")
        }
        ServerReply::AppendRefused { first, reason, .. } => {
            format!("{to}: #{first} refused, {reason:?}")
        }
        ServerReply::Fetched { call } => format!("{to}: fetched, call {call}"),
        ServerReply::FetchRefused { call, reason } => {
            format!("{to}: call {call} refused, {reason:?}")
        }
        ServerReply::Current { call, mark } => format!("{to}: call {call}, {mark}"),
        other => format!("{to}: {other:?}"),
    }
}

/// A test fixture that checks the outputs of `Mounts` after each call.
pub(super) struct Rig {
    pub(super) mounts: Mounts,
    last_outputs: MountsOutputs,
}

impl Rig {
    /// A session that opened with `committed` records, of which memory has none.
    pub(super) fn new(committed: u64, config: MountsConfig) -> Self {
        let mounts =
            Mounts::new(config.into(), (PARTITION, LOG), GENERATION, SESSION, mark(committed));
        Self { mounts, last_outputs: MountsOutputs::new() }
    }

    /// Makes a call and compares its outputs with `expected`: first the outbound messages, then the events.
    #[track_caller]
    pub(super) fn expect<const N: usize>(
        &mut self,
        call: impl FnOnce(&mut Mounts, &mut MountsOutputs),
        expected: [&str; N],
    ) {
        self.last_outputs = MountsOutputs::new();
        call(&mut self.mounts, &mut self.last_outputs);
        let messages = self.last_outputs.letters.iter().map(message_text);
        let briefs: Vec<_> = messages.chain(self.last_outputs.news.iter().map(brief)).collect();
        assert_eq!(briefs, expected);
    }

    /// Like [`Self::expect`], for the messages that follow once all quorum rounds have succeeded. None may be sent before.
    #[track_caller]
    pub(super) fn expect_after_round<const N: usize>(
        &mut self,
        call: impl FnOnce(&mut Mounts, &mut MountsOutputs),
        expected: [&str; N],
    ) {
        let mut out = MountsOutputs::new();
        call(&mut self.mounts, &mut out);
        assert_eq!(out.letters, [], "a message is sent before the round");
        self.expect_rounds(expected);
    }

    /// Lets all quorum rounds succeed, and compares the messages that are sent with `expected`.
    #[track_caller]
    pub(super) fn expect_rounds<const N: usize>(&mut self, expected: [&str; N]) {
        let mut out = MountsOutputs::new();
        for round in 1..100 {
            self.mounts.confirmed(round, self.mounts.committed, &mut out);
        }
        assert_eq!(out.letters.iter().map(message_text).collect::<Vec<_>>(), expected);
    }

    /// Mounts a caught-up client and makes it ready. Requires that nobody else is waiting for a quorum round.
    pub(super) fn ready(&mut self, name: MountName) {
        let committed = self.mounts.committed;
        let mut out = MountsOutputs::new();
        let mount_request = request(name, committed.count(), PLENTY);
        self.mounts.mount(mount_request, &mut out);
        let Some(MountsOutput::Confirm { round }) = out.news.pop() else {
            panic!("no round was begun: {out:?}");
        };
        self.mounts.confirmed(round, committed, &mut out);
        assert!(self.mounts.admits(name, SESSION), "{out:?}");
    }

    fn payloads(&self) -> Vec<Bytes> {
        let payload = |message: &OutboundMessage| match message {
            OutboundMessage::Reply { payload, .. } if !payload.is_empty() => Some(payload.clone()),
            _ => None,
        };
        self.last_outputs.letters.iter().filter_map(payload).collect()
    }
}

fn rig() -> Rig {
    Rig::new(0, MountsConfig::default())
}

#[test]
fn a_mount_is_answered_at_once_and_ready_after_a_round() {
    let mut rig = rig();
    let mount_request = request(name(1, 1), 0, PLENTY);
    rig.expect(|m, out| m.mount(mount_request, out), ["1: mounted m1", "round 1"]);
    assert!(!rig.mounts.admits(name(1, 1), SESSION), "not ready");
    rig.expect(|m, out| m.confirmed(1, Mark::NONE, out), ["1: ready none"]);
    assert!(rig.mounts.admits(name(1, 1), SESSION));
}

#[test]
fn ready_waits_until_the_clients_earlier_appends_are_committed_and_fed() {
    let mut rig = rig();
    rig.ready(name(1, 1));
    rig.mounts.numbered(ClientId(1), mark(3));
    rig.mounts.closed(conn(1));
    let mount_request = request(name(1, 2), 0, PLENTY);
    rig.expect(|m, out| m.mount(mount_request, out), ["1: mounted m2", "round 2"]);
    rig.expect(|m, out| m.confirmed(2, Mark::NONE, out), []);
    rig.expect(|m, out| m.committed(&run(0..2), out), ["1: feed 0 x2"]);
    rig.expect(|m, out| m.committed(&run(2..4), out), ["1: feed 2 x2", "1: ready 3"]);
    rig.expect(|m, out| m.committed(&run(4..5), out), ["1: feed 4 x1"]);
}

#[test]
fn ready_does_not_wait_for_appends_of_other_clients() {
    let mut rig = rig();
    rig.ready(name(1, 1));
    rig.mounts.numbered(ClientId(1), mark(3));
    let mount_request = request(name(2, 1), 0, PLENTY);
    rig.expect(|m, out| m.mount(mount_request, out), ["2: mounted m1", "round 2"]);
    rig.expect(|m, out| m.confirmed(2, Mark::NONE, out), ["2: ready none"]);
}

#[test]
fn uncommitted_appends_are_remembered_across_mounts_that_never_become_ready() {
    let mut rig = rig();
    rig.ready(name(1, 1));
    rig.mounts.numbered(ClientId(1), mark(2));
    let again = |mount| request(name(1, mount), 0, PLENTY);
    let replaced = |mount: u64| format!("1: unmounted m{mount}, Replaced");
    rig.expect(|m, out| m.mount(again(2), out), [&*replaced(1), "1: mounted m2", "round 2"]);
    rig.expect(|m, out| m.mount(again(3), out), [&*replaced(2), "1: mounted m3"]);
    rig.expect(|m, out| m.confirmed(2, Mark::NONE, out), ["round 3"]);
    rig.expect(|m, out| m.confirmed(3, Mark::NONE, out), []);
    rig.expect(|m, out| m.committed(&run(0..2), out), ["1: feed 0 x2", "1: ready 1"]);
    rig.mounts.closed(conn(1));
    rig.mounts.assert_sound();
}

#[test]
fn ready_waits_for_a_round_begun_after_the_mount() {
    let mut rig = rig();
    let [first, second] = [1, 2].map(|n| request(name(n, 1), 0, PLENTY));
    rig.expect(|m, out| m.mount(first, out), ["1: mounted m1", "round 1"]);
    rig.expect(|m, out| m.mount(second, out), ["2: mounted m1"]);
    rig.expect(|m, out| m.confirmed(7, Mark::NONE, out), []);
    rig.expect(|m, out| m.confirmed(1, Mark::NONE, out), ["1: ready none", "round 2"]);
    rig.expect(|m, out| m.confirmed(1, Mark::NONE, out), []);
    rig.expect(|m, out| m.confirmed(2, Mark::NONE, out), ["2: ready none"]);
}

#[test]
fn ready_waits_for_credit() {
    let mut rig = rig();
    rig.expect(|m, out| m.committed(&run(0..2), out), []);
    let mount_request = request(name(1, 1), 0, EVEN);
    rig.expect(|m, out| m.mount(mount_request, out), ["1: mounted m1", "1: feed 0 x1", "round 1"]);
    rig.expect(|m, out| m.confirmed(1, mark(2), out), []);
    rig.expect(|m, out| m.credit(name(1, 1), 1, out), ["1: feed 1 x1", "1: ready 1"]);
}

#[test]
fn one_quorum_round_serves_all_waiting_requests() {
    let mut rig = rig();
    rig.expect(|m, out| m.current(conn(1), 1, out), ["round 1"]);
    rig.expect(|m, out| m.current(conn(1), 2, out), []);
    rig.expect(|m, out| m.mount(request(name(2, 1), 0, 0), out), ["2: mounted m1"]);
    rig.expect(|m, out| m.current(conn(3), 1, out), []);
    rig.expect(|m, out| m.committed(&run(0..1), out), []);
    rig.expect(|m, out| m.confirmed(1, mark(1), out), ["1: call 1, 0", "round 2"]);
    rig.mounts.closed(conn(3));
    rig.mounts.closed(conn(2));
    rig.expect(|m, out| m.confirmed(2, mark(1), out), ["1: call 2, 0"]);
}

#[test]
fn no_quorum_round_is_started_for_closed_connections() {
    let mut rig = rig();
    rig.expect(|m, out| m.current(conn(1), 1, out), ["round 1"]);
    rig.expect(|m, out| m.mount(request(name(2, 1), 0, 0), out), ["2: mounted m1"]);
    rig.mounts.closed(conn(2));
    rig.expect(|m, out| m.confirmed(1, Mark::NONE, out), ["1: call 1, none"]);
}

#[test]
fn a_client_is_refused_as_ahead_of_the_log_only_after_a_quorum_round() {
    let mut rig = rig();
    let ahead = request(name(1, 1), 3, PLENTY);
    rig.expect(|m, out| m.mount(ahead, out), ["1: mounted m1", "round 1"]);
    rig.expect(
        |m, out| m.confirmed(1, Mark::NONE, out),
        ["1: unmounted m1, AheadOfLog { client: Mark(3), log: Mark(0) }"],
    );
    rig.expect(|m, out| m.mount(request(name(1, 2), 3, PLENTY), out), ["1: mounted m2", "round 2"]);
    rig.expect(|m, out| m.committed(&run(0..4), out), []);
    rig.expect(|m, out| m.confirmed(2, mark(4), out), ["1: feed 3 x1", "1: ready 3"]);
}

#[test]
fn a_mount_for_another_generation_is_refused() {
    let mut rig = rig();
    let mount_request = MountRequest { generation: Generation(4), ..request(name(1, 1), 0, 0) };
    let expected = ["1: unmounted m1, Generation { current: Generation(5) }"];
    rig.expect(|m, out| m.mount(mount_request, out), expected);
    assert_eq!(rig.mounts.mounted(), 0);
}

#[test]
fn a_newer_mount_replaces_an_older_mount_and_not_the_reverse() {
    let mut rig = rig();
    rig.ready(name(1, 5));
    let elsewhere = |mount| MountName { conn: conn(2), ..name(1, mount) };
    for old in [4, 5] {
        let expected = format!("2: unmounted m{old}, Replaced");
        rig.expect(|m, out| m.mount(request(elsewhere(old), 0, 0), out), [&expected]);
    }
    assert!(rig.mounts.admits(name(1, 5), SESSION));
    rig.expect(
        |m, out| m.mount(request(elsewhere(6), 0, PLENTY), out),
        ["1: unmounted m5, Replaced", "2: mounted m6", "round 2"],
    );
    assert!(!rig.mounts.admits(name(1, 5), SESSION), "replaced");
    rig.expect(|m, out| m.confirmed(2, Mark::NONE, out), ["2: ready none"]);
    rig.mounts.closed(conn(1));
    rig.expect(|m, out| m.committed(&run(0..1), out), ["2: feed 0 x1"]);
}

#[test]
fn a_duplicate_mount_request_ends_the_mount() {
    let mut rig = rig();
    rig.ready(name(1, 1));
    let again = request(name(1, 1), 0, PLENTY);
    rig.expect(|m, out| m.mount(again, out), ["1: unmounted m1, Replaced"]);
    assert_eq!(rig.mounts.mounted(), 0);
}

#[test]
fn only_the_clients_current_ready_mount_may_append() {
    let mut rig = rig();
    rig.ready(name(1, 2));
    let other_session = SessionId { nonce: 1, ..SESSION };
    let elsewhere = MountName { conn: conn(2), ..name(1, 2) };
    assert!(rig.mounts.admits(name(1, 2), SESSION));
    assert!(!rig.mounts.admits(name(1, 2), other_session));
    assert!(!rig.mounts.admits(elsewhere, SESSION));
    assert!(!rig.mounts.admits(name(1, 1), SESSION));
    assert!(!rig.mounts.admits(name(2, 2), SESSION));
    rig.expect(|m, out| m.unmount(elsewhere, out), ["2: unmounted m2, Asked"]);
    assert!(rig.mounts.admits(name(1, 2), SESSION), "another connection can't unmount it");
    rig.expect(|m, out| m.unmount(name(1, 2), out), ["1: unmounted m2, Asked"]);
    assert!(!rig.mounts.admits(name(1, 2), SESSION));
}

#[test]
fn mounts_over_the_limit_are_refused_as_busy() {
    let mut rig = Rig::new(0, MountsConfig { mounts: 1, ..MountsConfig::default() });
    rig.ready(name(1, 1));
    rig.expect(|m, out| m.mount(request(name(2, 1), 0, 0), out), ["2: unmounted m1, Busy"]);
    rig.expect(
        |m, out| m.mount(request(name(1, 2), 0, 0), out),
        ["1: unmounted m1, Replaced", "1: mounted m2", "round 2"],
    );
}

#[test]
fn a_committed_run_is_shared_by_all_feeds() {
    let mut rig = rig();
    rig.ready(name(1, 1));
    rig.ready(name(2, 1));
    for n in [3, 4] {
        let headers = MountRequest { mode: FeedMode::Headers, ..request(name(n, 1), 0, PLENTY) };
        rig.mounts.mount(headers, &mut MountsOutputs::new());
    }
    let run = run(0..4);
    rig.expect(
        |m, out| m.committed(&run, out),
        ["1: feed 0 x4", "2: feed 0 x4", "3: feed 0 x4", "4: feed 0 x4"],
    );
    let payloads = rig.payloads();
    assert_eq!(payloads[0], run.bytes);
    assert_eq!(payloads[2], run.without_data().bytes);
    let shared = [0, 1, 2, 3].map(|n| payloads[n].as_ptr());
    assert_eq!([shared[0], shared[1]], [run.bytes.as_ptr(); 2]);
    assert_eq!(shared[2], shared[3]);
}

#[test]
fn credit_is_spent_by_payload_and_overdrawn_by_one_record_at_most() {
    let mut rig = rig();
    rig.ready(name(1, 1));
    rig.mounts.mount(request(name(2, 1), 0, PAIR + 1), &mut MountsOutputs::new());
    rig.expect(
        |m, out| m.committed(&run(0..4), out),
        ["1: feed 0 x4", "2: feed 0 x2", "2: feed 2 x1"],
    );
    rig.expect(|m, out| m.credit(name(2, 1), EVEN - 1, out), []);
    rig.expect(|m, out| m.committed(&run(4..6), out), ["1: feed 4 x2"]);
    rig.expect(|m, out| m.credit(name(2, 1), 1, out), ["2: feed 3 x1"]);
    rig.expect(|m, out| m.credit(name(2, 9), PLENTY, out), []);
    rig.expect(|m, out| m.credit(name(2, 1), PLENTY, out), ["2: feed 4 x2"]);
}

#[test]
fn a_lagging_feed_reads_from_storage_until_it_reaches_the_cache() {
    let mut rig = Rig::new(10, MountsConfig::default());
    rig.expect(|m, out| m.committed(&run(10..12), out), []);
    rig.expect(
        |m, out| m.mount(request(name(1, 1), 2, PLENTY), out),
        ["1: mounted m1", "read 1: 2 to 9, 1048576 bytes", "round 1"],
    );
    rig.expect(|m, out| m.confirmed(1, mark(12), out), []);
    rig.expect(|m, out| m.credit(name(1, 1), PLENTY, out), []);
    rig.expect(|m, out| m.records(1, &run(2..5), false, out), ["1: feed 2 x3"]);
    rig.expect(|m, out| m.committed(&run(12..13), out), []);
    rig.expect(
        |m, out| m.records(1, &run(5..8), true, out),
        ["1: feed 5 x3", "read 2: 8 to 9, 1048576 bytes"],
    );
    rig.expect(
        |m, out| m.records(2, &run(8..10), true, out),
        ["1: feed 8 x2", "1: feed 10 x2", "1: feed 12 x1", "1: ready 12"],
    );
    rig.expect(|m, out| m.records(2, &run(8..10), true, out), []);
}

#[test]
fn a_read_is_sized_by_credit_and_a_header_feed_gets_no_data() {
    let mut rig = Rig::new(10, MountsConfig::default());
    let headers = MountRequest { mode: FeedMode::Headers, ..request(name(1, 1), 0, 2 * EVEN) };
    rig.expect(
        |m, out| m.mount(headers, out),
        ["1: mounted m1", "read 1: 0 to 9, 200 bytes", "round 1"],
    );
    rig.expect(|m, out| m.records(1, &run(0..4), true, out), ["1: feed 0 x3"]);
    assert_eq!(rig.payloads()[0], run(0..3).without_data().bytes);
    rig.expect(|m, out| m.credit(name(1, 1), 1, out), ["read 2: 3 to 9, 1 bytes"]);
}

#[test]
fn a_failed_read_waits_for_a_retry() {
    let mut rig = Rig::new(4, MountsConfig::default());
    let mount_request = request(name(1, 1), 0, EVEN);
    rig.expect(
        |m, out| m.mount(mount_request, out),
        ["1: mounted m1", "read 1: 0 to 3, 100 bytes", "round 1"],
    );
    assert!(!rig.mounts.needs_retry());
    rig.expect(|m, out| m.read_failed(1, "unreachable", out), []);
    rig.expect(|m, out| m.credit(name(1, 1), EVEN, out), []);
    assert!(rig.mounts.needs_retry());
    rig.expect(|m, out| m.retry(out), ["read 2: 0 to 3, 200 bytes"]);
    assert!(!rig.mounts.needs_retry());
    rig.expect(|m, out| m.records(2, &run(1..2), true, out), []);
    assert!(rig.mounts.needs_retry(), "records beyond a gap are no progress");
    rig.mounts.closed(conn(1));
    assert!(!rig.mounts.needs_retry());
}

#[test]
fn reads_in_flight_are_limited_and_feeds_alternate_with_fetches() {
    let mut rig = Rig::new(4, MountsConfig { reads: 1, ..MountsConfig::default() });
    let mount_request = |n| request(name(n, 1), 0, EVEN);
    rig.expect(
        |m, out| m.mount(mount_request(1), out),
        ["1: mounted m1", "read 1: 0 to 3, 100 bytes", "round 1"],
    );
    rig.expect(|m, out| m.mount(mount_request(2), out), ["2: mounted m1"]);
    rig.expect(|m, out| m.mount(mount_request(3), out), ["3: mounted m1"]);
    rig.expect(|m, out| m.fetch(conn(4), 1, TransactionId(3), out), []);
    rig.mounts.closed(conn(2));
    rig.mounts.closed(conn(1));
    rig.expect(|m, out| m.records(1, &run(0..1), true, out), ["read 2: 3 to 3, 1 bytes"]);
    rig.expect(
        |m, out| m.records(2, &run(3..4), true, out),
        ["4: fetched, call 1", "read 3: 0 to 3, 100 bytes"],
    );
    rig.expect(|m, out| m.records(3, &run(0..1), true, out), ["3: feed 0 x1"]);
}

#[test]
fn a_committed_record_is_fetched_from_memory_or_storage() {
    let mut rig = Rig::new(2, MountsConfig::default());
    let newest = run(2..4);
    rig.expect(|m, out| m.committed(&newest, out), []);
    rig.expect(|m, out| m.fetch(conn(1), 1, TransactionId(3), out), ["1: fetched, call 1"]);
    assert_eq!(rig.payloads(), [run(3..4).bytes]);
    rig.expect_after_round(
        |m, out| m.fetch(conn(1), 2, TransactionId(4), out),
        ["1: call 2 refused, NotCommitted"],
    );
    rig.expect(|m, out| m.fetch(conn(1), 3, TransactionId(1), out), ["read 1: 1 to 1, 1 bytes"]);
    rig.expect(|m, out| m.records(1, &run(0..2), false, out), ["1: fetched, call 3"]);
    assert_eq!(rig.payloads(), [run(1..2).bytes]);
    rig.expect(|m, out| m.records(1, &run(1..2), true, out), []);
    rig.expect(|m, out| m.fetch(conn(1), 4, TransactionId(0), out), ["read 2: 0 to 0, 1 bytes"]);
    rig.expect(|m, out| m.read_failed(2, "rot", out), ["1: call 4 refused, Failed(\"rot\")"]);
    rig.expect(|m, out| m.fetch(conn(1), 5, TransactionId(0), out), ["read 3: 0 to 0, 1 bytes"]);
    rig.expect(
        |m, out| m.records(3, &run(1..2), true, out),
        ["1: call 5 refused, Failed(\"the records read are others than asked for\")"],
    );
}

#[test]
fn calls_over_the_limit_are_refused() {
    let config = MountsConfig { calls: 1, reads: 1, ..MountsConfig::default() };
    let mut rig = Rig::new(4, config);
    let busy = "1: call 3 refused, Failed(\"too many calls wait for an answer; try again later\")";
    rig.expect(|m, out| m.current(conn(1), 1, out), ["round 1"]);
    rig.expect(|m, out| m.current(conn(1), 3, out), [busy]);
    rig.expect(|m, out| m.fetch(conn(1), 1, TransactionId(0), out), ["read 1: 0 to 0, 1 bytes"]);
    rig.expect(|m, out| m.fetch(conn(1), 2, TransactionId(0), out), []);
    rig.expect(|m, out| m.fetch(conn(1), 3, TransactionId(0), out), [busy]);
}

fn conflict_with(id: u64) -> LockConflict {
    LockConflict { id: TransactionId(id), lock: LockId(9), exact: true }
}

#[test]
fn a_conflict_is_reported_once_the_conflicting_record_is_committed() {
    let mut rig = rig();
    rig.ready(name(1, 1));
    rig.expect(|m, out| m.conflict(name(1, 1), 70, conflict_with(1), out), []);
    rig.expect(|m, out| m.committed(&run(0..1), out), ["1: feed 0 x1"]);
    rig.expect(
        |m, out| m.committed(&run(1..2), out),
        ["1: conflict of #70 with 1", "1: feed 1 x1"],
    );
    rig.expect(
        |m, out| m.conflict(name(1, 1), 71, conflict_with(0), out),
        ["1: conflict of #71 with 0"],
    );
    let Some(OutboundMessage::Reply { reply: ServerReply::Conflict { lock, exact, .. }, .. }) =
        rig.last_outputs.letters.first()
    else {
        panic!("no conflict");
    };
    assert_eq!((*lock, *exact), (LockId(9), true));
}

#[test]
fn delayed_conflicts_are_limited_and_dropped_when_their_mount_ends() {
    let mut rig = Rig::new(0, MountsConfig { held_conflicts: 1, ..MountsConfig::default() });
    rig.ready(name(1, 1));
    rig.expect(|m, out| m.conflict(name(1, 1), 70, conflict_with(0), out), []);
    let busy = format!("1: #71 refused, {:?}", AppendRefusal::Busy);
    rig.expect(|m, out| m.conflict(name(1, 1), 71, conflict_with(0), out), [&busy]);
    rig.expect(
        |m, out| m.mount(request(name(1, 2), 0, PLENTY), out),
        ["1: unmounted m1, Replaced", "1: mounted m2", "round 2"],
    );
    let stale = format!("1: #72 refused, {:?}", AppendRefusal::Stale);
    rig.expect(|m, out| m.conflict(name(1, 1), 72, conflict_with(0), out), [&stale]);
    rig.expect(|m, out| m.conflict(name(1, 2), 73, conflict_with(1), out), []);
    rig.expect(|m, out| m.committed(&run(0..1), out), ["1: feed 0 x1"]);
    rig.expect(
        |m, out| m.committed(&run(1..2), out),
        ["1: conflict of #73 with 1", "1: feed 1 x1"],
    );
    rig.expect(|m, out| m.conflict(name(1, 2), 74, conflict_with(2), out), []);
}

#[test]
fn ending_the_session_unmounts_all_clients_and_refuses_all_calls() {
    let mut rig = Rig::new(4, MountsConfig { reads: 1, ..MountsConfig::default() });
    rig.ready(name(1, 1));
    rig.expect(|m, out| m.conflict(name(1, 1), 70, conflict_with(9), out), []);
    rig.expect(|m, out| m.current(conn(2), 1, out), ["round 2"]);
    rig.expect(|m, out| m.fetch(conn(2), 2, TransactionId(0), out), ["read 1: 0 to 0, 1 bytes"]);
    rig.expect(|m, out| m.fetch(conn(2), 3, TransactionId(0), out), []);
    let not_owner = |call| format!("2: call {call} refused, {:?}", FetchRefusal::NotOwner);
    let [one, two, three] = [1, 2, 3].map(not_owner);
    rig.expect(
        |m, out| m.clone().end(MountRefusal::SessionEnded, out),
        ["1: unmounted m1, SessionEnded", &two, &three, &one],
    );
}

#[test]
fn duplicate_or_out_of_order_request_ids_are_rejected() {
    let mut rig = rig();
    rig.ready(name(1, 1));
    let told = [3, 4, 4, 2, 7].map(|sequence| rig.mounts.is_new(ClientId(1), sequence));
    assert_eq!(told, [true, true, false, false, true]);
    assert!(!rig.mounts.is_new(ClientId(2), 1), "nobody mounted it");
}

#[test]
fn a_mark_from_another_log_is_refused_even_if_this_log_is_long_enough() {
    let mut rig = Rig::new(9, MountsConfig::default());
    let of = |number, mount, log| MountRequest { log, ..request(name(number, mount), 3, PLENTY) };
    let foreign = of(1, 2, Some(CreationId(8)));
    let refusal = "1: unmounted m2, OtherLog { client: CreationId(8), log: CreationId(7) }";
    rig.expect_after_round(|m, out| m.mount(foreign, out), [refusal]);
    assert!(!rig.mounts.admits(name(1, 2), SESSION));
    let told = |number: u64| format!("{number}: mounted m1");
    let unknown = of(2, 1, None);
    let known = of(3, 1, Some(LOG));
    let read = "read 1: 3 to 8, 1048576 bytes";
    rig.expect(|m, out| m.mount(unknown, out), [&told(2), read, "round 2"]);
    rig.expect(|m, out| m.mount(known, out), [&told(3), "read 2: 3 to 8, 1048576 bytes"]);
}

#[test]
fn a_mark_from_before_a_fork_is_refused_with_the_fork_point() {
    let mut rig = Rig::new(9, MountsConfig::default());
    let creation = CreationId(8);
    let mut forks = Forks::default();
    forks.add(ForkPoint { from: Fork::NONE, to: Fork(3), at: mark(5) });
    rig.mounts = rig.mounts.with_lineage(forks.lineage(creation, Fork(3)));
    let of = |log| MountRequest { log: Some(log), ..request(name(1, 1), 3, PLENTY) };
    let log = creation.forked(Fork(3));
    let forked = format!(
        "1: unmounted m1, {:?}",
        MountRefusal::Forked { client: creation, log, shared: mark(5) }
    );
    rig.expect_after_round(|m, out| m.mount(of(creation), out), [forked.as_str()]);
    let mounted = format!("1: mounted m1 of {log}");
    rig.expect(
        |m, out| m.mount(of(log), out),
        [&mounted, "read 1: 3 to 8, 1048576 bytes", "round 2"],
    );
}

#[test]
fn a_mount_request_for_another_log_still_ends_the_previous_mount() {
    let mut rig = rig();
    rig.ready(name(1, 1));
    let log = Some(CreationId(8));
    let foreign = MountRequest { log, ..request(name(1, 2), 0, PLENTY) };
    rig.expect(|m, out| m.mount(foreign, out), ["1: unmounted m1, Replaced", "round 2"]);
    rig.expect_rounds(["1: unmounted m2, OtherLog { client: CreationId(8), log: CreationId(7) }"]);
    assert!(!rig.mounts.admits(name(1, 1), SESSION));
}
