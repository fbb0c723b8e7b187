//! Tests resolving attempts in doubt: the client gives a definite answer or an error.

use waltz_protocol::id::{ClusterKey, Generation, Mark, PartitionId, ReqId, TransactionId};
use waltz_protocol::wire::{Message, MountRefusal, ServerReply};

use super::rig::{CLUSTER, ME, OTHER, P, Rig, began, cancel, executed, seconds};
use crate::{CallId, ClientConfig, ClientInput, InDoubt, Partitions, Start};

const NOTHING: [&str; 0] = [];

fn mark(id: u64) -> Mark {
    Mark::at(TransactionId(id))
}

fn in_doubt(sequence: u64, mark: Mark) -> InDoubt {
    let client = ME;
    let generation = Generation(1);
    let partition = P;
    let req_id = ReqId { client, generation, partition, sequence };
    InDoubt { cluster: CLUSTER, req_id, mark }
}

fn resolve(call: u64, in_doubt: InDoubt) -> ClientInput {
    ClientInput::Resolve { call: CallId(call), in_doubt }
}

/// A client that has sent two appends and cancelled them, so that both are in doubt.
fn given_up() -> Rig {
    let mut rig = Rig::ready();
    let calls = [rig.append(), rig.append()];
    rig.turn(calls);
    rig.turn([cancel(1), cancel(2)]);
    rig
}

#[test]
fn the_feed_resolves_attempts_in_doubt_and_the_outcomes_are_cached() {
    let mut rig = given_up();
    let questions = [resolve(11, in_doubt(0, Mark::NONE)), resolve(12, in_doubt(1, Mark::NONE))];
    assert_eq!(rig.turn(questions), NOTHING, "it is not decided");
    assert_eq!(
        rig.feed(1, 1, 0, &[(OTHER, 0), (ME, 1)]),
        [
            "c11 Resolved(NotCommitted)",
            "c12 Resolved(Committed(TransactionId(1)))",
            "apply 0..=1 own []",
        ]
    );
    assert_eq!(
        rig.turn([resolve(13, in_doubt(1, Mark::NONE)), resolve(14, in_doubt(0, Mark::NONE))]),
        ["c13 Resolved(Committed(TransactionId(1)))", "c14 Resolved(NotCommitted)"]
    );
}

#[test]
fn a_conflict_resolves_an_attempt_as_not_committed() {
    let mut rig = given_up();
    rig.turn([resolve(11, in_doubt(1, Mark::NONE))]);
    assert_eq!(rig.conflict(1, 1, 1, 4), ["c11 Resolved(NotCommitted)"]);
}

#[test]
fn attempts_in_doubt_are_resolved_by_the_time_a_newer_mount_is_ready() {
    let mut rig = given_up();
    let reason = MountRefusal::SessionEnded;
    let mount = waltz_protocol::id::MountId(1);
    rig.reply(1, ServerReply::Unmounted { partition: P, mount, reason });
    rig.turn([resolve(11, in_doubt(0, Mark::NONE)), resolve(12, in_doubt(1, Mark::NONE))]);
    rig.after(seconds(1));
    assert_eq!(rig.mounted(1, 2, 2), NOTHING);
    assert_eq!(
        rig.feed(1, 2, 0, &[(ME, 0)]),
        ["c11 Resolved(Committed(TransactionId(0)))", "apply 0..=0 own []"]
    );
    assert_eq!(rig.make_ready(1, 2, 2, 1), ["c12 Resolved(NotCommitted)"]);
}

#[test]
fn a_context_in_doubt_is_resolved_by_its_last_attempt() {
    let mut rig = Rig::ready();
    let calls = [rig.submit(), rig.append()];
    rig.turn(calls);
    rig.turn([executed(1)]);
    rig.conflict(1, 1, 1, 0);
    rig.feed(1, 1, 0, &[(OTHER, 0)]);
    rig.turn([super::rig::applied(1)]);
    rig.turn([executed(1)]);
    assert_eq!(rig.turn([cancel(1)]), ["c1 in doubt: 2 after 0"]);
    rig.turn([resolve(11, in_doubt(2, mark(0)))]);
    assert_eq!(
        rig.feed(1, 1, 1, &[(ME, 2)]),
        [
            "c11 Resolved(Committed(TransactionId(1)))",
            "c2 failed: the append got lost when the server changed",
            "apply 1..=1 own []",
        ]
    );
}

