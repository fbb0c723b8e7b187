//! Runs seed ranges and regression seeds, which must pass, and planted bugs, which must be detected.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::Command;

use waltz_core::explorer::Simulation;
use waltz_core::partition::retention::RetentionConfig;
use waltz_core::planted::{Planted, PlantedBug};
use waltz_sim_tests::{
    ArchiveUse, ENTITY_BUGS, FaultKind, JOB_BUGS, KAFKA_BUGS, Outcome, Overrides, PINNED,
    RESTORE_BUGS, Request, WorkloadKind, assert_all_hold, run, sweep,
};

/// Seeds that found a bug, put back for the purpose, when they were kept; and which.
const FOUND: [(u64, &str); 9] = [
    (5, "a controller that waits for a slow disk kept its node's loop spinning"),
    (85, "a question to a former owner got lost when its connection was no longer needed"),
    (127, "the same, for another client"),
    (160, "the same, and a flush waited for ever"),
    (346, "what an instance was not fed, and its shared database knew, was trimmed: it gave up"),
    (1159, "a full replica set with two lost members could not be changed any more"),
    (1496, "damage that was reported beside a repair started one more repair each time"),
    (1507, "a full replica set again"),
    (319_324, "a joined replica that lagged was sent records past a change that was trimmed"),
];

/// Seeds that have found a bug with the plans of today.
const FOUND_SINCE: [(u64, &str); 5] = [
    (105_217, "a node that reached no other one took a partition back"),
    (106_904, "the metadata moved to a node that did not know the intended number of partitions"),
    (
        109_143,
        "a node took a coordinator for found that it had not asked again, and never registered",
    ),
    (109_962, "a coordinator whose disk was full did not learn that another one had taken over"),
    (121_089, "an operator removed one of the two disks that briefly stored the metadata"),
];

/// The rules of the marks table.
const OF_DATABASES: [PlantedBug; 5] = [
    PlantedBug::ClaimAnyMark,
    PlantedBug::MarkBeforeApply,
    PlantedBug::SkipSavepointCheck,
    PlantedBug::TrustLostCommit,
    PlantedBug::IgnoreCaughtDeadlock,
];

const OF_GROUPS: [PlantedBug; 5] = [
    PlantedBug::SplitGroup,
    PlantedBug::CheckLastOfGroup,
    PlantedBug::TrimInsideGroup,
    PlantedBug::IgnoreDigests,
    PlantedBug::SkipRequestSearch,
];

/// The request for each seed, with the overrides that `--set` would give.
fn with(overrides: &str) -> impl Fn(u64) -> Request + Sync {
    let overrides: Overrides = overrides.parse().expect("the overrides are known");
    move |seed| Request { overrides: overrides.clone(), ..Request::new(seed) }
}

#[track_caller]
fn assert_caught(bug: PlantedBug, seeds: u64, request: impl Fn(u64) -> Request + Sync) {
    let planted = Planted::bug(bug);
    let notices = |seed| !run(Request { planted, ..request(seed) }).violations.is_empty();
    if known_seed(bug).is_some_and(|seed| seed < seeds && notices(seed)) {
        return;
    }
    let found =
        sweep(0..seeds, notices, |noticed| *noticed).into_iter().find(|(_, noticed)| *noticed);
    let Some((seed, _)) = found else { panic!("{seeds} seeds did not notice {bug:?}") };
    // The test harness would hide `eprintln!`.
    let _ = writeln!(std::io::stderr(), "add this to sim-tests/tests/planted.txt: {bug:?} {seed}");
}

/// The seed that caught a planted bug last time. Trying it first usually saves the search.
fn known_seed(bug: PlantedBug) -> Option<u64> {
    let name = format!("{bug:?} ");
    include_str!("planted.txt").lines().find_map(|line| line.strip_prefix(&name)?.parse().ok())
}

#[test]
fn two_thousand_seeds_keep_every_promise() {
    let outcomes = assert_all_hold(0..2_000, Request::new);
    assert_archives_are_read_and_fail(&outcomes);
    assert_servers_trim_and_wait_for_consumers(&outcomes);
}

#[test]
fn seeds_that_find_a_bug_keep_every_promise() {
    for (seed, story) in FOUND {
        // They were found when every coordinator was embedded, nothing was archived, servers trimmed nothing, and
        // only operators replaced disks.
        let (outside, archive, retention, calm) = (Some(0), Some(0), Some(0), Some(0));
        let heal_ms = Some(0);
        let overrides =
            Overrides { outside, archive, retention, calm, heal_ms, ..Overrides::default() };
        let request = Request { overrides, ..Request::new(seed) };
        let violations = run(request).violations;
        assert!(violations.is_empty(), "seed {seed} ({story}): {violations:#?}");
    }
    for (seed, story) in FOUND_SINCE {
        let violations = run(Request::new(seed)).violations;
        assert!(violations.is_empty(), "seed {seed} ({story}): {violations:#?}");
    }
}

