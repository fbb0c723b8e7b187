//! `waltz admin cluster restore`: rebuilds lost or deleted cluster metadata from the nodes' disks.

use std::time::Instant;

use anyhow::Context;
use clap::Args;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Output, Table};
use waltz_admin::operate::operator::Operator;
use waltz_client::tools::survey::inspect_all;
use waltz_client::{KnownPartition, OperatorRequest};
use waltz_core::cluster::MAX_REPLICAS;
use waltz_core::id::SetVersion;
use waltz_core::metadata_quorum::{Restoration, RestorationError, restoration};

use super::super::LOOK_EVERY;
use super::super::operator::ChangeArgs;
use super::super::recall::{metadata_copy, recall};
use super::opening::wait_until_open;

#[derive(Debug, Args)]
#[command(
    after_help = "Start all nodes first. Every partition gets the newest replica set that a \
majority of its replicas agrees on. Drains, preferences, consumers and pending moves are not \
restored: set them again. Retention is paused for each log until you run `waltz admin log \
confirm`."
)]
pub struct RestoreArgs {
    #[command(flatten)]
    pub(in crate::admin) change: ChangeArgs,

    /// Number of replicas for partitions that are added later [default: as many as most partitions have; 3 if that is
    /// 1 and there are fewer than 3 nodes]
    #[arg(long, value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_REPLICAS)))]
    pub(in crate::admin) replicas: Option<u32>,
}

#[derive(Debug, Serialize)]
struct KnownLine {
    partition: u32,
    creation: String,
    version: u64,
    replicas: Vec<u32>,
    generation: u64,
}

pub(in crate::admin) async fn run(args: &RestoreArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let restoration = from_disks(&operator).await?;
    let lines: Vec<_> = restoration.partitions.iter().map(line).collect();
    match operator.json {
        true => lines.iter().try_for_each(|line| operator.output.json(line))?,
        false => tell(&lines, &mut operator.output)?,
    }
    let count = restoration.partitions.len();
    operator.confirm(&format!("restore the cluster with these {count} partitions?"))?;
    let replicas = args.replicas.unwrap_or(restoration.replicas);
    let partitions = restoration.partitions;
    if !operator.ask(OperatorRequest::RestoreCluster { replicas, partitions }).await? {
        return operator.leave(Exit::Failure).await;
    }
    if !operator.dry_run {
        recall(&mut operator, &args.change.server).await?;
        wait_until_open(&mut operator, &args.change.server, None).await?;
    }
    operator.leave(Exit::Success).await
}

/// Asks all nodes, again while some have not heard that the cluster was deleted.
async fn from_disks(operator: &Operator) -> anyhow::Result<Restoration> {
    let begun = Instant::now();
    loop {
        let view = operator.client.cluster().await.context("could not list the cluster's nodes")?;
        let answers = inspect_all(&operator.client, &view).await?;
        let inspections = answers.into_values().filter_map(Result::ok).collect();
        match restoration(inspections, &metadata_copy(operator).await?) {
            Err(RestorationError::Disputed { .. }) if begun.elapsed() < operator.timeout => {
                tokio::time::sleep(LOOK_EVERY).await;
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
