//! Runs a range of seeds of every scenario, without planted bugs. All checks of all runs must pass.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use clap::ValueEnum;
use waltz_core::partition::retention::RetentionConfig;
use waltz_sim_tests::{
    ArchiveUse, Case, EntityCoverage, FaultKind, Outcome, Request, WorkloadKind, assert_all_hold,
    run, run_cached,
};

use crate::with;

/// Whether `WALTZ_TEST_LONG` asks for the full ranges of seeds.
fn is_long() -> bool {
    std::env::var_os("WALTZ_TEST_LONG").is_some_and(|value| !value.is_empty() && value != "0")
}

/// The runs of one scenario, all of which have passed.
struct Runs {
    overrides: &'static str,
    outcomes: BTreeMap<u64, Outcome>,
}

/// Runs the first `short` seeds of a range, or all of them in a long test.
fn assert_passes(overrides: &'static str, short: u64, full_range: Range<u64>) -> Runs {
    let end = if is_long() { full_range.end } else { full_range.start + short };
    let outcomes = assert_all_hold(full_range.start..end, with(overrides));
    Runs { overrides, outcomes }
}

impl Runs {
    /// Checks that the full range commits more than `total` transactions. Single runs vary too much for a bound of their
    /// own, so a short test only has to commit some.
    #[track_caller]
    fn assert_commit_more_than(&self, total: u64) {
        let committed: u64 = self.outcomes.values().map(|outcome| outcome.summary.committed).sum();
        let bound = if is_long() { total } else { 0 };
        assert!(committed > bound, "only {committed} transactions were committed");
    }

    #[track_caller]
    fn assert_first_is_repeatable(&self) {
        let (seed, outcome) = self.outcomes.first_key_value().expect("a seed has run");
        assert_eq!(&run(with(self.overrides)(*seed)), outcome, "a seed repeats its run");
    }
}

#[test]
fn random_workloads_and_faults_break_no_invariant() {
    let Runs { outcomes, .. } = assert_passes("", 30, 0..2_050);
    if is_long() {
        assert_servers_trim_and_wait_for_consumers(&outcomes);
        assert_archives_are_read_and_fail(&outcomes);
    }
}

#[test]
fn searches_are_complete_and_conditional_appends_are_exact() {
    assert_passes("histories", 5, 0..300);
}

#[test]
fn append_only_clients_learn_each_outcome_from_receipts() {
    assert_passes("writers", 3, 0..100);
}

/// The server is lost before its trim reaches any replica, except for one that adopts its log.
#[test]
fn a_refusal_may_name_a_trim_that_a_replica_has_only_adopted() {
    assert_passes("writers", 1, 268_188_818..268_188_819);
}

#[test]
fn calls_keep_their_order_and_refusals_are_true() {
    assert_passes("answers", 4, 0..300);
}

#[test]
fn servers_decide_correctly_while_they_complete_their_lock_tables() {
    assert_passes("window=64,answers", 2, 0..100);
    assert_passes("window=64,atomic-groups,histories", 2, 0..100);
}

#[test]
fn groups_are_atomic_and_keys_and_request_names_are_exact() {
    assert_passes("atomic-groups,histories", 3, 0..100);
    assert_passes("atomic-groups,histories,archiving", 1, 40..60);
    assert_passes("atomic-groups,databases", 1, 0..20);
    assert_passes("atomic-groups,restores", 1, 0..10);
}

#[test]
fn servers_archive_each_record_once_before_they_trim_it() {
    assert_passes("archiving", 3, 0..200);
    assert_passes("archiving,histories", 1, 60..100);
}

#[test]
fn a_copied_log_equals_exactly_one_of_two_rival_originals() {
    assert_passes("copying", 2, 0..100);
}

#[test]
fn every_restore_point_can_be_restored() {
    let runs = assert_passes("restores", 1, 0..80);
    runs.assert_commit_more_than(8_000);
    runs.assert_first_is_repeatable();
}

#[test]
fn an_archive_moves_completely_although_the_store_lists_manifests_late() {
    assert_passes("archive-moves", 1, 0..20);
}

#[test]
fn a_takeover_succeeds_while_followers_keep_copying() {
    assert_passes("takeovers", 1, 0..20);
}

/// A short test runs no seed here, because `planted.txt` has a row for every case.
#[test]
fn every_case_passes() {
    for case in Case::value_variants().iter().filter(|_| is_long()) {
        assert_all_hold(0..10, with(&format!("case={}", case.name())));
    }
}

#[test]
fn instances_that_share_a_database_apply_each_transaction_once() {
    assert_passes("databases", 3, 0..200).assert_commit_more_than(10_000);
}

#[test]
fn a_rebuild_catches_up_holds_back_retention_and_compares_at_equal_marks() {
    assert_passes("rebuilds", 1, 0..20).assert_first_is_repeatable();
}

#[test]
fn tried_decisions_are_serializable_and_fail_alone() {
    let runs = assert_passes("trials", 4, 1..100);
    runs.assert_commit_more_than(5_000);
    runs.assert_first_is_repeatable();
}

