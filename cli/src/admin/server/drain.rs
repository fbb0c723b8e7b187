//! `waltz admin server drain`: reassigns the partitions that a node serves to other nodes. Its replicas stay.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::operator::Operator;
use waltz_admin::operate::plan::Layout;
use waltz_admin::operate::roster::Roster;
use waltz_client::tools::survey::Survey;
use waltz_client::{NodeId, OperatorRequest};

use super::super::LOOK_EVERY;
use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(
    after_help = "The node keeps its replicas, and still serves a partition if no other node \
can. The drain lasts until --undo."
)]
pub struct DrainArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The node
    node: u32,

    /// Let the node serve partitions again
    #[arg(long)]
    undo: bool,

    /// Don't wait for other nodes to take over
    #[arg(long)]
    detach: bool,
}

pub(super) async fn run(args: &DrainArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let node = NodeId(args.node);
    let request = OperatorRequest::DrainServer { node, drained: !args.undo };
    let exit = if operator.ask(request).await? { Exit::Success } else { Exit::Failure };
    if exit == Exit::Success && !args.undo && !args.detach && !operator.dry_run {
        wait_until_idle(&mut operator, node).await?;
    }
    operator.leave(exit).await
}

/// Waits until others serve what the node served. Where no other node can serve, it goes on.
async fn wait_until_idle(operator: &mut Operator, node: NodeId) -> anyhow::Result<()> {
    let mut told = None;
    loop {
        let roster = Roster::take(&operator.client).await?;
        let can_serve = |other: &waltz_client::NodeRegistration| {
            other.live && other.server && !other.operations.server_drained
        };
        let survey = Survey::take(&operator.client).await?;
        let shards = Layout::of(&survey).shards(node);
        let served = survey.served();
        let views = || survey.view.partitions.iter();
        let left = views().filter(|view| view.owner.is_some_and(|it| shards.contains(&it))).count();
        let opening =
            views().filter(|view| !served.get(&view.partition).is_some_and(|it| it.open)).count();
        let text = match (roster.iter().any(can_serve), left, opening) {
            (false, _, _) => {
                format!("node {} continues to serve: no other node can take over", node.0)
            }
            (true, 0, 0) => format!("node {} serves nothing", node.0),
            (true, 0, opening) => format!("{opening} partitions are opening on other nodes"),
            (true, left, _) => format!("node {} serves {left} partitions", node.0),
        };
        if told.as_ref() != Some(&text) && !operator.json {
            operator.output.line(&text)?;
            operator.output.flush()?;
            told = Some(text);
        }
        if left + opening == 0 || !roster.iter().any(can_serve) {
            return Ok(());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
