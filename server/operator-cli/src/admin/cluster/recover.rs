//! `waltz admin cluster recover`: unsafe recovery of the cluster metadata from a minority of its voters.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::recovery::recover_cluster;
use waltz_client::operator::NodeId;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "Point --server at a surviving node. No transaction is lost, but metadata \
changes that reached only the lost voters are, such as drains and consumers. Logs and partitions \
are rediscovered from the disks of the running nodes. Retention is paused for each log until you \
run `waltz admin log confirm`.")]
pub struct RecoverArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The surviving voters of the metadata quorum, such as 3 or 3,4
    #[arg(long, value_name = "NODES", value_delimiter = ',', required = true)]
    survivors: Vec<u32>,
}

pub(super) async fn run(args: &RecoverArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let connector = args.change.server.connector();
    let survivors = args.survivors.iter().copied().map(NodeId).collect();
    let exit = recover_cluster(&mut operator, &connector, survivors).await?;
    operator.leave(exit).await
}
