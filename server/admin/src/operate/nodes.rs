//! Takes nodes out of service: drains their servers and their disks, and removes them.

use std::ops::ControlFlow;

use waltz_client::operator::{NodeId, OperatorRequest};
use waltz_client::tools::survey::Survey;

use super::majority::ensure_majority_without;
use super::moves::{Pace, carry_out};
use super::operator::Operator;
use super::plan::Layout;
use super::replicas::drain;
use super::roster::Roster;
use crate::command::exit::Exit;

/// The change that a drain makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Drain {
    /// Drains the node, unless stopping it afterwards would end a majority.
    Checked,
    /// Drains the node in any case.
    Forced,
    /// Ends the node's drain.
    Undo,
}

impl Drain {
    /// The change that a command's flags ask for.
    pub fn of(undo: bool, force: bool) -> Self {
        match (undo, force) {
            (true, _) => Self::Undo,
            (false, true) => Self::Forced,
            (false, false) => Self::Checked,
        }
    }
}

/// Has other nodes serve a node's partitions, or lets it serve again. With `detach` it does not wait.
///
/// # Errors
/// When the cluster can't be reached, or needs the node for a majority.
pub async fn drain_server(
    operator: &mut Operator,
    node: NodeId,
    change: Drain,
    detach: bool,
) -> anyhow::Result<Exit> {
    if change == Drain::Checked {
        ensure_majority_without(operator, node, None).await?;
    }
    let drained = change != Drain::Undo;
    let is_granted = operator.ask(OperatorRequest::DrainServer { node, drained }).await?;
    if is_granted && drained && !detach && !operator.dry_run {
        wait_until_idle(operator, node).await?;
    }
    Ok(Exit::granted(is_granted))
}

/// Waits until others serve what the node served. Where no other node can serve, it goes on.
async fn wait_until_idle(operator: &mut Operator, node: NodeId) -> anyhow::Result<()> {
    let mut told = None;
    let polling = operator.polling();
    loop {
        let roster = Roster::take(&operator.client).await?;
        let can_serve = |other: &waltz_client::operator::NodeRegistration| {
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
        if told.as_ref() != Some(&text) {
            operator.say(&text)?;
            told = Some(text);
        }
        if left + opening == 0 || !roster.iter().any(can_serve) {
            return Ok(());
        }
        polling.pause().await;
    }
}

/// Moves all replicas off a node and excludes it from placement, or includes it again.
///
/// # Errors
/// When the cluster can't be reached, or has no room for the replicas elsewhere.
pub async fn drain_storage(
    operator: &mut Operator,
    node: NodeId,
    change: Drain,
    pace: Pace,
) -> anyhow::Result<Exit> {
    let moves = match drain(operator, node, change).await? {
        ControlFlow::Break(exit) => return Ok(exit),
        ControlFlow::Continue(moves) => moves,
    };
    let waits = pace.parallel.is_some();
    let exit = carry_out(operator, moves, pace).await?;
    if exit == Exit::Success && waits {
        operator.record_at_rest().await?;
    }
    Ok(exit)
}

/// Removes a stopped node from the cluster metadata.
///
/// # Errors
/// When the operator does not confirm, or the metadata quorum does not replace the node in time.
pub async fn remove_node(operator: &mut Operator, node: NodeId) -> anyhow::Result<Exit> {
    operator.confirm(&format!("remove node {} from the cluster?", node.0))?;
    let is_granted = operator.ask(OperatorRequest::ForgetNode { node }).await?;
    if is_granted {
        operator.record_at_rest().await?;
    }
    Ok(Exit::granted(is_granted))
}
