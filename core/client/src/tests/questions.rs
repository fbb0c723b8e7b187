//! Tests fetches, status, and flushes.

use waltz_protocol::id::{MountId, NodeId, PartitionId, TransactionId};
use waltz_protocol::wire::{
    FetchRefusal, Message, MountRefusal, OperatorRefusal, OperatorRequest, ServerReply,
};

use super::rig::{ME, OTHER, P, Rig, applied, executed, failed_after, mark, records, seconds};
use crate::{CallId, ClientInput, NodeQuestion};

const NOTHING: [&str; 0] = [];

fn fetch(call: u64, id: u64) -> ClientInput {
    ClientInput::Fetch { call: CallId(call), partition: P, id: TransactionId(id) }
}

#[test]
fn concurrent_fetches_of_one_record_share_one_request() {
    let mut rig = Rig::ready();
    assert_eq!(rig.turn([fetch(1, 4), fetch(2, 4)]), ["#1 fetch 1: 4"]);
    let fetched = Message::Server(ServerReply::Fetched { call: 1 });
    assert_eq!(
        rig.received(1, &fetched, records(4, &[(OTHER, 0)])),
        ["c1 record of 65", "c2 record of 65"]
    );
    assert_eq!(rig.received(1, &fetched, records(4, &[(OTHER, 0)])), NOTHING);
    assert_eq!(rig.turn([fetch(3, 4)]), ["#1 fetch 2: 4"], "asked anew");
}

#[test]
fn a_fetch_is_not_told_that_a_record_was_uncommitted_before_its_call() {
    let mut rig = Rig::ready();
    let refused = |call| ServerReply::FetchRefused { call, reason: FetchRefusal::NotCommitted };
    let told = |call| format!("c{call} unanswered: the transaction is not committed");
    rig.turn([fetch(1, 4)]);
    assert_eq!(rig.turn([fetch(2, 4), fetch(3, 4)]), NOTHING);
    assert_eq!(rig.reply(1, refused(1)), [&told(1), "#1 fetch 2: 4"]);
    assert_eq!(rig.reply(1, refused(2)), [told(2), told(3)]);
}

#[test]
fn a_fetch_reply_with_the_wrong_record_closes_the_connection() {
    let mut rig = Rig::ready();
    rig.turn([fetch(1, 4)]);
    let fetched = Message::Server(ServerReply::Fetched { call: 1 });
    let told = rig.received(1, &fetched, records(5, &[(OTHER, 0)]));
    assert_eq!(told[0], "close #1: another record than p0/4 was fetched");
}

#[test]
fn requests_are_resent_after_their_connection_is_lost() {
    let mut rig = Rig::ready();
    rig.turn([fetch(1, 4)]);
    rig.closed(1);
    rig.welcome(2, 2);
    rig.after(seconds(1));
    let told = rig.welcome(3, 1);
    assert!(told.contains(&"#3 fetch 1: 4".to_owned()), "{told:?}");
}

#[test]
fn a_fetch_is_retried_after_not_owner_and_fails_on_other_refusals() {
    let mut rig = Rig::ready();
    rig.turn([fetch(1, 4), fetch(2, 5)]);
    let refused = |call, reason| ServerReply::FetchRefused { call, reason };
    assert_eq!(rig.reply(1, refused(1, FetchRefusal::NotOwner)), NOTHING);
    assert_eq!(
        rig.reply(1, refused(2, FetchRefusal::NotCommitted)),
        ["c2 unanswered: the transaction is not committed"]
    );
    assert_eq!(rig.after(seconds(1))[1..], ["#1 fetch 1: 4"]);
}

#[test]
fn admin_requests_go_to_any_node_but_trims_go_to_the_partitions_server() {
    let mut rig = Rig::ready_with(crate::ClientConfig::new(["n1", "n2"]));
    let consumer = "audit".to_owned();
    let remove = OperatorRequest::RemoveConsumer { partition: P, consumer };
    let trim = OperatorRequest::Trim { partition: P, start: mark(4) };
    let operate = |call, request: &OperatorRequest| ClientInput::Operate {
        call: CallId(call),
        request: request.clone(),
    };
    assert_eq!(rig.turn([operate(1, &remove)]), [format!("#1 operate 1 {remove:?}")]);
    assert_eq!(rig.turn([operate(2, &trim)]), [format!("#1 operate 2 {trim:?}")]);
    let name = "audit".to_owned();
    let result = Err(OperatorRefusal::UnknownConsumer { name });
    assert_eq!(
        rig.reply(1, ServerReply::Operated { call: 1, result }),
        ["c1 unanswered: no consumer \"audit\" is registered"]
    );
    let not_owner = Err(OperatorRefusal::NotOwner);
    assert_eq!(rig.reply(1, ServerReply::Operated { call: 2, result: not_owner }), NOTHING);
    assert_eq!(rig.after(seconds(1))[1..], [format!("#1 operate 2 {trim:?}")], "asked again");
    assert_eq!(rig.reply(1, ServerReply::Operated { call: 2, result: Ok(()) }), ["c2 Done"]);
    let elsewhere = OperatorRequest::Trim { partition: PartitionId(9), start: mark(4) };
    let unknown = ["c3 unanswered: the cluster has no partition p9"];
    assert_eq!(rig.turn([operate(3, &elsewhere)]), unknown);
}

