//! `waltz admin server drain`: reassigns the partitions that a node serves to other nodes. Its replicas stay.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::nodes::{Drain, drain_server};
use waltz_client::operator::NodeId;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(
    after_help = "The node keeps its replicas, and still serves a partition if no other node \
can. The drain lasts until --undo. It is refused if the other nodes are no working majority."
)]
pub struct DrainArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The node
    node: u32,

    /// Let the node serve partitions again
    #[arg(long)]
    undo: bool,

    /// Drain the node even if the other nodes are no working majority
    #[arg(long, conflicts_with = "undo")]
    force: bool,

    /// Don't wait for other nodes to take over
    #[arg(long)]
    detach: bool,
}

pub(super) async fn run(args: &DrainArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let exit = drain_server(
        &mut operator,
        NodeId(args.node),
        Drain::of(args.undo, args.force),
        args.detach,
    )
    .await?;
    operator.leave(exit).await
}