#[test]
fn resolving_fails_for_an_untracked_attempt_that_the_feed_may_have_passed() {
    let mut rig = Rig::ready();
    rig.feed(1, 1, 0, &[(OTHER, 0)]);
    assert_eq!(
        rig.turn([resolve(11, in_doubt(7, Mark::NONE))]),
        ["c11 unanswered: this client does not know the outcome of the attempt"]
    );
    assert_eq!(rig.turn([resolve(12, in_doubt(7, mark(0)))]), ["c12 Resolved(NotCommitted)"]);
    let mut other = in_doubt(7, mark(0));
    other.req_id.client = OTHER;
    assert_eq!(
        rig.turn([resolve(13, other)]),
        ["c13 unanswered: this client does not know the outcome of the attempt"]
    );
    other.req_id.partition = PartitionId(9);
    assert_eq!(rig.turn([resolve(14, other)]), ["c14 unanswered: the cluster has no partition p9"]);
}

#[test]
fn resolving_fails_for_an_attempt_sent_to_another_cluster() {
    let mut rig = Rig::ready();
    rig.feed(1, 1, 0, &[(ME, 7)]);
    let elsewhere = InDoubt { cluster: ClusterKey(6), ..in_doubt(7, mark(0)) };
    let attempt = ClusterKey(6);
    let own = CLUSTER;
    let why = format!(
        "the attempt was sent to cluster {attempt}; this client is connected to cluster {own}"
    );
    assert_eq!(rig.turn([resolve(11, elsewhere)]), [format!("c11 unanswered: {why}")]);
}

#[test]
fn resolving_fails_if_the_feed_is_detached_or_starts_beyond_the_attempts_mark() {
    let mut rig = given_up();
    rig.turn([resolve(11, in_doubt(0, Mark::NONE))]);
    let told = rig.turn([super::rig::choose(12, Partitions::none())]);
    assert!(told.contains(
        &"c11 unanswered: this client does not know the outcome of the attempt".to_owned()
    ));
    rig.turn([super::rig::choose(13, Partitions::All)]);
    assert_eq!(rig.turn([resolve(14, in_doubt(0, mark(3)))]), NOTHING);
    assert_eq!(
        rig.turn([began(2, Ok(Start::After(mark(5))))])[0],
        "c14 unanswered: this client does not know the outcome of the attempt"
    );
}

#[test]
fn resolving_an_undecided_attempt_times_out_with_the_reason() {
    let mut rig = given_up();
    rig.turn([resolve(11, in_doubt(0, Mark::NONE))]);
    let mut told = Vec::new();
    for _ in 0..10 {
        rig.received(1, &Message::Pong, bytes::Bytes::new());
        told.extend(rig.after(seconds(1)));
    }
    let why = "c11 unanswered: no answer in time: its server has gone quiet";
    assert!(told.contains(&why.to_owned()), "{told:?}");
}

#[test]
fn resolving_does_not_time_out_while_the_feed_is_catching_up() {
    let mut rig = Rig::succeeding(ClientConfig::new(["n1"]));
    rig.turn([resolve(1, in_doubt(2, Mark::NONE))]);
    rig.mounting();
    let mount = 1 << 63 | 1;
    rig.mounted(1, mount, 1);
    let mut told = Vec::new();
    for id in 0..30 {
        told.extend(rig.feed(1, mount, id, &[(OTHER, id)]));
        told.extend(rig.after(seconds(1)));
    }
    told.extend(rig.make_ready(1, mount, 1, 30));
    told.retain(|one| one.starts_with("c1"));
    assert_eq!(told, ["c1 Resolved(NotCommitted)"]);
}

#[test]
fn resolving_times_out_if_no_node_is_reachable() {
    let mut rig = Rig::succeeding(ClientConfig::new(["n1"]));
    rig.turn([resolve(1, in_doubt(2, Mark::NONE))]);
    let told = rig.after(seconds(10));
    assert!(told[1].starts_with("c1 unanswered: no answer in time"), "{told:?}");
}

#[test]
fn closing_the_client_fails_pending_resolve_calls() {
    let mut rig = given_up();
    rig.turn([resolve(11, in_doubt(0, Mark::NONE))]);
    let told = rig.turn([ClientInput::Close]);
    assert!(told.contains(&"c11 unanswered: the client was closed".to_owned()), "{told:?}");
}

#[test]
fn a_successor_uses_higher_mount_ids_and_resolves_the_earlier_clients_attempts() {
    let mut rig = Rig::succeeding(ClientConfig::new(["n1"]));
    rig.turn([resolve(1, in_doubt(2, mark(4))), resolve(2, in_doubt(3, mark(4)))]);
    rig.mounting_after(mark(4));
    let mount = 1 << 63 | 1;
    assert_eq!(rig.mounted(1, mount, 1), NOTHING);
    assert_eq!(
        rig.feed(1, mount, 5, &[(ME, 2)]),
        ["c1 Resolved(Committed(TransactionId(5)))", "apply 5..=5 own []"]
    );
    assert_eq!(rig.make_ready(1, mount, 1, 6), ["c2 Resolved(NotCommitted)"]);
}