#[test]
fn each_planted_bug_is_caught_within_two_hundred_seeds() {
    for bug in [
        PlantedBug::AcknowledgeBeforeSync,
        PlantedBug::QuorumMinusOne,
        PlantedBug::CutToLowWater,
        PlantedBug::JoinAnywhere,
        PlantedBug::ResumeBlindly,
        PlantedBug::CopyAsOwn,
        PlantedBug::DuplicateRequest,
        PlantedBug::ResolveUndecided,
        PlantedBug::WithdrawSent,
    ] {
        assert_caught(bug, 200, Request::new);
    }
}

#[test]
fn rules_without_a_smaller_simulation_show_in_clusters() {
    // Nodes miss a dead one before its lease ends, and say so; the conformance suite shows that leases end.
    // The others show where operators, several logs, searches or archivers are at work, in tests of their own here.
    let elsewhere = [
        PlantedBug::LeaseForEver,
        PlantedBug::JoinStrangers,
        PlantedBug::KeepLogName,
        PlantedBug::ReuseLogName,
        PlantedBug::ShareProcess,
        PlantedBug::ConditionSeesNewest,
        PlantedBug::ApplyPartOfGroup,
        PlantedBug::SearchSkipsTrimmed,
        PlantedBug::DropReceipt,
        PlantedBug::SkipUndecided,
        PlantedBug::SkipUnindexed,
        PlantedBug::SearchWithoutRound,
        PlantedBug::ResumeAtLogEnd,
        PlantedBug::KeepDoubles,
        PlantedBug::TrimUnarchived,
        PlantedBug::TrimBeforeArchive,
        PlantedBug::ConsumerMovesHold,
        PlantedBug::CopyAfterAnything,
    ];
    let shown = |bug: &PlantedBug| {
        Simulation::of(*bug).is_none()
            && !elsewhere.contains(bug)
            && !OF_GROUPS.contains(bug)
            && !OF_DATABASES.contains(bug)
            && !ENTITY_BUGS.contains(bug)
            && !JOB_BUGS.contains(bug)
            && !RESTORE_BUGS.contains(bug)
            && !KAFKA_BUGS.contains(bug)
    };
    for bug in PlantedBug::ALL.into_iter().filter(shown) {
        assert_caught(bug, 200, Request::new);
    }
}

#[test]
fn histories_are_complete_and_conditions_are_exact() {
    use PlantedBug::{ConditionSeesNewest, SearchSkipsTrimmed, SearchWithoutRound};

    assert_all_hold(0..300, with("histories=1"));
    for bug in [ConditionSeesNewest, SearchSkipsTrimmed, SearchWithoutRound] {
        // About one seed in a hundred has a replaced server that is still asked.
        assert_caught(bug, 1_000, with("histories=1"));
    }
}

#[test]
fn receipts_decide_appends_as_the_feed_would() {
    assert_all_hold(0..100, with("writers=1"));
    for bug in [PlantedBug::DropReceipt, PlantedBug::SkipUndecided] {
        assert_caught(bug, 200, with("writers=1"));
    }
}

#[test]
fn groups_are_atomic_and_keys_and_request_names_are_exact() {
    assert_all_hold(0..100, with("groups=1,histories=1"));
    // In seed 58, the confirmation of a conflict fails.
    assert_all_hold(40..60, with("groups=1,histories=1,archiving=1"));
    assert_all_hold(0..20, with("groups=1,databases=1"));
    assert_all_hold(0..10, with("groups=1,restores=1"));
    for bug in OF_GROUPS {
        assert_caught(bug, 200, with("groups=1,histories=1"));
    }
    assert_caught(PlantedBug::ApplyPartOfGroup, 20, with("groups=1,databases=1"));
}

#[test]
fn servers_archive_each_record_once_before_they_trim_it() {
    use PlantedBug::{
        ConsumerMovesHold, KeepDoubles, ResumeAtLogEnd, TrimBeforeArchive, TrimUnarchived,
    };

    assert_all_hold(0..200, with("archiving=1"));
    // A server of 0.1.0 (01b2313) feeds records without their times and labels.
    assert_all_hold(356..357, with("archiving=1"));
    assert_all_hold(60..100, with("archiving=1,histories=1"));
    assert_caught(PlantedBug::SkipUnindexed, 200, with("archiving=1,histories=1"));
    for bug in [ResumeAtLogEnd, KeepDoubles, TrimUnarchived, TrimBeforeArchive, ConsumerMovesHold] {
        assert_caught(bug, 200, with("archiving=1"));
    }
}

