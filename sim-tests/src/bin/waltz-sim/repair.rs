//! Updates the two files in `tests/` that depend on traces: `pinned.txt`, and the rows of `planted.txt` whose first seeds
//! no longer find their bug.

use std::collections::BTreeMap;
use std::fs;

use waltz_core::planted::PlantedBug;
use waltz_sim_tests::{Proof, SeedProof, parse_proofs, pinned_traces, sweep, with_first_seeds};

const PINNED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/pinned.txt");
const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/planted.txt");

/// How many seeds of a row are tried.
const LONG_SEARCH: u64 = 500;

/// A row keeps its first seed if its search takes at most so many runs. The tests would accept more, but they would
/// repeat the fruitless runs every time.
const TOLERATED_SEARCH: u64 = 3;

/// Repairs the rows of all bugs, or of one. Returns whether each of them detects its bug now.
pub(crate) fn repair(only: Option<PlantedBug>) -> Result<bool, String> {
    let table = fs::read_to_string(TABLE).map_err(|error| format!("{TABLE}: {error}"))?;
    let rows = parse_proofs(&table).map_err(|error| format!("{TABLE}: {error}"))?;
    write(PINNED, &pinned_traces())?;
    let search = |index| match &rows[index as usize] {
        (bug, Proof::Seed(proof)) if only.is_none_or(|only| only == *bug) => {
            new_first_seed(*bug, proof).inspect_err(|error| println!("{error}"))
        }
        _ => Ok(None),
    };
    let results = sweep(0..rows.len() as u64, search, |_| false);
    let failed = results.values().filter(|result| result.is_err()).count();
    let seeds: BTreeMap<_, _> =
        results.into_iter().filter_map(|(index, seed)| Some((index, seed.ok()??))).collect();
    if !seeds.is_empty() {
        write(TABLE, &with_first_seeds(&table, &seeds))?;
    }
    println!("traces are pinned; rows repaired: {}, rows that still fail: {failed}", seeds.len());
    Ok(failed == 0)
}

/// Returns `None` if the row can stay as it is.
fn new_first_seed(bug: PlantedBug, proof: &SeedProof) -> Result<Option<u64>, String> {
    let seed = proof.search(bug, LONG_SEARCH)?.ok_or_else(|| {
        format!("{bug:?}: none of {LONG_SEARCH} seeds detects it: change its scenario in {TABLE}")
    })?;
    let tried = seed - proof.first_seed + 1;
    println!("{bug:?}: detected by seed {seed}, in run {tried} of its search");
    Ok((tried > TOLERATED_SEARCH).then_some(seed))
}

fn write(path: &str, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|error| format!("{path} can't be written: {error}"))
}
