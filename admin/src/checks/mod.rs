//! Health and consistency checks over a survey of the nodes, for `waltz admin cluster verify` and the console.
//!
//! A check fails when something is wrong, and warns about states that may be intended, such as a replica move in
//! progress or a stopped node without replicas. A survey is not an atomic snapshot, so a concurrent change can show up
//! as a temporary inconsistency.

mod archives;
mod nodes;
mod partitions;
mod records;
mod replicas;

pub use archives::{archive_is_own, archives_keep_up};
pub use records::Inspections;
use serde::Serialize;
use waltz_client::tools::survey::Survey;

/// The result of a check, ordered by severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It holds.
    Pass,
    /// It holds, and there is something to know.
    Warn,
    /// It does not hold.
    Fail,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Pass => "pass",
            Self::Warn => "warn",
            Self::Fail => "fail",
        })
    }
}

/// A named check with its result and findings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// What holds when it passes.
    pub name: &'static str,
    /// Whether it does.
    pub outcome: Outcome,
    /// What was found that is not as it should be.
    pub found: Vec<String>,
}

impl Check {
    /// A check that has found nothing yet.
    fn new(name: &'static str) -> Self {
        Self { name, outcome: Outcome::Pass, found: Vec::new() }
    }

    fn warn(&mut self, text: String) {
        self.outcome = self.outcome.max(Outcome::Warn);
        self.found.push(text);
    }

    fn fail(&mut self, text: String) {
        self.outcome = Outcome::Fail;
        self.found.push(text);
    }
}

/// Checks everything that a survey and the nodes' inspections tell.
pub fn check(survey: &Survey, inspections: &Inspections, max_lag: u64) -> Vec<Check> {
    vec![
        nodes::answer(survey),
        nodes::coordinator(survey),
        nodes::agreement(survey),
        partitions::made(survey),
        partitions::served(survey),
        partitions::open(survey),
        partitions::sets(survey),
        partitions::targets(survey),
        replicas::quorum(survey),
        replicas::joined(survey),
        replicas::disks(survey),
        replicas::damage(survey),
        replicas::lag(survey, max_lag),
        replicas::versions(survey),
        records::told(inspections),
        records::figures(&survey.view, inspections),
        records::journals(inspections),
        records::replicas(survey, inspections),
        records::placement(survey, inspections),
        records::enough(survey, inspections),
    ]
}

#[cfg(test)]
mod tests;
