//! Collects the final state of a bank run's databases and replicas, and checks it.

use std::collections::BTreeMap;

use waltz_admin::command::output::Check;
use waltz_bank::{Audit, Replay, Totals, Violation};
use waltz_client::PartitionId;

use super::STOP_TIMEOUT;
use super::logs::Digest;
use super::replicas::{compare_logs, wait_until_whole};
use super::work::{Bank, Plan};
use crate::cluster::LocalCluster;

/// Everything that can be known after a run.
#[derive(Debug)]
pub struct Evidence {
    /// Sums over all operations.
    pub totals: Totals,
    /// Each partition's committed log.
    pub partitions: BTreeMap<PartitionId, Digest>,
    /// What was checked.
    pub checks: Vec<Check>,
}

impl Evidence {
    /// Waits until everything has come to rest, reads it all, stops the nodes and reads their
    /// disks.
    ///
    /// # Errors
    /// When it does not come to rest, or can't be read.
    pub async fn collect(
        bank: Bank,
        plan: &Plan<'_>,
        mut cluster: LocalCluster,
    ) -> anyhow::Result<Self> {
        bank.settle().await?;
        let sets = wait_until_whole(&bank.config).await?;
        let read = Replay::read(bank.runtime.clone(), bank.config.clone(), plan.opening_cents);
        let (replay, dense) = match read.await {
            Ok(replay) => (replay, Vec::new()),
            Err(error) => (Replay::new(plan.opening_cents), vec![error.to_string()]),
        };
        bank.close().await;
        cluster.stop(STOP_TIMEOUT).await?;
        let (partitions, unlike) = compare_logs(&cluster, &sets, replay.marks());
        let shared = bank.shared.balances()?;
        let derived = bank.derived.balances()?;
        let statements = bank.derived.statements()?;
        let audit = Audit {
            tally: &bank.tally,
            replay: &replay,
            shared: &shared,
            derived: &derived,
            statements: &statements,
            opening_cents: plan.opening_cents,
            ledger: plan.ledger,
        };
        let mut checks = vec![
            Check { name: "ids are dense and no operation is in the log twice", violations: dense },
            Check { name: "the logs of all replicas are identical", violations: unlike },
        ];
        checks.extend(sort(audit.violations(), plan));
        Ok(Self { totals: bank.tally.totals(), partitions, checks })
    }
}

/// Violations under the check that they belong to.
fn sort(violations: Vec<Violation>, plan: &Plan<'_>) -> Vec<Check> {
    let check = |name| Check { name, violations: Vec::new() };
    let mut ends = check("every submitted context ended once, as it was told");
    let mut equal = check("the shared database, the derived one and the replayed log are equal");
    let mut money = check(match plan.ledger {
        None => "money is conserved",
        Some(_) => "the balance after each row is the bank's own",
    });
    for violation in violations {
        let check = match violation {
            Violation::Endings { .. }
            | Violation::Callbacks { .. }
            | Violation::Lost { .. }
            | Violation::Risen { .. }
            | Violation::Foreign { .. } => &mut ends,
            Violation::Balance { .. } | Violation::Statement { .. } => &mut equal,
            Violation::Money { .. } | Violation::Ledger { .. } => &mut money,
        };
        check.violations.push(violation.to_string());
    }
    vec![money, equal, ends]
}
