//! The explorer of entities. It runs several real machines against a model of the log, with conflicts, limits, outages and
//! failing application code, and an oracle checks every commit and every answer.
//!
//! A run plays a script (`script.rs`). Random scripts come from `scenarios.rs`. The scripts in `transcripts/` are fixed,
//! and list all that happens after each command.

mod bank;
mod callers;
mod driver;
mod log;
mod oracle;
mod scenarios;
mod script;
mod transcripts;
mod world;

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::panic::catch_unwind;

use scenarios::Scenario;
use waltz_entities::planted::EntityBug;
use waltz_protocol::planted::{Planted, PlantedBug};
use world::Coverage;

/// How many seeds of each scenario every test run plays.
const SEEDS: u64 = 30;
/// One of so many seeds has to find a planted bug.
const SEEDS_PER_BUG: u64 = 100;

/// A set of runs fails unless it has seen each of these.
const RARE_EVENTS: &[&str] = &[
    "a blocked entity",
    "a busy server",
    "a call that gives up",
    "a cancellation",
    "a careful run",
    "a claim",
    "a claim given up",
    "a close",
    "a dead claimant",
    "a decision over the limit",
    "a failed condition",
    "a job's conflict",
    "a refused append",
    "a refused type",
    "a rejection",
    "a repair",
    "a repeat",
    "a reused name",
    "a split",
    "a timeout",
    "a timeout in doubt",
    "an append in doubt",
    "an outage",
    "an overload",
    "an uncopyable history",
    "an uncopyable result",
];

/// Each planted bug, the scenario that finds it, and words of the violation that it causes.
const DETECTIONS: &[(EntityBug, Scenario, &str)] = &[
    (EntityBug::EntityReadsStale, Scenario::Distant, "could not get alone"),
    (EntityBug::EntityRefusesStale, Scenario::Distant, "Overdraft)), which it could not get alone"),
    (EntityBug::EntityAnswersEarly, Scenario::Calm, "could not get alone"),
    (EntityBug::EntityReadsUnlocked, Scenario::Distant, "could not get alone"),
    (EntityBug::EntityTimeoutHidesAppend, Scenario::Distant, "TimedOut"),
    (EntityBug::EntityAppendsWithdrawn, Scenario::Crowd, "differs from the changes"),
    (EntityBug::EntityClaimIsShort, Scenario::SlowInstances, "its turn"),
    (EntityBug::EntityClaimNeverEnds, Scenario::DeadClaimant, "never ends"),
    (EntityBug::EntityJobLosesPlace, Scenario::BusyJobs, "its turn"),
    (EntityBug::EntitySharesRefusal, Scenario::Calm, "TooLong)), which it could not get alone"),
    (EntityBug::EntityCommitsUncopyable, Scenario::Calm, "alone it gives Err(Failed(Uncopyable"),
    (EntityBug::EntityRepeatsNameInRound, Scenario::Names, "alone it gives Err(Re"),
    (EntityBug::EntityTrustsOldSearch, Scenario::Names, "alone it gives Err(Re"),
    (EntityBug::EntityRepeatsStale, Scenario::Names, "could not get alone"),
    (EntityBug::EntitySharesCondition, Scenario::Calm, "alone it gives Err(Failed(Condition"),
    (EntityBug::EntityRestartsForEachRefusal, Scenario::Sharing, "could share a round"),
    (EntityBug::EntityKeepsOldEnd, Scenario::Distant, "could not get alone"),
    (EntityBug::EntityNamesUnlocked, Scenario::Distant, "could not get alone"),
    (EntityBug::EntityIgnoresAttachedChange, Scenario::Calm, "alone"),
    (EntityBug::EntitySharesDoubt, Scenario::Storm, "gets Failed(InDoubt"),
    (EntityBug::EntitySharesDeadline, Scenario::Distant, "gets Failed(Expired"),
    (EntityBug::EntityKeepsClaim, Scenario::SlowInstances, "leaves its claim"),
    (EntityBug::EntityNeverGivesUp, Scenario::Hopeless, "its turn"),
    (EntityBug::EntityJobWaitsForItself, Scenario::BusyJobs, "waits for its own"),
];

/// Returns the rare events of a run, or the first rule that it breaks. A panic of a machine counts too.
fn explore(scenario: Scenario, seed: u64, planted: Planted) -> Result<Coverage, String> {
    catch_unwind(|| script::play(&scenario.script(seed), planted, false).1).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default().to_owned()
    })
}

fn assert_no_violation(seeds: Range<u64>) {
    let mut coverage = Coverage::new();
    for scenario in Scenario::ALL {
        for seed in seeds.clone() {
            coverage.extend(explore(scenario, seed, Planted::NONE).unwrap_or_else(|violation| {
                let script = scenario.script(seed);
                panic!(
                    "{scenario:?}, seed {seed}: {violation}\nAs a transcript, this shows each step:\n{script}"
                )
            }));
        }
    }
    let unseen = Vec::from_iter(RARE_EVENTS.iter().filter(|event| !coverage.contains(*event)));
    assert!(unseen.is_empty(), "no run has seen {unseen:?}");
}

#[test]
fn no_rule_is_broken() {
    assert_no_violation(0..SEEDS);
}

#[test]
#[ignore = "minutes: for a change of the rules"]
fn no_rule_is_broken_in_many_more_runs() {
    let first = RandomState::new().hash_one(()) >> 16;
    assert_no_violation(first..first + 1000);
}

#[test]
fn every_planted_bug_is_found() {
    let mut missed = Vec::new();
    for bug in EntityBug::ALL {
        let detection = DETECTIONS.iter().find(|(listed, ..)| PlantedBug::from(*listed) == *bug);
        let (_, scenario, words) = detection.unwrap_or_else(|| panic!("add {bug:?} to DETECTIONS"));
        let shows =
            |seed| explore(*scenario, seed, Planted::bug(*bug)).is_err_and(|it| it.contains(words));
        match (0..SEEDS_PER_BUG).find(|seed| shows(*seed)) {
            Some(seed) => {
                assert_eq!(explore(*scenario, seed, Planted::NONE).err(), None, "without {bug:?}")
            }
            None => missed.push(bug),
        }
    }
    assert!(missed.is_empty(), "{SEEDS_PER_BUG} seeds did not find {missed:?}");
}
