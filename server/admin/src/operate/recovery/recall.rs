//! Adds the logs and partitions found on the nodes' disks back to the cluster metadata, which may have lost its newest
//! changes in a restore or an unsafe recovery.

use std::collections::BTreeSet;

use anyhow::ensure;
use waltz_client::operator::{ClusterView, OperatorRequest};
use waltz_client::tools::survey::{Survey, ask_all, describe, inspect_all};
use waltz_core::cluster::{DEFAULT_LOG, MetadataCopy};
use waltz_core::metadata_quorum::lacking;

use crate::operate::connector::Connector;
use crate::operate::operator::Operator;

/// Returns the cluster view according to the current metadata.
///
/// A client merges the views of all nodes that it has talked to, and a node that has not yet read the recovered
/// metadata still reports lost entries. So this uses a new client, which has talked to only one node, after that node
/// has read the metadata.
///
/// # Errors
/// When no node answers, or the node does not reach a coordinator in time.
async fn recorded_view(operator: &Operator, connector: &Connector) -> anyhow::Result<ClusterView> {
    let polling = operator.polling();
    loop {
        let client = connector.connect().await?;
        let view = describe(&client).await?;
        let has_read_metadata = client.inspect(None).await?.coordinator;
        client.close().await;
        if has_read_metadata {
            return Ok(view);
        }
        ensure!(
            polling.elapsed() < operator.timeout,
            "the node that was reached has no connection to a coordinator; run the command again"
        );
        polling.pause().await;
    }
}

/// Merges the on-disk metadata copies of all live nodes.
///
/// # Errors
/// When no node can be asked.
pub(super) async fn metadata_copy(operator: &Operator) -> anyhow::Result<MetadataCopy> {
    Ok(MetadataCopy::of_all(metadata_copies(operator).await?))
}

/// The same, once all nodes have read the recovered metadata. Before that, a node may still repeat lost renames.
async fn settled_metadata_copy(operator: &Operator) -> anyhow::Result<MetadataCopy> {
    let polling = operator.polling();
    loop {
        let all = metadata_copies(operator).await?;
        let losses: BTreeSet<_> = all
            .iter()
            .filter(|one| **one != MetadataCopy::default())
            .map(|one| one.age.0)
            .collect();
        if losses.len() <= 1 || polling.elapsed() >= operator.timeout {
            return Ok(MetadataCopy::of_all(all));
        }
        polling.pause().await;
    }
}

async fn metadata_copies(operator: &Operator) -> anyhow::Result<Vec<MetadataCopy>> {
    let view = operator.client.cluster().await?;
    let ask = |client: waltz_client::Client, node| async move { client.recollection(node).await };
    let answers = ask_all(&operator.client, &view, ask).await?;
    Ok(answers.into_values().filter_map(Result::ok).collect())
}

/// Adds all partitions and logs on the disks of live nodes to the cluster metadata.
///
/// # Errors
/// When no node can be asked, or nothing can be printed.
pub(super) async fn recall(operator: &mut Operator, connector: &Connector) -> anyhow::Result<()> {
    let copy = settled_metadata_copy(operator).await?;
    let survey = Survey::take(&operator.client).await?;
    let answers = inspect_all(&operator.client, &survey.view).await?;
    let inspections: Vec<_> = answers.into_values().filter_map(Result::ok).collect();
    let view = recorded_view(operator, connector).await?;
    let recorded = view.partitions.iter().map(|one| (one.partition, one.version));
    let (partitions, untold) = lacking(&inspections, &copy, &recorded.collect(), &survey.served());
    untold.iter().for_each(|error| tracing::warn!("{error}; then run the command again"));
    let known = operator.client.logs().await?;
    let holds = operator.client.terms().await?;
    let is_known = partitions.is_empty() && copy.is_in(&known, &holds);
    if is_known || !operator.ask(OperatorRequest::Recall { recollection: copy, partitions }).await?
    {
        return Ok(());
    }
    tell_held(operator).await
}

/// Says which logs are kept whole until somebody confirms their settings.
async fn tell_held(operator: &mut Operator) -> anyhow::Result<()> {
    if operator.dry_run || operator.json {
        return Ok(());
    }
    let holds = operator.client.terms().await?;
    let logs = operator.client.logs().await?;
    let named = logs.into_iter().map(|(id, log)| (id, log.name));
    let all =
        [(waltz_client::operator::LogId::DEFAULT, DEFAULT_LOG.to_owned())].into_iter().chain(named);
    let held = all.filter(|(id, _)| holds.of(*id).is_some_and(|holds| holds.is_unconfirmed));
    let held: Vec<_> = held.map(|(_, name)| name).collect();
    if !held.is_empty() {
        operator.output.line(format_args!(
            "nothing is trimmed by age, size or consumers until you have checked the settings of \
             {} and confirmed them: waltz admin log confirm NAME",
            held.join(", ")
        ))?;
    }
    Ok(())
}
