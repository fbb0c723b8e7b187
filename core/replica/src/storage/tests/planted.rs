//! Tests the effect of each planted bug on one replica.

use waltz_protocol::planted::Planted;

use super::script::check_planted;
use crate::planted::ReplicaBug;

fn check(bug: ReplicaBug, transcript: &str) {
    check_planted(Planted::bug(bug), transcript);
}

#[test]
fn planted_bug_acknowledges_an_append_before_the_sync() {
    check(
        ReplicaBug::AcknowledgeBeforeSync,
        "> s1 open
           journal create
           journal promise s1
         > s1 adopt nothing
         > s1 join none
           journal join s1
         > s1 append 0..2 committed none
           journal records 0..2 of s1, low water none
           -> s1 acked 2",
    );
}

#[test]
fn planted_bug_answers_open_before_the_sync() {
    check(
        ReplicaBug::PromiseBeforeSync,
        "> s1 open
           journal create
           journal promise s1
           -> s1 opened: normal none, log nothing, low water none",
    );
}

#[test]
fn planted_bug_answers_join_before_the_sync() {
    check(
        ReplicaBug::JoinBeforeSync,
        "> s1 open
           journal create
           journal promise s1
         > s1 adopt nothing
         > s1 join none
           journal join s1
           -> s1 joined
         > sync
           -> s1 opened: normal none, log nothing, low water none
           -> s1 adopted, last none",
    );
}

#[test]
fn planted_bug_accepts_requests_of_a_fenced_session() {
    check(
        ReplicaBug::SkipPromiseCheck,
        "> s1 begins
         > s2 open
           journal promise s2
         > s1 append 0..2 committed none
           journal records 0..2 of s1, low water none
         > s1 confirm 1
           -> s1 confirmed 1
         > sync
           -> s2 opened: normal s1, log nothing, low water none
           -> s1 acked 2",
    );
}

/// A write that was in flight when the higher session opened is acknowledged, but missing from the `Opened` response.
#[test]
fn planted_bug_omits_writes_in_flight_from_the_open_response() {
    check(
        ReplicaBug::OpenBeforeInFlight,
        "> s1 begins with 0..1 committed none
         > s1 append 2..3 committed none
           journal records 2..3 of s1, low water none
         > s2 open
           journal promise s2
         > sync
           -> s1 acked 3
           -> s2 opened: normal s1, log s1@0 to 1, low water none",
    );
}

/// The lower session's acknowledgement goes to the higher session, which has written fewer records to this replica.
#[test]
fn planted_bug_sends_a_stale_acknowledgement_to_the_new_session() {
    check(
        ReplicaBug::StaleCompletion,
        "> s1 begins
         > s1 append 0..1 committed none
           journal records 0..1 of s1, low water none
         > s2 open
           journal promise s2
         > s2 adopt nothing
           journal cut to none
         > sync
           -> s2 opened: normal s1, log s1@0 to 1, low water none
           -> s2 adopted, last none
         > s2 join none
           journal join s2
         > s2 append 0..0 committed none
           journal records 0..0 of s2, low water none
         > sync
           -> s2 acked 1
           -> s2 joined
           -> s2 acked 0",
    );
}

#[test]
fn planted_bug_keeps_records_beyond_the_chosen_log() {
    check(
        ReplicaBug::KeepLongerTail,
        "> s1 begins with 0..4 committed none
         > s2 open
           journal promise s2
         > s2 adopt s1@0 to 2
         > s2 join 2
           journal join s2
         > sync
           -> s2 opened: normal s1, log s1@0 to 4, low water none
           -> s2 adopted, last 2
           -> s2 joined",
    );
}

#[test]
fn planted_bug_truncates_to_the_low_water_mark() {
    check(
        ReplicaBug::CutToLowWater,
        "> s1 begins with 0..4 committed 1
         > s2 open
           journal promise s2
         > s2 adopt s1@0 to 4
           journal cut to 1
         > sync
           -> s2 opened: normal s1, log s1@0 to 4, low water 1
           -> s2 adopted, last 1",
    );
}

#[test]
fn planted_bug_joins_without_having_the_chosen_log() {
    check(
        ReplicaBug::JoinAnywhere,
        "> s2 open
           journal create
           journal promise s2
         > s2 adopt s1@0 to 4
         > s2 join 4
           journal join s2
         > sync
           -> s2 opened: normal none, log nothing, low water none
           -> s2 adopted, last 4
           -> s2 joined",
    );
}

#[test]
fn planted_bug_stores_copied_records_under_the_new_session() {
    check(
        ReplicaBug::CopyAsOwn,
        "> s2 open
           journal create
           journal promise s2
         > s2 adopt s1@0 to 1
         > s2 copy s1 0..1
           journal records 0..1 of s2, low water none
         > s2 join 1
           journal join s2
         > s3 open
           journal promise s3
         > sync
           -> s2 fenced by s3
           -> s3 opened: normal s2, log s2@0 to 1, low water none",
    );
}

#[test]
fn planted_bug_lets_a_suspect_replica_vote() {
    check(
        ReplicaBug::SuspectVotes,
        "> s1 begins with 0..2 3..4 committed 2
         > lose 4
           report Error: the journal lost entries, and nobody can tell which: the replicas of this node are suspect; they only give the records that they still have; replace them by replicas on other disks
         > s2 open
           journal promise s2
         > sync
           -> s2 opened: normal s1, log s1@0 to 2, low water 2",
    );
}

/// Records of session 2 are accepted as a repair of records of session 1.
#[test]
fn planted_bug_accepts_a_repair_with_records_of_another_session() {
    check(
        ReplicaBug::RepairUnchecked,
        "> s1 begins with 0..2 committed none
         > s1 read 0..2 max 10000
         > fail read
           report Error: the run of 3 records from 0 (segment 1, offset 3000) is damaged: they can't be read: input/output error; 0..=2 can't be read here
           -> s1 can't read 0..2
           -> s1 read failed: they can't be read: input/output error
         > s1 repair s2 0..2
           journal repair 0..2 of s1
         > sync
           -> s1 whole again",
    );
}

#[test]
fn planted_bug_trims_uncommitted_records() {
    check(
        ReplicaBug::TrimUncommitted,
        "> s1 open
           journal create
           journal promise s1
         > s1 adopt nothing
         > s1 join none
           journal join s1
         > s1 append 0..4 committed 1
           journal records 0..4 of s1, low water 1
         > s1 trim 3
           journal trim to 3
         > s1 trim 9
           journal trim to 4",
    );
}
