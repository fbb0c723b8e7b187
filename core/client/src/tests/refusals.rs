//! Tests that a context neither refuses on an old state, nor appends behind a transaction that fails to apply.

use waltz_protocol::planted::Planted;
use waltz_protocol::wire::{Message, ServerReply};

use super::rig::{OTHER, P, Rig, applied, cancel, executed, failed_after, seconds};
use crate::planted::ClientMachineBug;
use crate::testing::mark;
use crate::{CallId, ClientConfig, ClientInput, Executed};

const NOTHING: [&str; 0] = [];
const DECLINED: Executed = Executed::Refused { is_error: false };

fn ran(call: u64, result: Executed) -> ClientInput {
    ClientInput::Executed { call: CallId(call), partition: P, result }
}

fn log_has(rig: &mut Rig, request: u64, transactions: u64) -> Vec<String> {
    rig.reply(1, ServerReply::Current { call: request, mark: mark(transactions) })
}

fn executing(planted: Planted, contexts: usize) -> Rig {
    let mut rig = Rig::ready_with(ClientConfig { planted, ..ClientConfig::new(["n1", "n2"]) });
    let calls: Vec<_> = (0..contexts).map(|_| rig.submit()).collect();
    rig.turn(calls);
    rig
}

#[test]
fn a_refusal_on_an_old_state_is_executed_once_more() {
    let mut rig = executing(Planted::NONE, 2);
    let refusals = || [ran(1, DECLINED), ran(2, Executed::Refused { is_error: true })];
    assert_eq!(rig.turn(refusals()), ["#1 current 1"]);
    assert_eq!(log_has(&mut rig, 1, 1), NOTHING);
    rig.feed(1, 1, 0, &[(OTHER, 0)]);
    assert_eq!(rig.turn([applied(1)]), ["execute c1 at 0", "execute c2 at 0"]);
    rig.feed(1, 1, 1, &[(OTHER, 1)]);
    assert_eq!(rig.turn(refusals()), ["c1 Ignored", "c2 failed: the context failed"]);
}

#[test]
fn refusals_share_the_next_request() {
    check_later_refusals(Planted::NONE);
}

#[test]
#[should_panic(expected = "the request is older than these calls")]
fn a_refusal_that_shares_an_earlier_request_is_detected() {
    check_later_refusals(Planted::bug(ClientMachineBug::ShareEarlierCheck));
}

fn check_later_refusals(planted: Planted) {
    let mut rig = executing(planted, 1);
    assert_eq!(rig.turn([ran(1, DECLINED)]), ["#1 current 1"]);
    let later = [rig.submit(), rig.submit()];
    rig.turn(later);
    assert_eq!(rig.turn([ran(2, DECLINED), ran(3, DECLINED)]), NOTHING);
    let effects = log_has(&mut rig, 1, 0);
    assert_eq!(effects, ["c1 Ignored", "#1 current 2"], "the request is older than these calls");
    assert_eq!(rig.turn([cancel(2)]), ["c2 failed: it was cancelled"]);
    assert_eq!(log_has(&mut rig, 2, 0), ["c3 Ignored"]);
}

#[test]
fn a_refusal_that_the_log_does_not_confirm_times_out() {
    let mut rig = executing(Planted::NONE, 1);
    rig.turn([ran(1, DECLINED)]);
    let mut effects = Vec::new();
    for _ in 0..10 {
        effects.extend(rig.after(seconds(1)));
        rig.received(1, &Message::Pong, bytes::Bytes::new());
    }
    let is_timeout = |it: &String| it.starts_with("c1 failed") && it.contains("has not confirmed");
    assert!(effects.iter().any(is_timeout), "{effects:?}");
}

#[test]
fn a_context_waits_for_a_transaction_that_fails_to_apply() {
    check_stall(Planted::NONE);
}

#[test]
#[should_panic(expected = "its transaction could not be applied")]
fn an_append_behind_a_stall_is_detected() {
    check_stall(Planted::bug(ClientMachineBug::AppendBehindStall));
}

fn check_stall(planted: Planted) {
    let mut rig = executing(planted, 1);
    rig.feed(1, 1, 0, &[(OTHER, 0)]);
    rig.turn([failed_after(0)]);
    assert_eq!(rig.turn([executed(1)]), NOTHING, "its transaction could not be applied");
    let plain = rig.append();
    assert_eq!(rig.turn([plain]), [r#"#1 append m1 e1 ["0@none"]"#]);
    rig.after(seconds(1));
    assert_eq!(rig.turn([applied(1)]), ["execute c1 at 0"]);
}
