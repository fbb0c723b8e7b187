//! Finishes a rolling upgrade by restarting one node at a time with the newest protocol version.
//!
//! This is a step of its own because it can't be rolled back. Before the first restart and after each one, the
//! procedure waits until all replicas have joined, so that no restart takes a quorum away.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde::Serialize;
use waltz_client::Client;
use waltz_client::operator::{NodeId, OperateError, OperatorRefusal, OperatorRequest};
use waltz_client::tools::survey::{Survey, describe};
use waltz_core::wire::Version;

use super::connector::Connector;
use super::operator::Operator;
use crate::status::ClusterStatus;

#[derive(Debug, Serialize)]
struct NodeLine {
    /// `upgraded`, or `planned` in a dry run.
    outcome: &'static str,
    node: u32,
    protocol: u16,
}

/// Restarts each node that speaks an older version, and waits up to `restart_timeout` for its replicas to catch up. The
/// operator and the connector see all logs.
///
/// # Errors
/// When a node is missing, can't be upgraded or does not come back, or the operator does not confirm.
pub async fn upgrade(
    operator: &mut Operator,
    connector: &Connector,
    restart_timeout: Duration,
) -> anyhow::Result<()> {
    until_whole(operator, connector, None, operator.timeout)
        .await
        .context("nothing was changed")?;
    let mut behind = Vec::new();
    for node in describe(&operator.client)
        .await?
        .nodes
        .into_iter()
        .filter(|node| node.live)
        .map(|node| node.node)
    {
        match ask(&operator.client, node, false).await {
            Ok(is_behind) => behind.extend(is_behind.then_some(node)),
            Err(OperateError::TimedOut(_)) => {
                bail!(
                    "nothing was changed: {node} does not answer the request to upgrade; start it with this release first"
                )
            }
            Err(error) => {
                return Err(error).context(format!("nothing was changed, because of {node}"));
            }
        }
    }
    if !behind.is_empty() {
        operator
            .confirm("restart the nodes? You can't roll back to the older release afterwards.")?;
    }
    let outcome = if operator.dry_run { "planned" } else { "upgraded" };
    let protocol = Version::NEWEST.0;
    for node in behind {
        if !operator.dry_run {
            // The node may stop before its answer is sent.
            if let Err(error) = ask(&operator.client, node, true).await
                && !matches!(error, OperateError::TimedOut(_))
            {
                return Err(error.into());
            }
            until_whole(operator, connector, Some(node), restart_timeout)
                .await
                .context("the upgrade is not finished; run the command again")?;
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

/// Returns whether the node needs a restart.
async fn ask(client: &Client, node: NodeId, restart: bool) -> Result<bool, OperateError> {
    match client.operate(OperatorRequest::Upgrade { node, to: Version::NEWEST, restart }).await {
        Err(OperateError::Refused(OperatorRefusal::Unchanged)) => Ok(false),
        answer => answer.map(|()| true),
    }
}

async fn until_whole(
    operator: &Operator,
    connector: &Connector,
    upgraded: Option<NodeId>,
    limit: Duration,
) -> anyhow::Result<()> {
    let polling = operator.polling();
    loop {
        match check_whole(connector, upgraded).await {
            Err(_) if polling.elapsed() < limit => polling.pause().await,
            checked => return checked,
        }
    }
}

/// Fails unless any one node can restart without taking a quorum away.
async fn check_whole(connector: &Connector, upgraded: Option<NodeId>) -> anyhow::Result<()> {
    let client = connector.connect().await?;
    if let Some(node) = upgraded {
        ensure!(!ask(&client, node, false).await?, "{node} has not restarted; its log says why");
    }
    let survey = Survey::take(&client).await?;
    for node in
        survey.view.nodes.iter().filter(|node| node.live).map(|node| node.node).chain(upgraded)
    {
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
    client.close().await;
    Ok(())
}
