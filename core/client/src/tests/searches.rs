//! Tests plain appends whose marks are older than the server's lock window.

use waltz_protocol::id::{Mark, MountId, TransactionId};
use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::planted::Planted;
use waltz_protocol::wire::{MountRefusal, ServerReply};

use super::rig::{ME, OTHER, P, Rig, cancel, mark, seconds};
use crate::planted::ClientMachineBug;
use crate::{CallId, CallLimits, ClientConfig, ClientInput, Conflict, Draft, Searched};

const NOTHING: [&str; 0] = [];
const LOCK: LockId = LockId(9);

/// A client whose feed starts after so many transactions.
fn after(transactions: u64, planted: Planted) -> Rig {
    let mut rig = Rig::with(ClientConfig { planted, ..ClientConfig::new(["n1", "n2"]) });
    rig.mounting_after(mark(transactions));
    rig.mounted(1, 1, 1);
    rig.make_ready(1, 1, 1, transactions);
    rig
}

fn create(rig: &mut Rig) -> ClientInput {
    let draft = Draft { locks: vec![(LockKind::Write, LOCK)], ..Draft::default() };
    let patience = CallLimits { searches: true, ..CallLimits::default() };
    ClientInput::Append { call: rig.call(), partition: P, draft, at: Some(Mark::NONE), patience }
}

fn searched(call: u64, result: Searched) -> ClientInput {
    ClientInput::Searched { call: CallId(call), partition: P, result }
}

fn clear(call: u64, transactions: u64) -> ClientInput {
    searched(call, Searched::Clear(mark(transactions)))
}

/// The server refuses an append, because its lock window begins after transaction `floor`.
fn too_old(rig: &mut Rig, sequence: u64, floor: u64) -> Vec<String> {
    let (mount, id) = (MountId(1), TransactionId(floor));
    rig.reply(
        1,
        ServerReply::Conflict { partition: P, mount, sequence, id, lock: LOCK, exact: false },
    )
}

#[test]
fn old_marks_are_searched_concurrently_and_sent_in_order() {
    let mut rig = after(40_000, Planted::NONE);
    let calls = [create(&mut rig), rig.append(), create(&mut rig)];
    assert_eq!(rig.turn(calls), ["search for c1 after none", "search for c3 after none"]);
    assert_eq!(rig.turn([clear(3, 40_002)]), NOTHING);
    let sent = r#"#1 append m1 e1 ["0@40000", "1@39999", "2@40001"]"#;
    assert_eq!(rig.turn([clear(1, 40_001)]), [sent]);
}

#[test]
fn an_append_that_ends_during_its_search_lets_later_ones_go() {
    let conflict = Conflict { id: TransactionId(3), lock: LOCK, exact: true };
    for (input, ending) in [
        (searched(1, Searched::Conflict(conflict)), "was changed by transaction 3"),
        (searched(1, Searched::Failed), "could not be searched"),
        (cancel(1), "cancelled"),
    ] {
        let mut rig = after(40_000, Planted::NONE);
        let calls = [create(&mut rig), rig.append()];
        rig.turn(calls);
        let effects = rig.turn([input]);
        assert!(effects[0].contains(ending), "{effects:?}");
        assert_eq!(effects[1..], [r#"#1 append m1 e1 ["0@39999"]"#]);
        assert_eq!(rig.turn([clear(1, 40_000)]), NOTHING);
        rig.machine.assert_sound();
    }
}

#[test]
fn an_inexact_conflict_is_searched_and_its_floor_is_remembered() {
    let mut rig = after(100, Planted::NONE);
    let calls = [create(&mut rig), create(&mut rig)];
    assert_eq!(rig.turn(calls), [r#"#1 append m1 e1 ["0@none", "1@none"]"#]);
    assert_eq!(too_old(&mut rig, 0, 50), ["search for c1 after none"]);
    assert_eq!(too_old(&mut rig, 1, 50), ["search for c2 after none"]);
    assert_eq!(rig.turn([clear(1, 100)]), [r#"#1 append m1 e1 ["2@99"]"#]);
    assert_eq!(rig.turn([clear(2, 100)]), [r#"#1 append m1 e1 ["3@99"]"#]);
    let third = create(&mut rig);
    assert_eq!(rig.turn([third]), ["search for c3 after none"]);
}

#[test]
fn a_searched_append_never_commits_after_a_later_one() {
    check_order(Planted::NONE);
}

#[test]
#[should_panic(expected = "the later append may commit")]
fn a_searched_append_that_is_resent_out_of_order_is_detected() {
    check_order(Planted::bug(ClientMachineBug::ResendSearchedOutOfOrder));
}

fn check_order(planted: Planted) {
    let mut rig = after(100, planted);
    let calls = [create(&mut rig), rig.append()];
    rig.turn(calls);
    too_old(&mut rig, 0, 50);
    assert_eq!(rig.turn([clear(1, 100)]), NOTHING, "the later append may commit");
    let effects = rig.feed(1, 1, 100, &[(OTHER, 0), (ME, 1)]);
    assert!(
        effects[0].starts_with("c1 failed") && effects[0].contains("a later append"),
        "{effects:?}"
    );
    rig.machine.assert_sound();
}

#[test]
fn an_append_fails_if_the_log_outruns_its_searches() {
    let mut rig = after(100, Planted::NONE);
    let call = create(&mut rig);
    rig.turn([call]);
    for round in 0..8 {
        assert!(too_old(&mut rig, round, 200 + round * 100)[0].starts_with("search for c1"));
        rig.turn([clear(1, 250 + round * 100)]);
    }
    assert!(too_old(&mut rig, 8, 2000)[0].contains("grows faster"));
}

#[test]
fn a_search_does_not_count_under_a_later_mount() {
    let mut rig = after(40_000, Planted::NONE);
    let call = create(&mut rig);
    rig.turn([call]);
    let reason = MountRefusal::SessionEnded;
    rig.reply(1, ServerReply::Unmounted { partition: P, mount: MountId(1), reason });
    rig.after(seconds(1));
    rig.mounted(1, 2, 2);
    assert_eq!(rig.make_ready(1, 2, 2, 40_000), NOTHING);
    assert_eq!(rig.turn([clear(1, 40_000)]), ["search for c1 after none"]);
}
