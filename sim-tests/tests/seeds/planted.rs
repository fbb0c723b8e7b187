//! Checks every row of `tests/planted.txt`: its run or test must pass without the bug, and must notice the bug.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::panic::catch_unwind;
use std::sync::Mutex;

use waltz_core::explorer::Simulation;
use waltz_core::planted::{Planted, PlantedBug};
use waltz_sim_tests::planted::all_bugs;
use waltz_sim_tests::{
    Outcome, Overrides, Proof, Request, SeedProof, Symptom, parse_proofs, run, sweep,
};

use crate::directed;

const TABLE: &str = "sim-tests/tests/planted.txt";

fn proofs() -> Vec<(PlantedBug, Proof)> {
    let table = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/planted.txt"));
    let proofs = table.map_err(|error| error.to_string()).and_then(|table| parse_proofs(&table));
    proofs.unwrap_or_else(|error| panic!("{TABLE}: {error}"))
}

/// `core/tests/simulations.rs` tests the bugs that have a component simulation.
#[test]
fn every_planted_bug_has_a_row_or_a_component_simulation() {
    let bugs = all_bugs();
    let names: BTreeSet<_> = bugs.iter().map(|bug| bug.name()).collect();
    assert_eq!(names.len(), bugs.len(), "two crates have a planted bug of the same name");
    let with_row: Vec<_> = proofs().into_iter().map(|(bug, _)| bug).collect();
    let is_untested = |bug: &PlantedBug| Simulation::of(*bug).is_none() && !with_row.contains(bug);
    let untested: Vec<_> = bugs.into_iter().filter(is_untested).collect();
    assert!(untested.is_empty(), "no test detects {untested:?}: add a row to {TABLE}");
}

#[test]
fn every_row_passes_without_its_bug_and_detects_it() {
    let rows = proofs();
    let check = |index| match &rows[index as usize] {
        (bug, Proof::Seed(proof)) => check_seed(*bug, proof),
        (bug, Proof::Directed) => check_directed(*bug),
    };
    let results = sweep(0..rows.len() as u64, check, |_| false);
    let errors: Vec<_> = results.into_values().filter_map(Result::err).collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

/// Tries the row's seed. If a change of the traces has made it useless, searches for another one and prints the new row.
fn check_seed(bug: PlantedBug, proof: &SeedProof) -> Result<(), String> {
    let SeedProof { symptom, seed, limit, overrides } = proof;
    if seed < limit && detects(bug, proof, *seed)? {
        return Ok(());
    }
    let is_decisive = |result: &Result<bool, String>| *result != Ok(false);
    for (seed, result) in sweep(0..*limit, |seed| detects(bug, proof, seed), is_decisive) {
        if result? {
            let row = format!("{:28}{symptom:9}{seed:5}{limit:7}  {overrides}", format!("{bug:?}"));
            // The test harness would hide `eprintln!`.
            let _ = writeln!(std::io::stderr(), "update this row of {TABLE}:\n{}", row.trim_end());
            return Ok(());
        }
    }
    Err(format!("no seed below {limit} detects {bug:?} any more: change its scenario in {TABLE}"))
}

/// Whether a seed shows the symptom with the bug. It is an error if the seed also fails without the bug.
fn detects(bug: PlantedBug, proof: &SeedProof, seed: u64) -> Result<bool, String> {
    let request = Request { overrides: proof.overrides.clone(), ..Request::new(seed) };
    let broken = run(Request { planted: Planted::bug(bug), ..request.clone() });
    if proof.symptom == Symptom::Fails && broken.violations.is_empty() {
        return Ok(false);
    }
    let correct = run_without_bug(&request);
    if !correct.violations.is_empty() {
        let (violations, replay) = (correct.violations, request.replay());
        return Err(format!("even without {bug:?}: {violations:#?}\nreplay with: {replay}"));
    }
    Ok(proof.symptom == Symptom::Fails || broken.summary.trace != correct.summary.trace)
}

/// Many rows share a seed and a scenario, so the outcomes are cached.
fn run_without_bug(request: &Request) -> Outcome {
    static OUTCOMES: Mutex<BTreeMap<(u64, Overrides), Outcome>> = Mutex::new(BTreeMap::new());
    let outcomes = || OUTCOMES.lock().expect("nothing panics with the lock held");
    let key = (request.seed, request.overrides.clone());
    let cached = outcomes().get(&key).cloned();
    cached.unwrap_or_else(|| {
        let outcome = run(request.clone());
        outcomes().insert(key, outcome.clone());
        outcome
    })
}

fn check_directed(bug: PlantedBug) -> Result<(), String> {
    let test = directed::test_of(bug).ok_or(format!("directed.rs has no test for {bug:?}"))?;
    let passes = |planted| catch_unwind(|| test(planted)).is_ok();
    match (passes(Planted::NONE), passes(Planted::bug(bug))) {
        (true, false) => Ok(()),
        (true, true) => Err(format!("the directed test of {bug:?} does not detect it any more")),
        (false, _) => Err(format!("the directed test of {bug:?} fails even without the bug")),
    }
}
