//! `waltz admin storage remove`: removes a stopped node from the cluster metadata.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::nodes::remove_node;
use waltz_client::operator::NodeId;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "The node must not be in any replica set: drain it before you stop it, or \
replace it if it is dead.")]
pub struct RemoveArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The node
    node: u32,
}

pub(super) async fn run(args: &RemoveArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let exit = remove_node(&mut operator, NodeId(args.node)).await?;
    operator.leave(exit).await
}
