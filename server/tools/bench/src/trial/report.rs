//! The final report of a bank run: throughput, kills and check results.

use std::time::Duration;

use serde::Serialize;
use waltz_admin::command::output::{Check, Output, Table};

use super::audit::Evidence;
use super::work::Plan;
use crate::measure::latency::{Latencies, Percentiles};

/// What was done, how fast, and what was checked.
#[derive(Debug, Serialize)]
pub struct Report {
    sound: bool,
    seed: u64,
    submitted: u64,
    committed: u64,
    ignored: u64,
    failed: u64,
    in_doubt: u64,
    conflicts: u64,
    re_executions: u64,
    kills_survived: u64,
    kills: Vec<Kill>,
    seconds: f64,
    committed_per_second: f64,
    latency: Percentiles,
    partitions: Vec<Partition>,
    checks: Vec<Check>,
}

/// A node that was killed, and what users noticed.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Kill {
    pub node: u32,
    /// Whether it coordinated the cluster.
    pub coordinated: bool,
    /// The longest that an operation took then, in milliseconds.
    pub longest_pause_ms: f64,
}

#[derive(Debug, Serialize)]
struct Partition {
    partition: u32,
    transactions: u64,
    hash: String,
}

impl Report {
    /// Puts it together.
    pub fn new(
        seed: u64,
        plan: &Plan<'_>,
        kills_survived: u64,
        elapsed: Duration,
        latencies: &Latencies,
        evidence: &Evidence,
    ) -> Self {
        let Evidence { totals, partitions, checks } = evidence;
        let mut checks = checks.clone();
        if totals.submitted != plan.operations {
            let violation =
                format!("{} of {} operations were submitted", totals.submitted, plan.operations);
            checks.push(Check { name: "everything was submitted", violations: vec![violation] });
        }
        Self {
            sound: checks.iter().all(|check| check.violations.is_empty()),
            seed,
            submitted: totals.submitted,
            committed: totals.committed,
            ignored: totals.ignored,
            failed: totals.failed,
            in_doubt: totals.in_doubt,
            conflicts: totals.conflicts,
            re_executions: totals.re_executions,
            kills_survived,
            kills: Vec::new(),
            seconds: elapsed.as_secs_f64(),
            committed_per_second: totals.committed as f64 / elapsed.as_secs_f64(),
            latency: latencies.percentiles(),
            partitions: partitions
                .iter()
                .map(|(partition, digest)| Partition {
                    partition: partition.0,
                    transactions: digest.last.count(),
                    hash: format!("{:016x}", digest.hash),
                })
                .collect(),
            checks,
        }
    }

    /// With what is known of each kill.
    #[must_use]
    pub fn with_kills(self, kills: Vec<Kill>) -> Self {
        Self { kills, ..self }
    }

    /// Whether everything holds.
    pub fn is_sound(&self) -> bool {
        self.sound
    }

    /// Shows it.
    ///
    /// # Errors
    /// When it can't be printed.
    pub fn print(&self, json: bool) -> anyhow::Result<()> {
        let mut output = Output::aside();
        if json {
            output.json(self)?;
        } else {
            self.print_tables(&mut output)?;
        }
        Ok(output.flush()?)
    }

    fn print_tables(&self, output: &mut Output) -> std::io::Result<()> {
        let mut sums = Table::new("bank, ");
        for (name, number) in [
            ("submitted", self.submitted),
            ("committed", self.committed),
            ("ignored (overdrafts)", self.ignored),
            ("failed", self.failed),
            ("in doubt", self.in_doubt),
            ("conflicts", self.conflicts),
            ("re-executions", self.re_executions),
            ("kills survived", self.kills_survived),
        ] {
            sums.row([name.to_owned(), number.to_string()]);
        }
        output.line(sums)?;
        output.paragraph(format_args!(
            "{:.0} committed/s for {:.1} s (seed {})",
            self.committed_per_second, self.seconds, self.seed
        ))?;
        output.line(format_args!("latency  {}", self.latency))?;
        output.line("")?;
        if !self.kills.is_empty() {
            let mut kills = Table::new("killed, coordinated, longest pause");
            for Kill { node, coordinated, longest_pause_ms } in &self.kills {
                let coordinated = if *coordinated { "yes" } else { "no" };
                let pause = format!("{longest_pause_ms:.0} ms");
                kills.row([format!("node {node}"), coordinated.to_owned(), pause]);
            }
            output.line(kills)?;
            output.line("")?;
        }
        let mut logs = Table::new("partition, transactions, hash on every replica");
        for Partition { partition, transactions, hash } in &self.partitions {
            logs.row([partition.to_string(), transactions.to_string(), hash.clone()]);
        }
        output.line(logs)?;
        output.line("")?;
        self.checks.iter().try_for_each(|check| check.print(output))?;
        let verdict = match self.sound {
            true => "every check holds",
            false => "VIOLATED: the nodes' data and logs were kept",
        };
        output.paragraph(verdict)
    }
}
