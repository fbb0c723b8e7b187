//! `waltz recover`: diagnoses a cluster. With `--apply`, it recovers the metadata and then the partitions.

use clap::Args;
use serde::Serialize;
use waltz_admin::command::Running;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_admin::operate::recovery::{Diagnosis, Problem};

use super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "Pass the addresses of all running nodes to --server. Without --apply \
nothing is changed. Exits with 0 only if all partitions take appends when the command finishes.")]
pub struct RecoverArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// Run the recommended steps. Each step shows what it gives up and asks for confirmation
    #[arg(long)]
    apply: bool,
    /// The nodes whose disks are permanently lost, such as 2,3. No other node is given up
    #[arg(long, value_name = "NODES", value_delimiter = ',', requires = "apply")]
    lost: Vec<u32>,
}

#[derive(Debug, Serialize)]
struct ProblemLine<'a> {
    #[serde(flatten)]
    problem: &'a Problem,
    advice: String,
}

pub fn run(args: RecoverArgs) -> Running {
    Box::pin(execute(args))
}

async fn execute(args: RecoverArgs) -> anyhow::Result<Exit> {
    let mut change = args.change.of_all_logs();
    let connector = change.server.connector();
    let mut found = Diagnosis::take(&connector, change.server.timeout).await?;
    if args.apply {
        change.server.server = vec![found.address.clone()];
        let mut operator = change.operator().await?;
        found = found.apply(&mut operator, &connector, &args.lost).await?;
        operator.leave(Exit::Success).await?;
    }
    let mut output = Output::aside();
    for problem in &found.problems {
        let advice = problem.advice(&found.names);
        match change.server.json {
            true => output.json(&ProblemLine { problem, advice })?,
            false => output.line(advice)?,
        }
    }
    if found.problems.is_empty() && !change.server.json {
        output.line("All partitions are served, and nothing has to be recovered. `waltz admin cluster verify` shows \
             missing replicas, and `waltz restore --log` brings a deleted log back.")?;
    }
    output.flush()?;
    Ok(if found.problems.is_empty() { Exit::Success } else { Exit::Failure })
}