#[test]
fn a_copy_is_one_original_record_for_record() {
    assert_all_hold(0..100, with("copying=1"));
    assert_caught(PlantedBug::CopyAfterAnything, 20, with("copying=1"));
}

#[test]
fn every_restore_point_restores() {
    let outcomes = assert_all_hold(0..80, with("restores=1"));
    let committed: u64 = outcomes.values().map(|outcome| outcome.summary.committed).sum();
    assert!(committed > 8_000, "only {committed} transactions were committed");
    assert_eq!(run(with("restores=1")(0)), outcomes[&0], "a seed repeats its run");
    // A manifest is listed late during a move; a follower stays ahead of a takeover, or renames a log beside it.
    for seed in [1077, 1163, 1935] {
        assert_all_hold(seed..seed + 1, with("restores=1"));
    }
    for bug in RESTORE_BUGS {
        assert_caught(bug, 300, with("restores=1"));
    }
}

#[test]
fn instances_that_share_a_database_apply_each_transaction_once() {
    let outcomes = assert_all_hold(0..200, with("databases=1"));
    let applied: u64 = outcomes.values().map(|outcome| outcome.summary.committed).sum();
    assert!(applied > 10_000, "only {applied} transactions were applied");
    for bug in OF_DATABASES {
        assert_caught(bug, 200, with("databases=1"));
    }
}

#[test]
fn entities_are_linearizable_and_stay_readable() {
    let outcomes = assert_all_hold(0..25, with("entities=1"));
    let changes: u64 = outcomes.values().map(|outcome| outcome.summary.committed).sum();
    assert!(changes > 2_000, "the entities have only {changes} changes");
    assert_eq!(run(with("entities=1")(0)), outcomes[&0], "a seed repeats its run");
    for bug in ENTITY_BUGS {
        assert_caught(bug, 200, with("entities=1"));
    }
}

#[test]
fn kafka_groups_rebalance_and_never_resume_before_a_commit() {
    let outcomes = assert_all_hold(0..25, with("kafka=1"));
    let commits: u64 = outcomes.values().map(|outcome| outcome.summary.committed).sum();
    assert!(commits > 1_500, "only {commits} commits were acknowledged");
    assert_eq!(run(with("kafka=1")(0)), outcomes[&0], "a seed repeats its run");
    for bug in KAFKA_BUGS {
        assert_caught(bug, 300, with("kafka=1"));
    }
}

#[test]
fn jobs_timers_and_messages_are_completed_exactly_once() {
    let outcomes = assert_all_hold(0..30, with("jobs=1"));
    let results: u64 = outcomes.values().map(|outcome| outcome.summary.committed).sum();
    assert!(results > 1_000, "the jobs have only {results} results");
    assert_eq!(run(with("jobs=1")(0)), outcomes[&0], "a seed repeats its run");
    assert_all_hold(0..8, with("jobs=1,restores=1"));
    for bug in JOB_BUGS {
        assert_caught(bug, 200, with("jobs=1"));
    }
}

#[test]
fn carriers_deliver_every_transfer_once() {
    assert_all_hold(0..15, with("carriers=1"));
    assert_caught(PlantedBug::DeliverMessageTwice, 200, with("carriers=1"));
}

#[test]
fn named_logs_come_and_go_and_none_is_taken_for_another() {
    assert_all_hold(0..300, with("logs=1,calm=0"));
    assert_caught(PlantedBug::ReuseLogName, 300, with("logs=1,calm=0"));
}

#[test]
fn whatever_an_operator_does_nobody_takes_one_history_for_another() {
    assert_all_hold(0..40, with("disasters=1"));
    for bug in [PlantedBug::JoinStrangers, PlantedBug::KeepLogName] {
        assert_caught(bug, 100, with("disasters=1"));
    }
}

#[test]
fn hours_of_operations_lose_nothing_and_leave_nothing() {
    assert_all_hold(0..5, with("hours=3"));
}

#[test]
fn shards_of_a_process_die_together_and_keep_one_replica_of_a_partition() {
    assert_all_hold(0..300, with("shards=1,calm=0"));
    assert_caught(PlantedBug::ShareProcess, 300, with("shards=1,calm=0"));
}

