//! Checks every row of `tests/planted.txt`: its run or test must pass without the bug, and must notice the bug.

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use waltz_core::explorer::Simulation;
use waltz_core::planted::{Planted, PlantedBug};
use waltz_sim_tests::planted::all_bugs;
use waltz_sim_tests::{Proof, SHORT_SEARCH, SeedProof, parse_proofs, sweep};

use crate::{REPAIR, directed};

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
        (bug, Proof::TestedIn(path)) => check_file(*bug, path),
    };
    let results = sweep(0..rows.len() as u64, check, |_| false);
    let errors: Vec<_> = results.into_values().filter_map(Result::err).collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

fn check_seed(bug: PlantedBug, proof: &SeedProof) -> Result<(), String> {
    proof.search(bug, SHORT_SEARCH)?.map(drop).ok_or_else(|| {
        format!(
            "none of {SHORT_SEARCH} seeds detects {bug:?}: aim its scenario in {TABLE} better, or run `{REPAIR}`"
        )
    })
}

/// The other package runs its test itself, so this only checks that the test still exists.
fn check_file(bug: PlantedBug, path: &str) -> Result<(), String> {
    let source = std::fs::read_to_string(format!("{}/../{path}", env!("CARGO_MANIFEST_DIR")));
    match source.map_err(|error| format!("{path}: {error}"))?.contains(&format!("Bug::{bug:?}")) {
        true => Ok(()),
        false => Err(format!("{path} does not plant {bug:?} any more: change its row in {TABLE}")),
    }
}

fn check_directed(bug: PlantedBug) -> Result<(), String> {
    let test = directed::test_of(bug).ok_or(format!("directed/mod.rs has no test for {bug:?}"))?;
    let passes = |planted| catch_unwind(|| test(planted)).is_ok();
    match (passes(Planted::NONE), passes(Planted::bug(bug))) {
        (true, false) => Ok(()),
        (true, true) => Err(format!("the directed test of {bug:?} does not detect it any more")),
        (false, _) => Err(format!("the directed test of {bug:?} fails even without the bug")),
    }
}
