//! Runs the explorers. Their checks must pass, unless a bug is planted.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::thread;

use waltz_core::explorer::{Simulation, Start, Violation, sessions_story};
use waltz_core::planted::{LeaderBug, Planted, PlantedBug, ReplicaBug, core_bugs};

/// The first violation of so many runs.
fn first_violation(simulation: Simulation, runs: u64, planted: Planted) -> Option<Violation> {
    (0..runs).find_map(|seed| simulation.run(seed, planted).err())
}

/// All violations of so many runs without a planted bug, which are divided among the cores.
fn violations(simulation: Simulation, first: u64, runs: u64) -> Vec<Violation> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let share = |core| {
        let seeds = (first..first + runs).skip(core).step_by(cores);
        Vec::from_iter(seeds.filter_map(|seed| simulation.run(seed, Planted::NONE).err()))
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|core| scope.spawn(move || share(core))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

fn assert_nothing_is_broken(first_seed: u64, times: u64) {
    let found = violations(Simulation::Sessions, first_seed, 1_000 * times);
    if let Some(first) = found.first() {
        panic!("{}\n{found:#?}", sessions_story(first.seed).0.join("\n"));
    }
    for simulation in Simulation::ALL.into_iter().filter(|it| *it != Simulation::Sessions) {
        assert_eq!(violations(simulation, first_seed, 400 * times), [], "{simulation}");
    }
}

#[test]
fn nothing_promised_is_broken() {
    assert_nothing_is_broken(0, 1);
}

#[test]
#[ignore = "minutes: for a change of the protocol"]
fn nothing_promised_is_broken_in_many_more_runs() {
    assert_nothing_is_broken(RandomState::new().hash_one(()) >> 16, 20);
}

/// A rule without an explorer has to show in whole clusters: `sim-tests` demands it.
#[test]
fn every_broken_rule_shows() {
    for bug in core_bugs() {
        let Some(simulation) = Simulation::of(bug) else { continue };
        let violation = first_violation(simulation, 5_000, Planted::bug(bug));
        assert!(violation.is_some(), "5000 runs of {simulation} did not notice {bug:?}");
    }
}

/// All kinds of things happened, and often: what never gets there proves nothing.
fn assert_reached(tallies: impl IntoIterator<Item = BTreeMap<&'static str, u64>>) {
    let mut reached = BTreeMap::new();
    for (kind, count) in tallies.into_iter().flatten() {
        *reached.entry(kind).or_insert(0) += count;
    }
    let kinds = ["caught up", "changed", "committed", "cut", "fenced", "opened", "read"];
    assert!(reached.keys().copied().eq(kinds), "{reached:?}");
    assert!(reached.values().all(|count| *count > 20), "{reached:?}");
}

#[test]
fn the_runs_reach_what_they_are_for() {
    assert_reached((0..50).map(|seed| sessions_story(seed).1));
}

/// Visits every state near each start. More kinds of faults give more states, so their depth is lower.
#[test]
fn every_state_near_a_start_keeps_every_promise() {
    let explore = |start: &Start| {
        let depth = match start.faults {
            _ if start.is_in_round_trips => usize::MAX,
            "none" => 13,
            "a crash and a reset" => 6,
            _ => 7,
        };
        let found = start.explore(Planted::NONE, depth, &|_| true);
        let about = format!("{} with {}", start.name, start.faults);
        if let Some(counterexample) = found.counterexample {
            panic!("{about}:\n{}", counterexample.transcript);
        }
        assert!(found.is_complete || found.depth == depth, "{about}");
        found.tally
    };
    let starts = Start::all();
    // An exploration can take hundreds of megabytes, so only two run at a time.
    let every_other = |first| starts.iter().skip(first).step_by(2).map(explore).collect::<Vec<_>>();
    thread::scope(|scope| {
        let odd = scope.spawn(|| every_other(1));
        assert_reached(every_other(0).into_iter().chain(odd.join().unwrap()));
    });
}

/// The start of this name without faults.
fn start(name: &str) -> Start {
    Start::all().into_iter().find(|start| start.name == name).expect("a start of that name")
}

#[test]
fn an_exploration_says_how_far_it_left_nothing_out() {
    let found = start("open").explore(Planted::NONE, 0, &|_| true);
    assert_eq!((found.depth, found.states, found.is_complete), (0, 1, false));
    // s2 to each node, and an append of s1, lead on from there.
    let found = start("open").explore(Planted::NONE, 1, &|_| true);
    assert_eq!((found.depth, found.states, found.is_complete), (1, 1 + 4, false));
    // It ends among the states that are two steps away.
    let found = start("open").explore(Planted::NONE, 9, &|states| states <= 6);
    assert_eq!((found.depth, found.is_complete), (1, false));
}

/// What shows a broken rule, after so many steps from a start.
#[track_caller]
fn assert_caught(bug: impl Into<PlantedBug>, name: &str, steps: usize, what: &str) {
    let bug = bug.into();
    let found = start(name).explore(Planted::bug(bug), 40, &|_| true);
    let shown = found.counterexample.expect("the broken rule shows");
    assert_eq!(shown.steps, steps, "{}", shown.transcript);
    assert!(shown.transcript.contains("> open s1\n"), "{}", shown.transcript);
    assert!(shown.what.starts_with(what), "{}", shown.transcript);
}

#[test]
fn the_shortest_story_shows_a_broken_rule() {
    assert_caught(ReplicaBug::AcknowledgeBeforeSync, "open", 5, "committed record 0 is on []");
    assert_caught(LeaderBug::QuorumMinusOne, "open", 4, "committed record 0 is on [NodeId(1)]");
    assert_caught(ReplicaBug::SkipPromiseCheck, "tail", 10, "committed record 1 is on [NodeId(1)]");
}

#[test]
fn the_shortest_story_shows_a_broken_rule_of_replica_set_changes() {
    let lost_change = "e1.n1.00000001 commits a set that no quorum has";
    assert_caught(LeaderBug::ChangeBeforeCommitted, "replace", 3, lost_change);
    assert_caught(LeaderBug::CountLearner, "replace", 8, lost_change);
    // This one needs a failover in the middle of the change.
    assert_caught(LeaderBug::TrustStaleSet, "replace", 12, lost_change);
}
