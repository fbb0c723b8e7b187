//! Golden tests of the replication protocol. Each transcript lists the commands of a scenario and all of their effects.
//!
//! After a change of the protocol, `cargo test -p waltz-explorer rewrite -- --ignored` writes
//! down the present effects of the commands; the diff shows what has changed.

use super::script::{check, rewritten};

macro_rules! transcripts {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                check(include_str!(concat!("transcripts/", stringify!($name), ".txt")));
            }
        )*

        #[test]
        #[ignore = "it writes into the sources"]
        #[expect(clippy::disallowed_methods, reason = "a tool, not a machine")]
        fn rewrite() {
            let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/sessions/tests/transcripts");
            for (name, transcript) in [
                $((stringify!($name), include_str!(concat!("transcripts/", stringify!($name), ".txt")))),*
            ] {
                let path = format!("{folder}/{name}.txt");
                std::fs::write(path, rewritten(transcript)).expect("the sources can be written");
            }
        }
    };
}

transcripts! {
    first_session
    only_after_sync
    late_replica
    divergence
    source_lost
    fenced
    fenced_loses
    resume
    slow_replica
    quorum_round
    restart
    idle_commit
    other_disk
    failed_read
    double_failover
    stale_completion
    duelling_servers
    hung_replica
    records_in_flight
    repeated_requests
    late_open
    adopted_twice
    moved_read
    round_across_a_reset
    full_window
    ahead_of_the_choice
    lost_vote
    join_lost_in_a_crash
    opened_too_late
    late_requests
    replaced
    learner_does_not_count
    replaced_while_learning
    replaced_half_added
    replaced_change_lost
    replaced_before_removal
    trimmed
    damage_found_beside_a_repair
    damage_repaired
    suspect
    recovered_by_force
    overtaken
    trimmed_while_repaired
    full_disks
    trimmed_while_full
    trimmed_while_opening
    damage_trimmed
    left_behind_while_repaired
    emptied_does_not_vote
    emptied_votes_in_later_set
    overtaken_while_full
}

/// The survivor does not know yet that its last record is committed, so no low-water mark protects that.
#[test]
fn a_session_of_replicas_that_were_given_up_cuts_nothing_from_the_survivor() {
    let recovery = include_str!("transcripts/recovered_by_force.txt");
    let comeback = "> stop s2\n> open s3 n2 n3\n> settle\n> link s3 n1\n> run\n> show\n";
    let played = rewritten(&format!("{recovery}{comeback}"));
    assert!(played.contains("the chosen log was given up"), "{played}");
    assert!(played.contains("n1: promise s3, normal s2, log s1@0 s2@3 to 3"), "{played}");
}
