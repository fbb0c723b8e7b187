//! `waltz admin cluster verify`: runs the cluster's health and consistency checks, and prints the results.

use std::time::Duration;

use clap::Args;
use serde::Serialize;
use waltz_admin::checks::{Check, Outcome, Tolerances, verify};
use waltz_admin::command::connect::ServerArgs;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Table;
use waltz_admin::operate::operator::Operator;
use waltz_archive::Archive;
use waltz_core::text::duration::parse_duration;

#[derive(Debug, Args)]
#[command(after_help = "Compares the cluster metadata with the state that servers and replicas \
report. Warnings do not cause a failure.")]
pub struct VerifyArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// Maximum lag of a replica, in committed transactions
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    max_lag: u64,

    /// How long a transaction may wait to be archived
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    max_archive_lag: Duration,

    /// Also check that the cluster writes this archive, and that no other cluster has taken over
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
}

#[derive(Debug, Serialize)]
struct Verdict<'a> {
    outcome: Outcome,
    checks: &'a [Check],
}

pub(super) async fn run(args: &VerifyArgs) -> anyhow::Result<Exit> {
    let mut operator = args.server.of_all_logs().operator().await?;
    let tolerances = Tolerances { max_lag: args.max_lag, max_archive_lag: args.max_archive_lag };
    let archive = args.archive.as_deref().map(Archive::open).transpose()?;
    let checks = verify(&operator.client, tolerances, archive.as_ref()).await?;
    let outcome = checks.iter().map(|check| check.outcome).max().unwrap_or(Outcome::Fail);
    match operator.json {
        true => operator.output.json(&Verdict { outcome, checks: &checks })?,
        false => tell(&checks, outcome, &mut operator)?,
    }
    let exit = if outcome == Outcome::Fail { Exit::Failure } else { Exit::Success };
    operator.leave(exit).await
}

fn tell(checks: &[Check], outcome: Outcome, operator: &mut Operator) -> std::io::Result<()> {
    let mut table = Table::new("check, result, found");
    for check in checks {
        let mut found = check.found.iter();
        let first = found.next().cloned().unwrap_or_default();
        table.row([check.name.to_owned(), check.outcome.to_string(), first]);
        for more in found {
            table.row([String::new(), String::new(), more.clone()]);
        }
    }
    operator.output.line(table)?;
    operator.output.paragraph(match outcome {
        Outcome::Pass | Outcome::Warn => "pass",
        Outcome::Fail => "fail",
    })
}
