//! `waltz admin partition recover`: unsafe recovery of a partition from a minority of its replicas. It shows the
//! expected data loss and asks for confirmation first.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::recovery::PartitionRecovery;
use waltz_client::PartitionId;
use waltz_client::operator::NodeId;
use waltz_core::cluster::DEFAULT_LOG;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "This loses committed transactions that were stored only on the lost \
replicas, and not in the nodes' archive. The command shows the known loss and asks for confirmation. If no replica survives, name \
another node: the partition restarts there, empty or after its archived transactions.")]
pub struct RecoverArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The partition
    #[arg(long, value_name = "P")]
    partition: u32,

    /// The nodes with surviving replicas, such as 3 or 3,4
    #[arg(long, value_name = "NODES", value_delimiter = ',', required = true)]
    survivors: Vec<u32>,

    /// Don't wait until the partition is open
    #[arg(long)]
    detach: bool,
}

pub(super) async fn run(args: RecoverArgs) -> anyhow::Result<Exit> {
    let recovery = PartitionRecovery {
        log: args.change.server.log.clone().unwrap_or_else(|| DEFAULT_LOG.to_owned()),
        partition: PartitionId(args.partition),
        survivors: args.survivors.into_iter().map(NodeId).collect(),
        detach: args.detach,
    };
    let change = args.change.of_all_logs();
    let mut operator = change.operator().await?;
    let exit = recovery.run(&mut operator, &change.server.connector()).await?;
    operator.leave(exit).await
}
