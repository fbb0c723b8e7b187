//! Tests that appends and executed contexts reach the log in the order of their calls.

use waltz_protocol::id::MountId;
use waltz_protocol::wire::{AppendRefusal, Message, MountRefusal, ServerReply};

use super::rig::{ME, OTHER, P, Rig, applied, call_limits, conn, executed, mark, seconds, session};
use crate::{CallId, ClientInput, Draft, Executed};

/// A client whose three appends, which may be resent, are in flight. The mark of each tells them apart.
fn with_three_in_flight() -> Rig {
    let mut rig = Rig::ready();
    let appends = [1, 2, 3].map(|count| ClientInput::Append {
        call: rig.call(),
        partition: P,
        draft: Draft::default(),
        at: Some(mark(count)),
        patience: call_limits(None, Some(5)),
    });
    assert_eq!(rig.turn(appends), [r#"#1 append m1 e1 ["0@0", "1@1", "2@2"]"#]);
    rig
}

fn end_session(rig: &mut Rig) {
    let reason = MountRefusal::SessionEnded;
    rig.reply(1, ServerReply::Unmounted { partition: P, mount: MountId(1), reason });
}

fn mount_again(rig: &mut Rig) {
    rig.after(seconds(1));
    rig.mounted(1, 2, 2);
}

#[test]
fn appends_that_are_refused_one_by_one_are_resent_in_order() {
    for refused in [&[0, 1, 2][..], &[1, 2], &[2]] {
        let mut rig = with_three_in_flight();
        for &first in refused {
            let mount = MountId(1);
            let last = first;
            let reason = AppendRefusal::Stale;
            rig.reply(1, ServerReply::AppendRefused { partition: P, mount, first, last, reason });
        }
        mount_again(&mut rig);
        let told = rig.make_ready(1, 2, 2, 0);
        assert_eq!(told.last().unwrap(), r#"#1 append m2 e2 ["3@0", "4@1", "5@2"]"#, "{refused:?}");
    }
}

#[test]
fn an_append_is_not_resent_after_a_later_one_has_committed() {
    let mut rig = with_three_in_flight();
    end_session(&mut rig);
    mount_again(&mut rig);
    let told = rig.feed(1, 2, 0, &[(ME, 1)]);
    assert_eq!(told[0], "c1 failed: the append got lost when the server changed");
    assert_eq!(rig.make_ready(1, 2, 2, 1), ["c3 lost", r#"#1 append m2 e2 ["3@2"]"#]);
}

#[test]
fn contexts_that_finish_during_a_failover_are_sent_in_order() {
    let mut rig = Rig::ready();
    rig.feed(1, 1, 0, &[(OTHER, 0), (OTHER, 1)]);
    rig.turn([applied(2)]);
    let calls = [rig.submit(), rig.submit(), rig.submit()];
    rig.turn(calls);
    end_session(&mut rig);
    let computed_at = |call, count| ClientInput::Executed {
        call: CallId(call),
        partition: P,
        result: Executed::Append { draft: Draft::default(), at: Some(mark(count)) },
    };
    rig.turn([computed_at(1, 0), computed_at(2, 1)]);
    mount_again(&mut rig);
    // The last context finishes in the same turn in which the mount becomes ready.
    let ready =
        ServerReply::Ready { partition: P, mount: MountId(2), session: session(2), mark: mark(2) };
    let frame = Message::Server(ready).frame();
    let told = rig.turn([ClientInput::Received { conn: conn(1), frame }, executed(3)]);
    assert_eq!(told, [r#"#1 append m2 e2 ["0@none", "1@0", "2@1"]"#]);
}
