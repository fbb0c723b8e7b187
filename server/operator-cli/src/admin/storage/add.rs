//! `waltz admin storage add`: waits for a new storage node to register, and optionally moves replicas to it.

use std::time::Duration;

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::moves::carry_out;
use waltz_admin::operate::operator::Operator;
use waltz_admin::operate::plan::{Layout, Placing, PlanError};
use waltz_admin::operate::roster::Roster;
use waltz_client::operator::NodeId;
use waltz_client::tools::survey::Survey;

use super::super::moves::MovesArgs;
use super::super::operator::ChangeArgs;

/// How often the command checks whether the node has registered.
const LOOK_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
#[command(after_help = "A node joins automatically when it is started with the cluster's \
coordinator:
  waltz serve --node 6 --coordinator ADDR --data DIR")]
pub struct AddArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The node
    node: u32,

    /// Move replicas from other nodes to the new node until it has its share
    #[arg(long)]
    rebalance: bool,

    #[command(flatten)]
    moves: MovesArgs,
}

pub(super) async fn run(args: &AddArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let node = NodeId(args.node);
    let roster = registered(&mut operator, node).await?;
    if !operator.json {
        operator.output.line(format_args!("node {} has registered with a disk", args.node))?;
    }
    let exit = if args.rebalance {
        let layout = Layout::of(&Survey::take(&operator.client).await?);
        let moves = Placing::new(&roster, &layout).relieving(node)?;
        carry_out(&mut operator, moves, args.moves.pace(args.change.server.json)).await?
    } else {
        Exit::Success
    };
    operator.leave(exit).await
}

/// Waits for the node. In a dry run one that is not there is an error.
async fn registered(operator: &mut Operator, node: NodeId) -> anyhow::Result<Roster> {
    let mut was_told = false;
    loop {
        let roster = Roster::take(&operator.client).await?;
        match roster.node(node) {
            Some(known) if known.live && known.storage.is_some() => return Ok(roster),
            Some(known) if known.live => return Err(PlanError::NoDisk(node).into()),
            _ if operator.dry_run => return Err(PlanError::UnknownNode(node).into()),
            _ if !was_told && !operator.json => {
                operator.output.line(format_args!(
                    "node {node} has not registered; start it with `waltz serve --node {node} \
                     --coordinator ADDR --data DIR`",
                    node = node.0
                ))?;
                operator.output.flush()?;
                was_told = true;
            }
            _ => {}
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
