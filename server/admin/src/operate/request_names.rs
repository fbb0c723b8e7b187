//! Shows, sets and removes a log's window for request names, which is a retention hold in each of its partitions.

use std::time::Duration;

use anyhow::ensure;
use serde::Serialize;
use waltz_client::operator::OperatorRequest;
use waltz_client::{Mark, NameHolds, PartitionId};
use waltz_core::cluster::{name_hold, name_window};
use waltz_core::text::duration::format_duration;

use super::logs::number_of;
use super::operator::Operator;
use crate::command::output::Table;

/// A partition's window, as JSON.
#[derive(Debug, Serialize)]
struct WindowLine {
    partition: u32,
    window_seconds: Option<f64>,
    /// The last transaction whose name has expired.
    expired: Option<u64>,
    /// The last transaction that was trimmed.
    trimmed: Option<u64>,
}

/// Lists a log's partitions in ascending order.
async fn partitions_of(operator: &Operator, log: &str) -> anyhow::Result<Vec<PartitionId>> {
    operator.cluster().await?;
    let id = number_of(operator, log).await?;
    let view = operator.client.cluster().await?;
    let all = view.partitions.iter().map(|one| one.partition);
    let partitions: Vec<_> = all.filter(|partition| partition.log() == id).collect();
    ensure!(!partitions.is_empty(), "log {log} has no partitions yet; run the command again");
    Ok(partitions)
}

/// Sets the window, or removes it with `None`. Names that have expired stay expired. An interrupted call can be repeated.
/// Returns false if a request was refused.
///
/// # Errors
/// When there is no such log, the window is out of range, or a partition has no server.
pub async fn set_name_window(
    operator: &mut Operator,
    log: &str,
    window: Option<Duration>,
) -> anyhow::Result<bool> {
    let wanted = window.map(name_hold);
    let is_valid = wanted.as_ref().is_none_or(|name| name_window(name).is_some());
    ensure!(is_valid, "a window for request names must be between 1s and 100y");
    // The first partition comes first, because a partition without a hold inherits its window.
    for partition in partitions_of(operator, log).await? {
        if let Some(consumer) = wanted.clone() {
            // This stops retention, so the log can't be trimmed beyond the mark that is read next.
            let hold = OperatorRequest::AdvanceConsumer { partition, consumer, mark: Mark::NONE };
            if !operator.ask(hold).await? {
                return Ok(false);
            }
        }
        let holds = holds_with(operator, partition, wanted.as_ref()).await?;
        for consumer in holds.consumers.into_iter().filter(|name| Some(name) != wanted.as_ref()) {
            if let Some(wanted) = &wanted {
                advance(operator, partition, wanted, holds.expired).await?;
            }
            if !operator.ask(OperatorRequest::RemoveConsumer { partition, consumer }).await? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Reads a partition's holds, once its server has heard of the `wanted` hold and so obeys it.
async fn holds_with(
    operator: &Operator,
    partition: PartitionId,
    wanted: Option<&String>,
) -> anyhow::Result<NameHolds> {
    let polling = operator.polling();
    loop {
        let holds = operator.client.name_holds(partition).await?;
        if operator.dry_run || wanted.is_none_or(|name| holds.consumers.contains(name)) {
            return Ok(holds);
        }
        ensure!(
            polling.elapsed() < operator.timeout,
            "the server of {partition} has not heard of the window; run the command again"
        );
        polling.pause().await;
    }
}

/// Declares the names of all trimmed transactions expired, although their window may not have passed.
///
/// # Errors
/// When the log has no window, or a partition has no server.
pub async fn forget_trimmed_names(operator: &mut Operator, log: &str) -> anyhow::Result<()> {
    for partition in partitions_of(operator, log).await? {
        let holds = operator.client.name_holds(partition).await?;
        ensure!(
            operator.dry_run || !holds.consumers.is_empty(),
            "log {log} has no window for request names; add --window"
        );
        for consumer in &holds.consumers {
            advance(operator, partition, consumer, holds.start).await?;
        }
    }
    Ok(())
}

async fn advance(
    operator: &mut Operator,
    partition: PartitionId,
    consumer: &str,
    mark: Mark,
) -> anyhow::Result<()> {
    if operator.dry_run {
        let consumer = consumer.to_owned();
        operator.ask(OperatorRequest::AdvanceConsumer { partition, consumer, mark }).await?;
        return Ok(());
    }
    // Naming the log also moves a hold of a partition that has forked.
    let lineages = operator.client.lineages(Some(partition)).await?.partitions;
    ensure!(!lineages.is_empty(), "a node does not know {partition} yet; run the command again");
    Ok(operator.client.advance_consumer_of(partition, lineages[0].1.log(), consumer, mark).await?)
}

/// Prints the window of each partition, and warns if names were trimmed before they had expired.
///
/// # Errors
/// When there is no such log, or a partition has no server.
pub async fn show_name_window(operator: &mut Operator, log: &str) -> anyhow::Result<()> {
    let mut table = Table::new("partition, window, expired, trimmed");
    let mut has_gap = false;
    for partition in partitions_of(operator, log).await? {
        let holds = operator.client.name_holds(partition).await?;
        let window = holds.consumers.iter().filter_map(|name| name_window(name)).max();
        has_gap |= window.is_some() && holds.start > holds.expired;
        let partition = partition.within_log().0;
        if operator.json {
            let [expired, trimmed] = [holds.expired, holds.start].map(|mark| Some(mark.id()?.0));
            let window_seconds = window.map(|window| window.as_secs_f64());
            operator.output.json(&WindowLine { partition, window_seconds, expired, trimmed })?;
        }
        table.row([
            partition.to_string(),
            window.map_or_else(|| "none".to_owned(), format_duration),
            holds.expired.to_string(),
            holds.start.to_string(),
        ]);
    }
    if !operator.json {
        operator.output.line(table)?;
    }
    if has_gap {
        operator.warn(
            "some trimmed transactions are not yet known to be older than the window. Unless they \
             are archived, request names are refused for up to one window. --forget-trimmed accepts \
             names at once, but a retry of a trimmed request is then appended again",
        )?;
    }
    Ok(())
}
