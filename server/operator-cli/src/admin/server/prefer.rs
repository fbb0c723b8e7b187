//! `waltz admin server prefer` and `unprefer`: set or clear a node as the preferred server of partitions.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::values::ranges::PartitionRanges;
use waltz_client::operator::{NodeId, OperatorRequest};
use waltz_client::tools::survey::describe;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
pub struct PreferArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The node
    node: u32,

    /// The partitions: all, or numbers and ranges such as 0-6,9
    #[arg(long, value_name = "P")]
    partition: PartitionRanges,
}

/// Records that a node is preferred for partitions, or no longer.
///
/// # Errors
/// When the cluster can't be reached or has no such partition.
pub async fn run(args: &PreferArgs, preferred: bool) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let partitions = args.partition.resolve(&describe(&operator.client).await?)?;
    let node = NodeId(args.node);
    let partitions = partitions.into_iter().collect();
    let request = OperatorRequest::Prefer { node, partitions, preferred };
    let exit = if operator.ask(request).await? { Exit::Success } else { Exit::Failure };
    operator.leave(exit).await
}
