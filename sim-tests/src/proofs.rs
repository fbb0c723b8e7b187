//! Parses `tests/planted.txt`, the table that says how the tests detect each planted bug. The file describes its columns.
//!
//! Callers pass the text in, so that a new seed in the table does not make Cargo compile the simulator again.

use std::fmt;

use waltz_core::planted::PlantedBug;

use crate::plan::Overrides;
use crate::planted::all_bugs;

/// How the tests detect one planted bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    /// A simulated run detects it.
    Seed(SeedProof),
    /// A test without a seed steps through the situation.
    Directed,
}

/// A simulated run that passes without a bug, and shows a symptom with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeedProof {
    /// What the bug does to the run.
    pub symptom: Symptom,
    /// The seed that showed the symptom last time.
    pub seed: u64,
    /// If that seed no longer does, one of the seeds below this number must.
    pub limit: u64,
    /// The scenario.
    pub overrides: Overrides,
}

/// What a planted bug does to a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Symptom {
    /// A check of the run fails.
    Fails,
    /// The trace changes, which proves that the run depends on the code that the bug disables.
    Differs,
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Fails => "fails",
            Self::Differs => "differs",
        })
    }
}

/// Parses the rows of the table. A bug may have several.
///
/// # Errors
/// If a line is malformed, or names an unknown bug.
pub fn parse_proofs(table: &str) -> Result<Vec<(PlantedBug, Proof)>, String> {
    let rows = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    rows.map(|line| parse_row(line).map_err(|error| format!("{line:?}: {error}"))).collect()
}

fn parse_row(line: &str) -> Result<(PlantedBug, Proof), String> {
    let mut words = line.split_whitespace();
    let name = words.next().unwrap_or_default();
    let bug = all_bugs().into_iter().find(|bug| format!("{bug:?}") == name);
    let bug = bug.ok_or("no crate has this planted bug")?;
    let symptom = match words.next() {
        Some("directed") => return Ok((bug, Proof::Directed)),
        Some("fails") => Symptom::Fails,
        Some("differs") => Symptom::Differs,
        _ => return Err("the second column must be fails, differs or directed".to_owned()),
    };
    let mut number = || words.next()?.parse().ok();
    let (seed, limit) = number().zip(number()).ok_or("it needs a seed and a limit")?;
    let overrides = words.collect::<String>().parse()?;
    Ok((bug, Proof::Seed(SeedProof { symptom, seed, limit, overrides })))
}
