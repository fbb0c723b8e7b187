//! The explorer of workers and schedules. It runs several real machines against a model of the log, with kills, pauses,
//! closes and conflicts, and an oracle checks every commit and every start of a handler.
//!
//! A run plays a script (`script.rs`). Random scripts come from `scenarios.rs`. The scripts in `transcripts/` are fixed,
//! and list all that happens after each command.

mod handlers;
mod log;
mod oracle;
mod partitions;
mod progress;
mod races;
mod scenarios;
mod schedule;
mod script;
mod transcripts;
mod world;

use std::hash::{BuildHasher, RandomState};
use std::panic::catch_unwind;

use scenarios::Scenario;
use waltz_protocol::planted::{Planted, PlantedBug};
use waltz_workers::planted::WorkerBug;

/// How many seeds of each scenario every test run plays.
const SEEDS: u64 = 10;
/// One of so many seeds has to find a planted bug.
const SEEDS_PER_BUG: u64 = 30;

/// Each planted bug, the scenario that finds it, and words of the violation that it causes.
const DETECTIONS: &[(WorkerBug, Scenario, &str)] = &[
    (WorkerBug::CommitLostJob, Scenario::Storm, "has two results"),
    (WorkerBug::JobsOutOfOrder, Scenario::Storm, "overtakes an earlier job"),
    (WorkerBug::FireTimerEarly, Scenario::Storm, "fires before its deadline"),
    (WorkerBug::CompleteCancelledTimer, Scenario::Storm, "although it is cancelled"),
    (WorkerBug::TrimUnfinishedJobs, Scenario::Storm, "retention may trim"),
    (WorkerBug::CheckpointDropsTimers, Scenario::Storm, "lacks timer"),
    (WorkerBug::DeliverMessageTwice, Scenario::Storm, "is delivered twice"),
    (WorkerBug::JobChangesStaleEntity, Scenario::Storm, "overwrites a change"),
    (WorkerBug::ImportedEventIsJob, Scenario::Storm, "although it is no job"),
    (WorkerBug::SkipResultTrial, Scenario::Trials, "the database refuses"),
    (WorkerBug::SubmitResultOfLostJob, Scenario::Trials, "has two results"),
    (WorkerBug::TriedResultIgnoresHandlerMark, Scenario::Trials, "overwrites a change"),
    (WorkerBug::StartBeforeApply, Scenario::Databases, "is applied"),
    (WorkerBug::TrustDatabase, Scenario::Databases, "had gone back"),
    (WorkerBug::ConflictForEver, Scenario::AwkwardJobs, "neither finished nor parked"),
    (WorkerBug::RetryWhileStuck, Scenario::AwkwardJobs, "ever more threads"),
    (WorkerBug::RetryFinalFailure, Scenario::AwkwardJobs, "final failure"),
    (WorkerBug::ParkExhaustedJob, Scenario::Exhaustion, "a function would end it"),
    (WorkerBug::ForgetExhaustion, Scenario::Exhaustion, "after its attempts were used up"),
    (WorkerBug::PartInheritsFailures, Scenario::Parts, "failures of an earlier one"),
    (WorkerBug::PartLeavesNoTrace, Scenario::Parts, "repeats or skips a part"),
    (WorkerBug::PassOverAddedChange, Scenario::AddedChange, "done without"),
    (WorkerBug::UnreadableUsesAttempt, Scenario::NewChanges, "uses an attempt"),
    (WorkerBug::UnreadableKeepsSlot, Scenario::NewChanges, "neither finished nor parked"),
    (WorkerBug::CheckpointIgnoresItsSize, Scenario::ManyFailures, "outweighs"),
    (WorkerBug::IgnoreCrashes, Scenario::Poison, "keeps killing"),
    (WorkerBug::IsolationKeepsJobs, Scenario::Poison, "during an isolation"),
    (WorkerBug::RetryInOneProcess, Scenario::BrokenProcess, "although it can succeed"),
    (WorkerBug::BorrowerLendsBack, Scenario::Joins, "stands still"),
    (WorkerBug::JobWaitsForRest, Scenario::SharedDatabase, "stands still"),
    (WorkerBug::OrderByFirstEntity, Scenario::Transfers, "overtakes an earlier job"),
    (WorkerBug::CloseIsCrash, Scenario::Deployment, "is evicted although"),
    (WorkerBug::CloseDropsTriedResult, Scenario::Deployment, "loses a result"),
    (WorkerBug::EveryJoinCallsRoll, Scenario::Crowd, "nearly every join"),
    (WorkerBug::RevertDefinition, Scenario::Rollback, "reverts the definition"),
    (WorkerBug::BackdateDefinition, Scenario::Rollback, "although it is no job"),
    (WorkerBug::UnknownEventIsWork, Scenario::Rollback, "keep appending"),
    (WorkerBug::MessageIdFromDelivery, Scenario::Restore, "idempotency key"),
    (WorkerBug::ScheduleSkipsMissedRuns, Scenario::ScheduleOutages, "not on the schedule"),
    (WorkerBug::ResumeMakesUpPause, Scenario::ScheduleOutages, "not on the schedule"),
    (WorkerBug::TrustOldScheduler, Scenario::ScheduleOutages, "not on the schedule"),
    (WorkerBug::ScheduleKeepsOldTimer, Scenario::ScheduleReleases, "not on the schedule"),
    (WorkerBug::RestartRevertsSchedule, Scenario::ScheduleReleases, "reverts the schedule"),
];

