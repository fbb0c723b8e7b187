//! Tests out-of-date applications: the database reverted to an older state, or a transaction needs a newer version.

use waltz_protocol::id::Mark;

use super::rig::{ME, OTHER, P, Rig, applied, began, executed, seconds};
use crate::testing::mark;
use crate::{Attachment, CallId, ClientInput, Draft, Executed, NotApplied};

const NOTHING: [&str; 0] = [];
const WENT_BACK: &str =
    "report Warning: the application's database went back, so the feed is rewound: it has 0";

fn ran(call: u64, result: Executed) -> ClientInput {
    ClientInput::Executed { call: CallId(call), partition: P, result }
}

fn found_it_back(call: u64) -> ClientInput {
    ran(call, Executed::WentBack("it has 0".to_owned()))
}

fn computed_at(call: u64, at: Mark) -> ClientInput {
    ran(call, Executed::Append { draft: Draft::default(), at: Some(at) })
}

fn stopped_at(to: u64, why: NotApplied) -> ClientInput {
    let attachment = Attachment { partition: P, number: 1 };
    ClientInput::Applied { attachment, mark: mark(to), failure: Some(why) }
}

/// A client whose application has applied three transactions.
fn with_three_applied() -> Rig {
    let mut rig = Rig::ready();
    rig.feed(1, 1, 0, &[(OTHER, 0), (OTHER, 1), (OTHER, 2)]);
    rig.turn([applied(3)]);
    rig
}

#[test]
fn a_context_that_read_older_state_is_sent_with_the_older_mark() {
    let mut rig = with_three_applied();
    let calls = [rig.submit(), rig.submit()];
    assert_eq!(rig.turn(calls), ["execute c1 at 2", "execute c2 at 2"]);
    let told = rig.turn([computed_at(1, mark(1)), computed_at(2, mark(9))]);
    assert_eq!(told, [r#"#1 append m1 e1 ["0@0", "1@2"]"#], "never newer than what was applied");
    assert_eq!(rig.conflict(1, 1, 0, 1), ["c1 met 1"], "it is applied, and was not read");
    let told = rig.after(seconds(1));
    assert!(told.contains(&"execute c1 at 2".to_owned()), "there was time to catch up: {told:?}");
}

#[test]
fn contexts_are_executed_again_after_the_database_reverts() {
    let mut rig = with_three_applied();
    let sent = rig.append();
    let calls = [rig.submit(), rig.submit(), rig.submit()];
    rig.turn([sent]);
    rig.turn(calls);
    let told = rig.turn([found_it_back(2)]);
    assert_eq!(told, [WENT_BACK, "#1 unmount m1", "detach", "begin 2"]);
    // The other contexts may have read the lost state. One reports that late, and the other does not notice.
    assert_eq!(rig.turn([found_it_back(3), executed(4)]), NOTHING);
    let told = rig.turn([began(2, Ok(mark(1)))]);
    assert_eq!(told, ["attached at 0"]);
    let told = rig.after(seconds(1));
    assert!(told.contains(&"#1 mount m2 g1 after 0 credit 4194304".to_owned()), "{told:?}");
    rig.mounted(1, 2, 1);
    // The append that was already sent is decided by the feed, as usual.
    let told = rig.feed(1, 2, 1, &[(OTHER, 1), (OTHER, 2), (ME, 0)]);
    assert_eq!(told, ["apply 1..=3 own [3=c1]"]);
    let told = rig.make_ready(1, 2, 1, 4);
    assert_eq!(told, ["execute c2 at 0", "execute c3 at 0", "execute c4 at 0"]);
}

#[test]
fn the_feed_restarts_when_applying_finds_that_the_database_reverted() {
    let mut rig = Rig::ready();
    rig.feed(1, 1, 0, &[(OTHER, 0), (OTHER, 1)]);
    let why = NotApplied::WentBack("it has 0".to_owned());
    let told = rig.turn([stopped_at(1, why)]);
    assert_eq!(told, [WENT_BACK, "#1 unmount m1", "detach", "begin 2"]);
    // Another instance may have advanced the database beyond what this client had applied.
    let call = rig.append();
    rig.turn([call]);
    assert_eq!(rig.turn([began(2, Ok(mark(5)))]), ["attached at 4"]);
}

#[test]
fn a_sent_append_ends_in_doubt_if_the_restarted_feed_may_skip_it() {
    let mut rig = with_three_applied();
    let calls = [rig.append(), rig.submit()];
    rig.turn(calls);
    rig.turn([found_it_back(2)]);
    let told = rig.turn([began(2, Ok(mark(5)))]);
    assert_eq!(told, ["c1 in doubt: 0 after 2", "attached at 4"]);
}

#[test]
fn calls_wait_while_a_transaction_is_left_to_a_newer_application_version() {
    let mut rig = Rig::ready();
    assert_eq!(rig.feed(1, 1, 0, &[(OTHER, 0), (OTHER, 1)]), ["apply 0..=1 own []"]);
    let left = || NotApplied::LeftToNewer("refunded".to_owned());
    let why = "transaction 1 is left to a newer version of the application: refunded";
    let told = rig.turn([stopped_at(1, left())]);
    let warning =
        format!("report Warning: {why}; appends wait until a newer instance has applied it");
    assert_eq!(told, [warning]);
    let calls = [rig.append(), rig.submit()];
    assert_eq!(rig.turn(calls), NOTHING);
    let told = rig.after(seconds(1));
    assert!(told.contains(&"apply 1..=1 own []".to_owned()), "{told:?}");
    assert_eq!(rig.turn([stopped_at(1, left())]), NOTHING, "it was reported");
    rig.after(seconds(1));
    assert_eq!(
        rig.turn([applied(2)]),
        [
            "report Info: a newer version of the application has applied what was left to it",
            "execute c2 at 1",
            r#"#1 append m1 e1 ["0@none"]"#,
        ]
    );
}

#[test]
fn calls_that_wait_for_a_newer_application_version_time_out() {
    let mut rig = Rig::ready();
    rig.feed(1, 1, 0, &[(OTHER, 0)]);
    let call = rig.submit();
    rig.turn([stopped_at(0, NotApplied::LeftToNewer("refunded".to_owned())), call]);
    let mut told = Vec::new();
    for _ in 0..31 {
        rig.received(1, &waltz_protocol::wire::Message::Pong, bytes::Bytes::new());
        told.extend(rig.after(seconds(1)));
    }
    let failed = told.iter().find(|told| told.starts_with("c1 failed"));
    assert!(failed.is_some_and(|told| told.contains("newer version")), "{told:?}");
}