#[test]
fn a_read_error_in_the_search_of_a_tried_decision_is_reported_as_an_outage() {
    assert_passes("trials", 1, 103_560_107..103_560_108);
}

#[test]
fn decisions_end_in_time_under_stalls_outages_and_overload() {
    assert_passes("trial-waiting,nodes=1", 17, 0..68);
}

#[test]
fn an_observer_that_has_just_read_an_old_mark_does_not_decide_on_it() {
    assert_passes("trial-waiting,nodes=1", 1, 806_294_992..806_294_993);
}

#[test]
fn trials_keep_a_serial_order_see_through_migrations_and_do_not_affect_each_other() {
    assert_passes("trial-rules,nodes=1", 16, 0..64);
}

#[test]
fn every_call_on_entities_gets_an_answer_that_it_could_have_got_alone() {
    let runs = assert_passes("entities", 3, 0..25);
    let mut coverage = EntityCoverage::default();
    for outcome in runs.outcomes.values() {
        coverage += outcome.summary.entities.expect("the run is on entities");
    }
    assert_eq!(coverage.check(), Ok(()));
    runs.assert_commit_more_than(2_000);
    runs.assert_first_is_repeatable();
}

#[test]
fn a_read_model_equals_its_entities_or_stops_at_a_late_repair() {
    let runs = assert_passes("read-models", 1, 0..25);
    runs.assert_commit_more_than(1_000);
    runs.assert_first_is_repeatable();
}

#[test]
fn a_database_skips_exactly_the_named_transactions_beside_instances_without_the_setting() {
    let runs = assert_passes("skips", 1, 0..15);
    runs.assert_commit_more_than(300);
    runs.assert_first_is_repeatable();
}

#[test]
fn deployments_and_restores_lose_no_event_repeat_no_hook_and_hold_back_retention() {
    let runs = assert_passes("deployments", 12, 0..300);
    runs.assert_commit_more_than(10_000);
    runs.assert_first_is_repeatable();
}

#[test]
fn kafka_groups_rebalance_and_never_resume_before_a_commit() {
    let runs = assert_passes("kafka-groups", 1, 0..25);
    runs.assert_commit_more_than(1_500);
    runs.assert_first_is_repeatable();
}

#[test]
fn kafka_readers_miss_no_record_and_tokens_do_not_disturb_each_other() {
    let runs = assert_passes("kafka-readers", 1, 0..25);
    runs.assert_commit_more_than(500);
    runs.assert_first_is_repeatable();
}

#[test]
fn jobs_timers_and_messages_are_completed_exactly_once() {
    let runs = assert_passes("jobs", 1, 0..30);
    runs.assert_commit_more_than(1_000);
    runs.assert_first_is_repeatable();
    assert_passes("jobs,restores", 1, 0..8);
}

#[test]
fn jobs_survive_deployments_and_a_broken_process() {
    let runs = assert_passes("rollouts", 1, 0..40);
    runs.assert_first_is_repeatable();
}

#[test]
fn awkward_jobs_are_parked_and_all_others_finish() {
    let runs = assert_passes("awkward-jobs", 1, 0..20);
    runs.assert_commit_more_than(400);
    runs.assert_first_is_repeatable();
}

#[test]
fn a_partition_that_misses_a_workers_creation_and_change_runs_no_past_event_of_the_change() {
    assert_passes("awkward-jobs", 1, 348_719_485..348_719_486);
}

#[test]
fn request_names_hold_within_their_window_while_retention_trims() {
    assert_passes("request-names", 1, 0..30).assert_first_is_repeatable();
}

#[test]
fn a_server_with_stale_metadata_causes_no_refusal_of_a_request_name() {
    assert_passes("request-names,nodes=3,replicas=3,outside=1,faults=0,storm_ms=10000", 1, 0..30);
    assert_passes("request-names", 1, 558_605_547..558_605_548);
    assert_passes("request-names", 1, 558_606_049..558_606_050);
}

#[test]
fn killed_and_rival_importers_append_each_row_once() {
    let runs = assert_passes("imports", 1, 0..30);
    runs.assert_commit_more_than(3_000);
    runs.assert_first_is_repeatable();
    assert_passes("imports,archiving", 1, 0..15);
}

#[test]
fn clients_never_confuse_logs_that_are_created_and_deleted() {
    assert_passes("named-logs,never-calm", 4, 0..300);
}

#[test]
fn a_node_that_is_cut_off_leads_no_client_to_the_earlier_log_of_a_name() {
    assert_passes("reused-names,never-calm", 4, 0..100);
}

#[test]
fn an_application_stays_whole_through_the_operators_procedures() {
    assert_passes("product", 3, 0..60);
}

#[test]
fn no_vault_decrypts_after_an_erasure_or_loses_a_key() {
    assert_passes("vault", 8, 0..200).assert_first_is_repeatable();
}