/// The first rule that a run breaks. A panic of a machine counts too.
fn violation(scenario: Scenario, seed: u64, planted: Planted) -> Option<String> {
    let panic = catch_unwind(|| script::play(&scenario.script(seed), planted, false)).err()?;
    let text = panic.downcast_ref::<String>().map(String::as_str);
    Some(text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default().to_owned())
}

fn assert_no_violation(seeds: std::ops::Range<u64>) {
    for scenario in Scenario::ALL {
        for seed in seeds.clone() {
            if let Some(violation) = violation(scenario, seed, Planted::NONE) {
                let script = scenario.script(seed);
                panic!(
                    "{scenario:?}, seed {seed}: {violation}\nAs a transcript, this shows each step:\n{script}"
                );
            }
        }
    }
}

#[test]
fn no_rule_is_broken() {
    assert_no_violation(0..SEEDS);
}

#[test]
fn an_exhausted_job_may_be_parked_when_its_process_is_killed() {
    for seed in [45, 1_052_728_640] {
        assert_eq!(violation(Scenario::Exhaustion, seed, Planted::NONE), None);
    }
}

#[test]
fn a_log_of_timers_gets_checkpoints() {
    let timers = (0..400).map(|key| format!("> timer t{key} after=900000\n> run for=5\n"));
    let script = format!("> world\n> start a\n{}> expect replay=150", String::from_iter(timers));
    script::play(&script, Planted::NONE, false);
}

#[test]
#[ignore = "minutes: for a change of the rules"]
fn no_rule_is_broken_in_many_more_runs() {
    let first = RandomState::new().hash_one(()) >> 16;
    assert_no_violation(first..first + 30 * SEEDS);
}

#[test]
fn every_planted_bug_is_found() {
    let mut missed = Vec::new();
    for bug in WorkerBug::ALL {
        let detection = DETECTIONS.iter().find(|(listed, ..)| PlantedBug::from(*listed) == *bug);
        let (_, scenario, words) = detection.unwrap_or_else(|| panic!("add {bug:?} to DETECTIONS"));
        let shows = |seed| {
            violation(*scenario, seed, Planted::bug(*bug)).is_some_and(|it| it.contains(words))
        };
        match (0..SEEDS_PER_BUG).find(|seed| shows(*seed)) {
            Some(seed) => {
                assert_eq!(violation(*scenario, seed, Planted::NONE), None, "without {bug:?}")
            }
            None => missed.push(bug),
        }
    }
    assert!(missed.is_empty(), "{SEEDS_PER_BUG} seeds did not find {missed:?}");
}
