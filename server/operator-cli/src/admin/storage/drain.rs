//! `waltz admin storage drain`: moves all replicas off a node, and excludes it from placement.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::nodes::{Drain, drain_storage};
use waltz_client::operator::NodeId;

use super::super::moves::MovesArgs;
use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "\
The drain lasts until --undo.")]
pub struct DrainArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The node
    node: u32,

    /// Allow replicas on the node again; replicas are not moved back
    #[arg(long, conflicts_with_all = ["parallel", "detach"])]
    undo: bool,

    /// Drain the node even if the other nodes are no working majority
    #[arg(long, conflicts_with = "undo")]
    force: bool,

    #[command(flatten)]
    moves: MovesArgs,
}

pub(super) async fn run(args: &DrainArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let pace = args.moves.pace(operator.json);
    let exit =
        drain_storage(&mut operator, NodeId(args.node), Drain::of(args.undo, args.force), pace)
            .await?;
    operator.leave(exit).await
}