#[test]
fn a_log_exists_as_requested_if_the_coordinator_changes_during_its_creation() {
    assert_passes("vault", 1, 232_228_317..232_228_318);
}

#[test]
fn a_tagged_event_does_not_tell_a_read_model_the_key_of_a_lock() {
    assert_passes("read-models", 1, 756_890_381..756_890_382);
}

#[test]
fn a_repair_or_a_mistake_may_commit_after_its_instance_was_killed() {
    assert_passes("read-models", 1, 664_906_669..664_906_670);
    assert_passes("read-models", 1, 776_671_884..776_671_885);
}

#[test]
fn clients_never_mix_up_histories_after_forced_recoveries_and_restores() {
    assert_passes("disasters", 1, 0..40);
}

#[test]
fn hours_of_operations_lose_no_data_and_leak_no_space() {
    assert_passes(if is_long() { "hours=3" } else { "hours=1" }, 1, 0..5);
}

#[test]
fn shards_of_a_process_die_together_and_keep_one_replica_of_a_partition() {
    assert_passes("shards,never-calm", 4, 0..300);
}

#[test]
fn a_deadline_may_pass_while_a_context_is_told_of_a_conflict() {
    assert_passes("shards,never-calm", 1, 647_637_064..647_637_065);
}

#[test]
fn a_healthy_majority_works_around_nodes_that_stay_sick() {
    assert_passes("sick-minority,nodes=3", 8, 0..200).assert_first_is_repeatable();
    assert_passes("sick-minority,nodes=5", 1, 200..300);
    // In this run, the controller learns of a takeover before it notices the failure itself.
    assert_passes("sick-minority,nodes=3", 1, 5177..5178);
    // In this run, two voters that receive no connections compete for the coordinator.
    assert_passes("sick-minority,nodes=5", 1, 132_635_680..132_635_681);
}

#[test]
fn a_fault_of_all_nodes_makes_no_node_sick() {
    assert_passes("sick-everywhere", 2, 0..100);
}

#[test]
fn five_replicas_survive_the_permanent_loss_of_two_twice() {
    let runs = assert_passes("lost-replicas", 3, 0..100);
    for (seed, Outcome { summary, .. }) in &runs.outcomes {
        assert!(summary.committed > 0, "seed {seed}: {summary}");
    }
    runs.assert_commit_more_than(4_000);
}

#[test]
fn every_workload_commits_transactions_while_nodes_restart() {
    for workload in WorkloadKind::ALL {
        let seed = (0..).find(|seed| {
            let plan = Request::new(*seed).plan();
            plan.workload == *workload && plan.shape.nodes > 1
        });
        let outcome = run_cached(Request::new(seed.expect("some seed has it")));
        let summary = outcome.summary;
        assert!(summary.committed > 10, "{workload:?}: {summary}");
        assert!(summary.operations >= summary.committed, "{workload:?}: {summary}");
        let is_calm = *workload == WorkloadKind::Flood;
        assert!(is_calm || summary.boots > 3, "{workload:?}: {summary}");
    }
}

#[test]
fn overrides_change_the_run() {
    let request =
        Request { overrides: "operations=5,services=1".parse().unwrap(), ..Request::new(1) };
    let outcome = run(request.clone());
    assert_eq!(outcome.violations, [""; 0]);
    assert!(outcome.summary.operations < run_cached(Request::new(1)).summary.operations);
    assert_eq!(run(request).summary, outcome.summary);
}

/// Reads of an archive that nobody makes, or that never fail, would prove nothing.
fn assert_archives_are_read_and_fail(outcomes: &BTreeMap<u64, Outcome>) {
    let mut used = ArchiveUse::default();
    let mut faults = BTreeSet::new();
    let mut runs = 0;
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
    assert!(used.objects > 300 && used.reads > 350 && used.records > 1_000, "{used}");
    assert!(used.failed > 35 && used.unanswered > 0, "{used}");
    let never: Vec<_> = FaultKind::ALL.iter().filter(|fault| !faults.contains(fault)).collect();
    assert!(never.is_empty(), "never together with reads of an archive: {never:?}");
}

/// Servers that trim nothing, or consumers that never hold them back, would prove nothing.
fn assert_servers_trim_and_wait_for_consumers(outcomes: &BTreeMap<u64, Outcome>) {
    let mut trimmed = 0;
    let mut committed = 0;
    let mut runs = 0;
    for (seed, Outcome { summary, .. }) in outcomes.range(0..120) {
        if Request::new(*seed).plan().retention != RetentionConfig::default() {
            trimmed += summary.trimmed;
            committed += summary.committed;
            runs += usize::from(summary.trimmed > 0);
        }
    }
    assert!(runs > 10, "{runs} runs trim something");
    assert!(trimmed > 200 && trimmed < committed, "{trimmed} of {committed}");
}

/// In this seed, the only node is upgraded before it has created the cluster, and is later rolled back.
#[test]
fn a_node_that_has_created_its_cluster_is_not_rolled_back() {
    assert_all_hold(440_158_289..440_158_290, with("databases"));
}
