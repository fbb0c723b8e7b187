//! Plans and requests the replica moves that drain a node, replace it, or move its replicas to another node.

use std::collections::BTreeSet;
use std::iter::repeat;
use std::ops::ControlFlow;

use anyhow::bail;
use waltz_client::operator::{NodeId, OperatorRequest};
use waltz_client::tools::survey::Survey;

use super::majority::ensure_majority_without;
use super::nodes::Drain;
use super::operator::Operator;
use super::plan::{Layout, Move, Placing, PlanError};
use super::roster::Roster;
use crate::command::exit::Exit;
use crate::values::ranges::PartitionRanges;

/// Has a node keep no replicas, or take some again. It is over, or these moves are left to be asked for.
///
/// # Errors
/// When the cluster can't be reached, or there is no room for the replicas elsewhere.
pub async fn drain(
    operator: &mut Operator,
    node: NodeId,
    change: Drain,
) -> anyhow::Result<ControlFlow<Exit, Vec<Move>>> {
    let survey = Survey::take(&operator.client).await?;
    let layout = Layout::of(&survey);
    let roster = Roster::take(&operator.client).await?;
    let undo = change == Drain::Undo;
    // Planned before anything is recorded: a node whose replicas have nowhere to go stays as it is.
    let moves = if undo { Vec::new() } else { leaving(&layout, &roster, node)? };
    if change == Drain::Checked && !moves.is_empty() {
        ensure_majority_without(operator, node, Some(&moves)).await?;
    }
    let request = OperatorRequest::DrainStorage { node, drained: !undo };
    Ok(match (operator.ask(request).await?, undo) {
        (false, _) => ControlFlow::Break(Exit::Failure),
        (true, true) => ControlFlow::Break(Exit::Success),
        (true, false) => ControlFlow::Continue(moves),
    })
}

/// Every replica on a node, on whichever of its shards, moved to the best other one. What was asked to leave
/// before and has not left is asked for again.
fn leaving(layout: &Layout, roster: &Roster, node: NodeId) -> Result<Vec<Move>, PlanError> {
    let shards = layout.shards(node);
    let partitions: BTreeSet<_> = shards.iter().flat_map(|shard| layout.on(*shard)).collect();
    Placing::new(roster, layout).without(&shards).sets(partitions, None)
}

/// Plans new replicas for what had one on a node, and makes sure that they are wanted.
///
/// # Errors
/// When the cluster can't be reached, the node is as it should be, there is no node for its replicas, or
/// nobody says yes.
pub async fn replace(
    operator: &mut Operator,
    node: NodeId,
    with: Option<NodeId>,
) -> anyhow::Result<Vec<Move>> {
    let survey = Survey::take(&operator.client).await?;
    let layout = Layout::of(&survey);
    let roster = Roster::take(&operator.client).await?;
    if roster.node(node).is_none() {
        return Err(PlanError::UnknownNode(node).into());
    }
    let is_up = survey.is_up(node);
    let shards = layout.shards(node);
    let had = shards.iter().flat_map(|shard| layout.on(*shard).into_iter().zip(repeat(*shard)));
    let had: Vec<_> = had.collect();
    let is_whole =
        !had.is_empty() && had.iter().all(|(one, shard)| layout.is_at_home(*one, *shard));
    if is_up && is_whole && with.is_some() {
        bail!(
            "node {} is running with the disk that its replicas are on, and needs no replacement; \
             to move them elsewhere use `waltz admin storage drain {}`",
            node.0,
            node.0
        );
    }
    let moves = match with {
        None if !is_up => leaving(&layout, &roster, node)?,
        _ => exchanged(&layout, &shards, with)?,
    };
    if !moves.is_empty() {
        let question =
            format!("give up the replicas that {node} had, and create {} new ones?", moves.len());
        operator.confirm(&question)?;
    }
    Ok(moves)
}

/// Every replica of these nodes on another one, or on the disk that its node has now.
fn exchanged(
    layout: &Layout,
    nodes: &BTreeSet<NodeId>,
    with: Option<NodeId>,
) -> Result<Vec<Move>, PlanError> {
    let mut moves = Vec::new();
    for &node in nodes {
        for partition in layout.on(node) {
            moves.extend(layout.exchange(partition, node, with.unwrap_or(node))?);
        }
    }
    Ok(moves)
}