#[test]
fn unanswered_requests_time_out() {
    let mut rig = Rig::ready();
    rig.turn([fetch(1, 4)]);
    for _ in 0..9 {
        rig.after(seconds(1));
        rig.received(1, &Message::Pong, bytes::Bytes::new());
    }
    let told = rig.after(seconds(1));
    assert!(told[1].starts_with("c1 unanswered: no answer in time"), "{told:?}");
}

fn status(call: CallId, node: Option<u32>) -> ClientInput {
    ClientInput::AskNode { call, node: node.map(NodeId), question: NodeQuestion::Status }
}

#[test]
fn requests_for_an_unknown_partition_or_node_fail_immediately() {
    let mut rig = Rig::ready();
    let call = CallId(1);
    let partition = PartitionId(9);
    let id = TransactionId(0);
    assert_eq!(
        rig.turn([ClientInput::Fetch { call, partition, id }]),
        ["c1 unanswered: the cluster has no partition p9"]
    );
    assert_eq!(rig.turn([status(call, Some(9))]), ["c1 unanswered: the cluster has no node 9"]);
}

#[test]
fn a_status_request_dials_its_node_if_there_is_no_connection() {
    let mut rig = Rig::ready();
    let call = CallId(1);
    assert_eq!(rig.turn([status(call, None)]), ["#1 status 1"]);
    let told = rig.turn([status(call, Some(2))]);
    assert_eq!(told, ["dial #2 n2"]);
    assert_eq!(rig.welcome(2, 2), ["#2 describe", "#2 status 2"]);
}

#[test]
fn a_flush_waits_until_earlier_calls_are_decided_and_the_commit_mark_is_applied() {
    let mut rig = Rig::ready();
    let calls = [rig.append(), rig.submit()];
    rig.turn(calls);
    rig.turn([executed(2)]);
    let flush = ClientInput::Flush { call: rig.call() };
    let later = rig.append();
    assert_eq!(rig.turn([flush, later]), ["#1 append m1 e1 [\"2@none\"]"]);
    assert_eq!(rig.feed(1, 1, 0, &[(ME, 0)]), ["apply 0..=0 own [0=c1]"]);
    assert_eq!(rig.feed(1, 1, 1, &[(ME, 1)]), ["#1 current 1"], "a later call does not count");
    assert_eq!(rig.reply(1, ServerReply::Current { call: 1, mark: mark(3) }), NOTHING);
    assert_eq!(rig.turn([applied(1)]), ["apply 1..=1 own [1=c2]"]);
    assert_eq!(rig.turn([applied(2)]), NOTHING);
    assert_eq!(rig.feed(1, 1, 2, &[(OTHER, 0)]), ["apply 2..=2 own []"]);
    assert_eq!(rig.turn([applied(3)]), ["c3 Done"]);
}

#[test]
fn a_flush_waits_for_the_mount_to_confirm_that_the_database_matches_the_log() {
    let mut rig = Rig::new();
    rig.mounting_after(mark(9));
    let flush = ClientInput::Flush { call: rig.call() };
    assert_eq!(rig.turn([flush]), ["#1 current 1"]);
    assert_eq!(rig.reply(1, ServerReply::Current { call: 1, mark: mark(3) }), NOTHING);
    let reason = MountRefusal::AheadOfLog { client: mark(9), log: mark(3) };
    let mount = MountId(1);
    let told = rig.reply(1, ServerReply::Unmounted { partition: P, mount, reason });
    let why = "c1 unanswered: partition p0: this client has applied up to 8 and the log ends at 2";
    assert!(told.iter().any(|one| one.starts_with(why)), "{told:?}");
}

#[test]
fn a_flush_times_out_if_a_transaction_keeps_failing_to_apply() {
    let mut rig = Rig::ready();
    rig.feed(1, 1, 0, &[(OTHER, 0)]);
    let flush = ClientInput::Flush { call: rig.call() };
    rig.turn([flush]);
    rig.reply(1, ServerReply::Current { call: 1, mark: mark(1) });
    let mut told = Vec::new();
    for _ in 0..31 {
        rig.received(1, &Message::Pong, bytes::Bytes::new());
        told.extend(rig.turn([failed_after(0)]));
        told.extend(rig.after(seconds(1)));
    }
    told.retain(|one| one.starts_with("c1"));
    let why = "partition p0: transaction 0 fails to apply: no room";
    assert_eq!(told, [format!("c1 unanswered: no answer in time: {why}")]);
}

#[test]
fn a_flush_times_out_if_the_commit_mark_is_not_confirmed() {
    let mut rig = Rig::ready();
    let flush = ClientInput::Flush { call: rig.call() };
    assert_eq!(rig.turn([flush]), ["#1 current 1"]);
    for _ in 0..9 {
        rig.after(seconds(1));
        rig.received(1, &Message::Pong, bytes::Bytes::new());
    }
    let told = rig.after(seconds(1));
    assert!(told[1].starts_with("c1 unanswered: no answer in time"), "{told:?}");
}
