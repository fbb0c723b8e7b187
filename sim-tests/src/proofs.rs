//! Reads and edits `tests/planted.txt`, the table that says how the tests detect each planted bug, and searches for the
//! seeds of its rows. The file describes its columns.
//!
//! Callers pass the text in, so that an edit of the table does not make Cargo compile the simulator again.

use std::collections::BTreeMap;

use waltz_core::planted::{Planted, PlantedBug};

use crate::plan::Overrides;
use crate::planted::all_bugs;
use crate::run::{Request, run, run_cached};

/// How many seeds of a row the tests try. They miss a bug that one seed in five detects about once in 800 searches.
pub const SHORT_SEARCH: u64 = 30;

/// How the tests detect one planted bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    /// A simulated run detects it.
    Seed(Box<SeedProof>),
    /// A test in `tests/seeds/directed/` steps through the situation.
    Directed,
    /// A test of another package plants it. This is the path of its file in the repository.
    TestedIn(String),
}

/// A scenario whose runs pass without a bug, and often fail with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeedProof {
    /// Where the search begins.
    pub first_seed: u64,
    /// The scenario.
    pub overrides: Overrides,
}

impl SeedProof {
    /// Tries up to `count` seeds, and returns the first whose run fails with the bug.
    ///
    /// # Errors
    /// If that seed also fails without the bug.
    pub fn search(&self, bug: PlantedBug, count: u64) -> Result<Option<u64>, String> {
        let request = |seed| Request { overrides: self.overrides.clone(), ..Request::new(seed) };
        let fails = |seed: &u64| {
            !run(Request { planted: Planted::bug(bug), ..request(*seed) }).violations.is_empty()
        };
        let Some(seed) = (self.first_seed..self.first_seed + count).find(fails) else {
            return Ok(None);
        };
        let violations = run_cached(request(seed)).violations;
        let replay = request(seed).replay();
        match violations.is_empty() {
            true => Ok(Some(seed)),
            false => Err(format!("even without {bug:?}: {violations:#?}\nreplay with: {replay}")),
        }
    }
}

/// Parses the rows of the table. A bug may have several.
///
/// # Errors
/// If a line is malformed, or names an unknown bug.
pub fn parse_proofs(table: &str) -> Result<Vec<(PlantedBug, Proof)>, String> {
    let rows = table.lines().filter(|line| is_row(line));
    rows.map(|line| parse_row(line).map_err(|error| format!("{line:?}: {error}"))).collect()
}

/// Returns the table with new first seeds. The keys of `seeds` are indexes into the result of [`parse_proofs`].
pub fn with_first_seeds(table: &str, seeds: &BTreeMap<u64, u64>) -> String {
    let mut indexes = 0..;
    let edit = |line: &str| {
        let seed = is_row(line).then(|| seeds.get(&indexes.next()?)).flatten();
        match (seed, &Vec::from_iter(line.split_whitespace())[..]) {
            (Some(seed), [bug, _, scenario]) => format!("{bug:27} {seed:<9} {scenario}\n"),
            _ => format!("{line}\n"),
        }
    };
    table.lines().map(edit).collect()
}

fn is_row(line: &str) -> bool {
    !line.is_empty() && !line.starts_with('#')
}

fn parse_row(line: &str) -> Result<(PlantedBug, Proof), String> {
    let mut words = line.split_whitespace();
    let name = words.next().unwrap_or_default();
    let bug = all_bugs().into_iter().find(|bug| bug.name() == name);
    let bug = bug.ok_or("no crate has this planted bug")?;
    let proof = match Vec::from_iter(words)[..] {
        ["directed"] => Proof::Directed,
        ["in", path] => Proof::TestedIn(path.to_owned()),
        [seed, scenario] if let Ok(first_seed) = seed.parse() => {
            Proof::Seed(Box::new(SeedProof { first_seed, overrides: scenario.parse()? }))
        }
        _ => return Err("write `SEED SCENARIO`, `directed` or `in FILE` after the bug".to_owned()),
    };
    Ok((bug, proof))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_first_seed_changes_only_its_row() {
        let kept = "# A comment\n\nLeaseForEver directed\nNeverHeal 0 nodes=3\n";
        let edited = with_first_seeds(&format!("{kept}NeverHeal 0 nodes=5\n"), &[(2, 41)].into());
        assert_eq!(edited, format!("{kept}NeverHeal                   41        nodes=5\n"));
        assert_eq!(parse_proofs(&edited).map(|rows| rows.len()), Ok(3));
    }

    #[test]
    fn malformed_rows_are_refused() {
        for row in ["NoSuchBug directed", "NeverHeal 0", "NeverHeal x nodes=3", "NeverHeal 0 x=1"] {
            assert!(parse_proofs(row).is_err(), "{row}");
        }
    }
}