#[test]
fn every_workload_does_real_work() {
    for workload in WorkloadKind::ALL {
        let seed = (0..).find(|seed| {
            let plan = Request::new(*seed).plan();
            plan.workload == *workload && plan.shape.nodes > 1
        });
        let outcome = run(Request::new(seed.expect("some seed has it")));
        let summary = outcome.summary;
        assert!(summary.committed > 10, "{workload:?}: {summary}");
        assert!(summary.operations >= summary.committed, "{workload:?}: {summary}");
        let is_calm = *workload == WorkloadKind::Flood;
        assert!(is_calm || summary.boots > 3, "{workload:?}: {summary}");
    }
}

/// Reads of an archive that nobody makes, or that never fail, would prove nothing.
fn assert_archives_are_read_and_fail(outcomes: &BTreeMap<u64, Outcome>) {
    let (mut used, mut faults, mut runs) = (ArchiveUse::default(), BTreeSet::new(), 0);
    for (seed, outcome) in outcomes.range(400..800) {
        let plan = Request::new(*seed).plan();
        if plan.archive {
            if outcome.summary.archive.records > 0 {
                faults.extend(plan.faults.into_keys());
                runs += 1;
            }
            used += outcome.summary.archive;
        }
    }
    assert!(runs > 40, "records come from the archive in {runs} of 400 runs");
    assert!(used.pieces > 300 && used.reads > 350 && used.records > 1_000, "{used}");
    assert!(used.failed > 35 && used.unanswered > 0, "{used}");
    let never: Vec<_> = FaultKind::ALL.iter().filter(|fault| !faults.contains(fault)).collect();
    assert!(never.is_empty(), "never together with reads of an archive: {never:?}");
}

/// Servers that trim nothing, or consumers that never hold them back, would prove nothing.
fn assert_servers_trim_and_wait_for_consumers(outcomes: &BTreeMap<u64, Outcome>) {
    let (mut trimmed, mut committed, mut runs) = (0, 0, 0);
    for (seed, Outcome { summary, .. }) in outcomes.range(0..120) {
        if Request::new(*seed).plan().retention != RetentionConfig::default() {
            (trimmed, committed) = (trimmed + summary.trimmed, committed + summary.committed);
            runs += usize::from(summary.trimmed > 0);
        }
    }
    assert!(runs > 10, "{runs} runs trim something");
    assert!(trimmed > 200 && trimmed < committed, "{trimmed} of {committed}");
}

#[test]
fn overrides_change_what_they_name() {
    let request =
        Request { overrides: "operations=5,services=1".parse().unwrap(), ..Request::new(1) };
    let outcome = run(request.clone());
    assert_eq!(outcome.violations, [""; 0]);
    assert!(outcome.summary.operations < run(Request::new(1)).summary.operations);
    assert_eq!(run(request).summary, outcome.summary);
}

#[test]
fn one_seed_in_two_processes_gives_one_trace() {
    let trace = || {
        let program = env!("CARGO_BIN_EXE_waltz-sim");
        let output = Command::new(program).args(["--seed", "7", "--trace"]).output();
        let output = output.expect("the simulator runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        output.stdout
    };
    let (one, other) = (trace(), trace());
    assert!(one.len() > 10_000, "a trace has thousands of lines");
    assert!(one == other, "the traces differ");
}

/// Every run of a seed on any machine gives the same trace. Whoever changes the protocol, the plan
/// or the simulator pins the hashes anew, and says why:
/// `cargo run -p waltz-sim-tests --release -- --pin > sim-tests/tests/pinned.txt`
#[test]
fn pinned_seeds_give_the_traces_they_gave() {
    let found: String = PINNED
        .map(|seed| {
            let summary = run(Request::new(seed)).summary;
            format!("{seed} {:016x} {}\n", summary.trace, summary.events)
        })
        .collect();
    assert_eq!(
        found,
        include_str!("pinned.txt"),
        "traces (seed, hash, events) changed; if they should, pin them anew: \
         cargo run -p waltz-sim-tests --release -- --pin > sim-tests/tests/pinned.txt"
    );
}

#[test]
fn five_replicas_lose_two_for_good_are_five_again_and_lose_two_more() {
    let mut committed = 0;
    for (seed, Outcome { summary, .. }) in assert_all_hold(0..100, with("story=1")) {
        assert!(summary.committed > 0, "seed {seed}: {summary}");
        committed += summary.committed;
    }
    assert!(committed > 4_000, "they are at work meanwhile: {committed}");
}
