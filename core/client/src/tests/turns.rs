//! Tests that one client's transaction contexts (callbacks that compute a transaction) take turns when they need the
//! same lock, instead of conflicting with each other.

use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::wire::Message;

use super::rig::{ME, OTHER, P, Rig, applied, cancel, seconds};
use crate::{CallId, ClientInput, Draft, Executed};

const NOTHING: [&str; 0] = [];

/// The result of a context that takes a write lock, which it both checks and changes.
fn wrote(call: u64, lock: u64) -> ClientInput {
    let draft = Draft { locks: vec![(LockKind::Write, LockId(lock))], ..Draft::default() };
    ClientInput::Executed {
        call: CallId(call),
        partition: P,
        result: Executed::Append { draft, at: None },
    }
}

/// Three contexts were executed; two of them want lock 7.
fn two_of_three_at_one_lock() -> Rig {
    let mut rig = Rig::ready();
    let calls = [rig.submit(), rig.submit(), rig.submit()];
    rig.turn(calls);
    let told = rig.turn([wrote(1, 7), wrote(2, 7), wrote(3, 8)]);
    assert_eq!(told, ["#1 append m1 e1 [\"0@none\", \"1@none\"]"]);
    rig
}

#[test]
fn a_held_context_is_executed_again_after_its_predecessor_is_applied() {
    let mut rig = two_of_three_at_one_lock();
    assert_eq!(rig.feed(1, 1, 0, &[(ME, 0)]), ["apply 0..=0 own [0=c1]"]);
    assert_eq!(rig.turn([applied(1)]), ["execute c2 at 0"]);
    assert_eq!(rig.turn([wrote(2, 7)]), ["#1 append m1 e1 [\"2@0\"]"]);
}

#[test]
fn a_context_that_conflicts_keeps_its_turn_until_it_is_applied() {
    let mut rig = two_of_three_at_one_lock();
    assert_eq!(rig.conflict(1, 1, 0, 0), ["c1 met 0"]);
    rig.feed(1, 1, 0, &[(OTHER, 0)]);
    assert_eq!(rig.turn([applied(1)]), ["execute c1 at 0"]);
    assert_eq!(rig.turn([wrote(1, 7)]), ["#1 append m1 e1 [\"2@0\"]"]);
    rig.feed(1, 1, 1, &[(ME, 2)]);
    assert_eq!(rig.turn([applied(2)]), ["execute c2 at 1"]);
}

#[test]
fn a_cancelled_context_passes_its_turn_to_a_held_context() {
    let mut rig = two_of_three_at_one_lock();
    let told = rig.turn([cancel(1)]);
    assert_eq!(told, ["c1 in doubt: 0 after none", "execute c2 at none"]);
    assert_eq!(rig.turn([cancel(2)]), ["c2 failed: it was cancelled"]);
}

#[test]
fn a_context_that_executes_for_too_long_loses_its_turn() {
    let mut rig = two_of_three_at_one_lock();
    rig.feed(1, 1, 0, &[(ME, 0)]);
    let third = rig.submit();
    assert_eq!(rig.turn([applied(1), third]), ["execute c2 at 0", "execute c4 at 0"]);
    assert_eq!(rig.turn([wrote(4, 7)]), NOTHING, "2 is executed");
    rig.received(1, &Message::Pong, bytes::Bytes::new());
    let told = rig.after(seconds(1));
    assert!(told.contains(&"execute c4 at 0".to_owned()), "{told:?}");
}
