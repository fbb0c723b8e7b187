//! `waltz admin cluster recover`

use clap::Args;
use waltz_client::{NodeId, OperatorRequest};
use waltz_node::exit::Exit;

use super::super::operator::ChangeArgs;
use super::super::recall::{recall, recorded_view};
use super::opening::wait_until_open;

#[derive(Debug, Args)]
#[command(after_help = "\
Name one of the nodes that are left with --server. No transaction is lost, but what only the others
had recorded is, such as drains and consumers. What other nodes have on their disks is found again.
Nothing is trimmed by itself until the logs' settings are confirmed.")]
pub struct RecoverArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The nodes that are left of those that kept the cluster's record, such as 3 or 3,4
    #[arg(long, value_name = "NODES", value_delimiter = ',', required = true)]
    survivors: Vec<u32>,
}

pub(super) async fn run(args: &RecoverArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    operator.confirm("give up the nodes that are not named, for good?")?;
    let survivors = args.survivors.iter().copied().map(NodeId).collect();
    let is_recovered = operator.ask(OperatorRequest::RecoverCluster { survivors }).await?;
    // A record that needs no recovery may still lack what nodes know that have come back since.
    if !is_recovered && !operator.is_coordinated().await? {
        return operator.leave(Exit::Failure).await;
    }
    if !is_recovered && !operator.json {
        operator.output.line("the cluster's record goes on as it was")?;
    }
    if !operator.dry_run {
        operator.coordinated().await?;
        recall(&mut operator, &args.change.server).await?;
        let view = recorded_view(&args.change.server).await?;
        wait_until_open(&mut operator, view.partitions.len()).await?;
    }
    operator.leave(Exit::Success).await
}
