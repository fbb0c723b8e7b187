//! Directed tests of replication sessions, written as scripts of the explorer.

use waltz_core::explorer::play_sessions;
use waltz_core::planted::Planted;

#[track_caller]
fn assert_happens(effects: &[String], wanted: &str) {
    assert!(effects.iter().any(|line| line.starts_with(wanted)), "no {wanted:?} in {effects:#?}");
}

pub(super) fn a_full_replica_set_drops_a_lost_member_to_add_a_new_one(planted: Planted) {
    // Eight members are the maximum, and n7 and n8 are lost.
    let script = "spare n9; open s1 n1 n2 n3 n4 n5 n6; settle; append s1 1; settle; \
                  aim s1 n1 n2 n3 n4 n5 n6 n9; link s1 n9; settle";
    let effects = play_sessions(8, planted, script.split("; "));
    assert_happens(&effects, "s1 commits v3 at 0 = n1 n2 n3 n4 n5 n6 n9");
}

pub(super) fn a_replaced_disk_leaves_while_another_learner_is_away(planted: Planted) {
    // n4 gets a new disk. n6 is to replace n5, and never answers.
    let script = "open s1; settle; append s1 1; settle; swap n4; spare n6; \
                  aim s1 n1 n2 n3 n4 n6; link s1 n4; settle; wait 1000; settle";
    let effects = play_sessions(5, planted, script.split("; "));
    assert_happens(&effects, "s1 commits v2 at 0 = n1 n2 n3 n5 n4");
}

pub(super) fn damage_reported_during_a_repair_starts_no_second_one(planted: Planted) {
    // n2 finds record 2 damaged while n3 has yet to answer the read for the repair of record 0.
    let script = "open s1; settle; append s1 1; settle; append s1 1; settle; append s1 1; settle; \
                  cut s1 n1; rot n2 0; rot n2 2; read s1 0..0; read s1 2..2; run n2; run n2 n3";
    let effects = play_sessions(3, planted, script.split("; "));
    assert_happens(&effects, "n2 -> s1 can't read 0..0 2..2");
    assert_happens(&effects, "n2 -> s1 whole again");
    let repairs: Vec<_> = effects.iter().filter(|it| it.starts_with("s1 -> n2 repair")).collect();
    assert_eq!(repairs, ["s1 -> n2 repair 0..0 of s1", "s1 -> n2 repair 2..2 of s1"]);
}

pub(super) fn a_replica_behind_a_trimmed_set_change_starts_over(planted: Planted) {
    // n4 is added and removed while n3 is away. The log is trimmed when n3 is back and has been sent only record 2.
    let script = "limit window 1; spare n4; open s1 n1 n2 n3; settle; append s1 2; settle; \
                  cut s1 n3; append s1 1; settle; append s1 1; aim s1 n1 n2 n3 n4; link s1 n4; \
                  settle; aim s1 n1 n2 n3; settle; append s1 2; settle; link s1 n3; \
                  deliver s1 n3; sync n3; deliver n3 s1; trim s1 5; run";
    let effects = play_sessions(3, planted, script.split("; "));
    assert_happens(&effects, "n3 writes start over at 5 (v2)");
}

pub(super) fn a_server_blocked_by_a_full_disk_learns_that_it_is_fenced(planted: Planted) {
    // The record of s1 can't commit, so s1 has nothing more to send when s2 takes over.
    let script = "open s1 n1 n2 n3; settle; cut s1 n2; full n1; append s1 1; settle; \
                  open s2 n1 n3; settle; wait 100; run";
    assert_happens(&play_sessions(3, planted, script.split("; ")), "s1 is over");
}
