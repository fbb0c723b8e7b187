//! Finishes a rolling upgrade, after which the nodes refuse the protocol version of the previous release.
//!
//! This is a step of its own because it can't be rolled back. Every live node must agree first, and a node does not agree
//! while a node or client of the previous release is connected to it. No node restarts.

use anyhow::{Context, ensure};
use serde::Serialize;
use waltz_client::Client;
use waltz_client::operator::{NodeId, OperateError, OperatorRefusal, OperatorRequest};
use waltz_client::tools::survey::Survey;
use waltz_core::wire::Version;

use super::operator::Operator;
use crate::status::ClusterStatus;

#[derive(Debug, Serialize)]
struct NodeLine {
    /// `upgraded`, or `planned` in a dry run.
    outcome: &'static str,
    node: u32,
    protocol: u16,
}

/// Finishes the upgrade, and waits until every live node has learned of it. The operator sees all logs.
///
/// # Errors
/// When a node is missing or does not agree, or the operator does not confirm.
pub async fn upgrade(operator: &mut Operator) -> anyhow::Result<()> {
    let behind = nodes_behind(operator).await.context("nothing was changed")?;
    if let Some(&first) = behind.first() {
        operator.confirm(
            "finish the upgrade? Nodes and clients of the older release are refused afterwards, and you can't roll back.",
        )?;
        if !operator.dry_run {
            ask(&operator.client, first, true).await.context("could not finish the upgrade")?;
        }
    }
    let outcome = if operator.dry_run { "planned" } else { "upgraded" };
    let protocol = Version::NEWEST.0;
    for node in behind {
        if !operator.dry_run {
            until(operator, async || check_upgraded(&operator.client, node).await)
                .await
                .context("the upgrade is recorded; run the command again to check the nodes")?;
        }
        match operator.json {
            true => operator.output.json(&NodeLine { outcome, node: node.0, protocol })?,
            false => operator.output.line(format_args!("{outcome}: node {}", node.0))?,
        }
        operator.output.flush()?;
    }
    if !operator.json && !operator.dry_run {
        operator.output.line(format_args!("all nodes speak protocol version {protocol}"))?;
    }
    Ok(())
}

/// Returns the live nodes that still accept the previous version. Fails unless all of them agree to the upgrade.
async fn nodes_behind(operator: &Operator) -> anyhow::Result<Vec<NodeId>> {
    let client = &operator.client;
    let mut behind = Vec::new();
    for node in until(operator, async || live_nodes_of_whole_cluster(client).await).await? {
        if ask(client, node, false).await.with_context(|| format!("{node} is not ready"))? {
            behind.push(node);
        }
    }
    Ok(behind)
}

/// Returns whether the node still accepted the previous version.
async fn ask(client: &Client, node: NodeId, finish: bool) -> Result<bool, OperateError> {
    match client.operate(OperatorRequest::Upgrade { node, to: Version::NEWEST, finish }).await {
        Err(OperateError::Refused(OperatorRefusal::Unchanged)) => Ok(false),
        answer => answer.map(|()| true),
    }
}

/// Repeats a check until it succeeds, or the operator's timeout has passed.
async fn until<T>(
    operator: &Operator,
    check: impl AsyncFn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let polling = operator.polling();
    loop {
        match check().await {
            Err(_) if polling.elapsed() < operator.timeout => polling.pause().await,
            checked => return checked,
        }
    }
}

async fn check_upgraded(client: &Client, node: NodeId) -> anyhow::Result<()> {
    let protocol = client.status(Some(node)).await?.protocol;
    ensure!(protocol >= Version::NEWEST, "{node} has not learned of the upgrade");
    Ok(())
}

/// Returns the live nodes. Fails if a node with a replica is missing, because it may still have the older release.
async fn live_nodes_of_whole_cluster(client: &Client) -> anyhow::Result<Vec<NodeId>> {
    let survey = Survey::take(client).await?;
    let live = survey.view.nodes.iter().filter(|node| node.live).map(|node| node.node);
    let live: Vec<_> = live.collect();
    for &node in &live {
        ensure!(
            survey.status(node).is_some_and(|status| status.coordinator),
            "{node} does not answer, or has no coordinator"
        );
    }
    for partition in ClusterStatus::of(&survey).partitions {
        for node in partition.members.iter().map(|member| member.node) {
            let has_joined = partition
                .replicas
                .iter()
                .any(|replica| replica.node == node && replica.has_joined());
            ensure!(
                partition.open && has_joined,
                "node {node} has not joined partition {}: start it, or replace it",
                partition.name
            );
        }
    }
    Ok(live)
}
