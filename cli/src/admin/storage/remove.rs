//! `waltz admin storage remove`: removes a stopped node from the cluster metadata.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_client::{NodeId, OperatorRequest};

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
    operator.confirm(&format!("remove node {} from the cluster?", args.node))?;
    let forget = OperatorRequest::ForgetNode { node: NodeId(args.node) };
    let exit = if operator.ask(forget).await? { Exit::Success } else { Exit::Failure };
    if exit == Exit::Success {
        operator.record_at_rest().await?;
    }
    operator.leave(exit).await
}
