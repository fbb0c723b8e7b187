//! `waltz admin storage replace`: rebuilds the replicas of a node that is dead or has lost its disk.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::moves::carry_out;
use waltz_admin::operate::replicas::replace;
use waltz_client::operator::NodeId;

use super::super::moves::MovesArgs;
use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "Shows progress until every partition is fully replicated again.")]
pub struct ReplaceArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The node that is dead, or has lost its disk
    node: u32,

    /// The node for the new replicas [default: the same node if it is up, otherwise chosen automatically]
    #[arg(long, value_name = "NODE")]
    with: Option<u32>,

    #[command(flatten)]
    moves: MovesArgs,
}

pub(super) async fn run(args: &ReplaceArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let node = NodeId(args.node);
    let with = args.with.map(NodeId);
    let moves = replace(&mut operator, node, with).await?;
    let exit = carry_out(&mut operator, moves, args.moves.pace(args.change.server.json)).await?;
    operator.leave(exit).await
}