/// Plans to move replicas of some partitions from one node to another.
///
/// # Errors
/// When the cluster can't be reached, has no such partition or node, or the other one can't take a
/// replica.
pub async fn exchange(
    operator: &Operator,
    partitions: &PartitionRanges,
    from: NodeId,
    to: NodeId,
) -> anyhow::Result<Vec<Move>> {
    let survey = Survey::take(&operator.client).await?;
    let layout = Layout::of(&survey);
    let mut moves = Vec::new();
    for partition in partitions.resolve(&survey.view)?.intersection(&layout.on(from)) {
        moves.extend(layout.exchange(*partition, from, to)?);
    }
    Ok(moves)
}

/// Plans to give partitions their replicas on exactly these nodes.
///
/// # Errors
/// When the cluster can't be reached, or has no such partition or node.
pub async fn assigned(
    operator: &Operator,
    partitions: &PartitionRanges,
    nodes: &[u32],
) -> anyhow::Result<Vec<Move>> {
    let survey = Survey::take(&operator.client).await?;
    let layout = Layout::of(&survey);
    let partitions = partitions.resolve(&survey.view)?;
    let nodes = layout.named(nodes)?;
    let planned = partitions.iter().map(|partition| layout.set(*partition, &nodes));
    Ok(planned.filter_map(Result::transpose).collect::<Result<_, _>>()?)
}

/// Plans to spread the replicas of partitions over all zones and regions with the fewest moves. Without `replicas`,
/// their number stays.
///
/// # Errors
/// When the cluster can't be reached, has no such partition, or has too few nodes.
pub async fn spread(
    operator: &Operator,
    partitions: &PartitionRanges,
    replicas: Option<u32>,
) -> anyhow::Result<Vec<Move>> {
    let survey = Survey::take(&operator.client).await?;
    let layout = Layout::of(&survey);
    let partitions = partitions.resolve(&survey.view)?;
    let roster = Roster::take(&operator.client).await?;
    Ok(Placing::new(&roster, &layout).sets(partitions, replicas)?)
}

/// Asks for all moves at once, and does not wait for them. [`Exit::Failure`]: one was refused.
///
/// # Errors
/// When the cluster can't be reached any more, or nothing can be printed.
pub async fn request(operator: &mut Operator, moves: Vec<Move>) -> anyhow::Result<Exit> {
    if moves.is_empty() && !operator.json {
        operator.output.line("nothing has to be moved")?;
    }
    let mut exit = Exit::Success;
    for planned in moves {
        if !operator.ask(planned.request()).await? {
            exit = Exit::Failure;
        }
    }
    Ok(exit)
}

#[cfg(test)]
mod tests {
    use waltz_client::operator::NodeRegistration;
    use waltz_core::cluster::{Locality, Operations};
    use waltz_core::id::StorageId;

    use super::*;

    /// Nodes that run, each with the disk of its number.
    fn roster(nodes: &[u32]) -> Roster {
        let node = |number: &u32| NodeRegistration {
            node: NodeId(*number),
            address: None,
            live: true,
            server: true,
            storage: Some(StorageId((*number).into())),
            used: true,
            locality: Locality::default(),
            operations: Operations::default(),
            preferred: BTreeSet::new(),
        };
        Roster::of(nodes.iter().map(node).collect())
    }

    #[test]
    fn a_process_that_is_drained_keeps_no_replica_on_any_shard() {
        let sets: [&[u32]; 3] = [&[1, 2, 3], &[1, 2, 1003], &[1, 2, 4]];
        let layout = Layout::for_tests(4, &sets).with_shard_of(NodeId(3));
        let roster = roster(&[1, 2, 3, 1003, 4]);
        let moved = |node: u32| {
            let moves = leaving(&layout, &roster, NodeId(node)).expect("there is a node for them");
            let nodes = |it: Move| it.to.iter().map(|member| member.node.0).collect::<Vec<_>>();
            moves.into_iter().map(|it| (it.partition.0, nodes(it))).collect::<Vec<_>>()
        };
        assert_eq!(moved(3), [(0, vec![1, 2, 4]), (1, vec![1, 2, 4])]);
        assert_eq!(moved(1003).len(), 1, "one shard is named by its own number");
    }
}
