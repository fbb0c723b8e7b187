//! Health and consistency checks over a survey of the nodes, for `waltz admin cluster verify` and the console.
//!
//! A check fails when something is wrong, and warns about states that may be intended, such as a replica move in
//! progress or a stopped node without replicas. A survey is not an atomic snapshot, so a concurrent change can show up
//! as a temporary inconsistency.

mod archives;
mod health;
mod nodes;
mod partitions;
mod records;
mod replicas;

use std::time::Duration;

pub use archives::{archive_is_own, archives_keep_up};
pub use health::{nodes_are_healthy, services_apply};
pub use records::Inspections;
use serde::Serialize;
use waltz_archive::Archive;
use waltz_client::tools::survey::{Survey, consumer_lags, inspect_all};
use waltz_client::{Client, PartitionId};

use crate::health::ClusterHealth;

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

/// The limits of [`verify`].
#[derive(Debug, Clone, Copy)]
pub struct Tolerances {
    /// How many committed transactions a replica may lack.
    pub max_lag: u64,
    /// How long a transaction may wait to be archived.
    pub max_archive_lag: Duration,
}

/// Runs all checks through a client of all logs. If an archive is given, the cluster must be the one that writes it.
///
/// # Errors
/// When the cluster can't be reached.
pub async fn verify(
    client: &Client,
    tolerances: Tolerances,
    archive: Option<&Archive>,
) -> anyhow::Result<Vec<Check>> {
    let survey = Survey::take(client).await?;
    let inspections = inspect_all(client, &survey.view).await?;
    let mut checks = check(&survey, &inspections, tolerances.max_lag);
    let health = ClusterHealth::gather(client, &survey).await?;
    checks.push(nodes_are_healthy(&survey, &health));
    checks.extend(services_apply(&health));
    // A cluster that is not formed yet has no metadata to read, and has failed a check above.
    if survey.view.partitions.is_empty() {
        return Ok(checks);
    }
    // A standby is a copy on purpose, so this is no failure.
    if let Some(source) = client.lineages(Some(PartitionId(0))).await?.source
        && let Some(writable) = checks.iter_mut().find(|check| check.name == partitions::WRITABLE)
    {
        writable
            .warn(format!("the cluster is a copy of archive {source}, and takes no appends yet"));
    }
    let holds = client.terms().await?;
    let lags = consumer_lags(client, &survey.view).await?;
    checks.push(archives_keep_up(&survey, &holds, &lags, tolerances.max_archive_lag));
    if let Some(archive) = archive {
        checks.push(archive_is_own(&holds, archive).await);
    }
    Ok(checks)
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
        partitions::writable(survey),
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
