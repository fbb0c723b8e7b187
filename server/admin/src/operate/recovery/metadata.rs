//! Recovers the cluster metadata by force from a minority of its voters, or rebuilds it from the nodes' disks.

use std::sync::Once;

use anyhow::Context;
use serde::Serialize;
use waltz_client::operator::{KnownPartition, NodeId, OperatorRequest};
use waltz_client::tools::survey::inspect_all;
use waltz_core::id::SetVersion;
use waltz_core::metadata_quorum::{Restoration, RestorationError, restoration};

use super::recall::{metadata_copy, recall};
use crate::command::exit::Exit;
use crate::command::output::{Output, Table};
use crate::operate::connector::Connector;
use crate::operate::opening::wait_until_open;
use crate::operate::operator::Operator;

/// Nodes that were given up can't know that until they reach a node that does.
const GIVEN_UP: &str = "keep the nodes that were given up stopped, or empty their data \
directories. If a majority of them runs and can't reach a survivor, they acknowledge appends that \
are lost later";

#[derive(Debug, Serialize)]
struct KnownLine {
    partition: u32,
    creation: String,
    version: u64,
    replicas: Vec<u32>,
    generation: u64,
}

/// Gives up all voters but the survivors, and waits for the partitions.
///
/// # Errors
/// When the cluster can't be reached, or the operator does not confirm.
pub async fn recover_cluster(
    operator: &mut Operator,
    connector: &Connector,
    survivors: Vec<NodeId>,
) -> anyhow::Result<Exit> {
    operator.confirm("permanently give up the voters that are not in --survivors?")?;
    let is_recovered = recover_metadata(operator, connector, survivors).await?;
    if is_recovered && !operator.dry_run {
        wait_until_open(operator, connector, None).await?;
    }
    Ok(Exit::granted(is_recovered))
}

/// Recovers the cluster metadata, and adds what the nodes' disks know. Returns false if that was refused.
pub(super) async fn recover_metadata(
    operator: &mut Operator,
    connector: &Connector,
    survivors: Vec<NodeId>,
) -> anyhow::Result<bool> {
    let is_recovered = operator.ask(OperatorRequest::RecoverCluster { survivors }).await?;
    // Metadata that needs no recovery may still lack what nodes know that have come back since.
    if !is_recovered && !operator.is_coordinated().await? {
        return Ok(false);
    }
    if is_recovered {
        warn_of_given_up();
    } else {
        operator.say("the cluster metadata is available and was left as it is")?;
    }
    if !operator.dry_run {
        operator.coordinated().await?;
        recall(operator, connector).await?;
    }
    Ok(true)
}

pub(super) fn warn_of_given_up() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tracing::warn!("{GIVEN_UP}"));
}

/// Rebuilds lost or deleted metadata from the nodes' disks, and waits for the partitions. `replicas` is the number for
/// partitions that are added later.
///
/// # Errors
/// When the disks that answer don't determine the metadata, or the operator does not confirm.
pub async fn restore_cluster(
    operator: &mut Operator,
    connector: &Connector,
    replicas: Option<u32>,
) -> anyhow::Result<Exit> {
    let restoration = from_disks(operator).await?;
    let lines: Vec<_> = restoration.partitions.iter().map(line).collect();
    match operator.json {
        true => lines.iter().try_for_each(|line| operator.output.json(line))?,
        false => tell(&lines, &mut operator.output)?,
    }
    let count = restoration.partitions.len();
    operator.confirm(&format!("restore the cluster with these {count} partitions?"))?;
    let replicas = replicas.unwrap_or(restoration.replicas);
    let partitions = restoration.partitions;
    if !operator.ask(OperatorRequest::RestoreCluster { replicas, partitions }).await? {
        return Ok(Exit::Failure);
    }
    if !operator.dry_run {
        recall(operator, connector).await?;
        wait_until_open(operator, connector, None).await?;
    }
    Ok(Exit::Success)
}

/// Asks all nodes, again while some have not heard that the cluster was deleted.
async fn from_disks(operator: &Operator) -> anyhow::Result<Restoration> {
    let polling = operator.polling();
    loop {
        let view = operator.client.cluster().await.context("could not list the cluster's nodes")?;
        let answers = inspect_all(&operator.client, &view).await?;
        let inspections = answers.into_values().filter_map(Result::ok).collect();
        match restoration(inspections, &metadata_copy(operator).await?) {
            Err(RestorationError::Disputed { .. }) if polling.elapsed() < operator.timeout => {
                polling.pause().await;
            }
            found => return Ok(found?),
        }
    }
}

fn line(known: &KnownPartition) -> KnownLine {
    KnownLine {
        partition: known.partition.0,
        creation: known.meta.creation.to_string(),
        version: known.meta.version.0,
        replicas: known.meta.replicas.nodes().map(|node| node.0).collect(),
        generation: known.generation.0,
    }
}

fn tell(lines: &[KnownLine], output: &mut Output) -> std::io::Result<()> {
    let mut table = Table::new("partition, creation, set, replicas, highest number");
    for line in lines {
        let nodes: Vec<_> = line.replicas.iter().map(u32::to_string).collect();
        table.row([
            line.partition.to_string(),
            line.creation.clone(),
            SetVersion(line.version).to_string(),
            nodes.join(","),
            line.generation.to_string(),
        ]);
    }
    output.line(table)
}
