//! `waltz admin cluster upgrade`: finishes a rolling upgrade by restarting one node at a time with the newest protocol
//! version.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;
use serde::Serialize;
use waltz_admin::command::connect::ServerArgs;
use waltz_admin::command::exit::Exit;
use waltz_admin::status::ClusterStatus;
use waltz_client::tools::survey::{Survey, describe};
use waltz_client::{Client, NodeId, OperateError, OperatorRefusal, OperatorRequest};
use waltz_core::text::duration::parse_duration;
use waltz_core::wire::Version;

use super::super::LOOK_EVERY;
use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "\
The nodes restart themselves with the newest protocol version, one after the other. After that, the \
older release can't be used with their data.")]
pub struct UpgradeArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// How long to wait for each node to restart and for its replicas to catch up
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_duration)]
    restart_timeout: Duration,
}

#[derive(Debug, Serialize)]
struct NodeLine {
    /// `upgraded`, or `planned` in a dry run.
    outcome: &'static str,
    node: u32,
    protocol: u16,
}

pub(super) async fn run(args: &UpgradeArgs) -> anyhow::Result<Exit> {
    let change = args.change.of_all_logs();
    let mut operator = change.operator().await?;
    until_whole(&change.server, None, operator.timeout).await.context("nothing was changed")?;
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
    let (outcome, protocol) =
        (if operator.dry_run { "planned" } else { "upgraded" }, Version::NEWEST.0);
    for node in behind {
        if !operator.dry_run {
            // The node may stop before its answer is sent.
            if let Err(error) = ask(&operator.client, node, true).await
                && !matches!(error, OperateError::TimedOut(_))
            {
                return Err(error.into());
            }
            until_whole(&change.server, Some(node), args.restart_timeout)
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
    operator.leave(Exit::Success).await
}

/// Returns whether the node needs a restart.
async fn ask(client: &Client, node: NodeId, restart: bool) -> Result<bool, OperateError> {
    match client.operate(OperatorRequest::Upgrade { node, to: Version::NEWEST, restart }).await {
        Err(OperateError::Refused(OperatorRefusal::Unchanged)) => Ok(false),
        answer => answer.map(|()| true),
    }
}

async fn until_whole(
    server: &ServerArgs,
    upgraded: Option<NodeId>,
    limit: Duration,
) -> anyhow::Result<()> {
    let begun = Instant::now();
    loop {
        match check_whole(server, upgraded).await {
            Err(_) if begun.elapsed() < limit => tokio::time::sleep(LOOK_EVERY).await,
            checked => return checked,
        }
    }
}

/// Fails unless any one node can restart without taking a quorum away.
async fn check_whole(server: &ServerArgs, upgraded: Option<NodeId>) -> anyhow::Result<()> {
    let client = server.operator().await?.client;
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
