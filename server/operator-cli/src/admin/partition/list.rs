//! `waltz admin partition list` and `describe`: print the status of a log's partitions.

use clap::Args;
use waltz_admin::command::connect::ServerArgs;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::operator::Operator;
use waltz_admin::status::{ClusterStatus, PartitionLine, date_consumers};
use waltz_admin::values::ranges::PartitionRanges;
use waltz_client::tools::survey::Survey;

use crate::status::{consumer_table, partition_table, replica_table};

#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The partitions: all, or numbers and ranges such as 0-6,9
    #[arg(long, value_name = "P", default_value = "all")]
    partition: PartitionRanges,
}

#[derive(Debug, Args)]
pub struct DescribeArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The partitions: all, or numbers and ranges such as 0-6,9
    #[arg(long, value_name = "P")]
    partition: PartitionRanges,
}

/// Shows partitions, a row each.
///
/// # Errors
/// When the cluster can't be reached or has no such partition.
pub async fn list(args: &ListArgs) -> anyhow::Result<Exit> {
    let mut operator = args.server.of_one_log().operator().await?;
    let lines = lines(&operator, &args.partition).await?;
    match operator.json {
        true => lines.iter().try_for_each(|line| operator.output.json(line))?,
        false => operator.output.line(partition_table(&lines))?,
    }
    operator.leave(Exit::Success).await
}

/// Shows partitions with their replicas and consumers.
///
/// # Errors
/// When the cluster can't be reached or has no such partition.
pub async fn describe(args: &DescribeArgs) -> anyhow::Result<Exit> {
    let mut operator = args.server.of_one_log().operator().await?;
    let mut lines = lines(&operator, &args.partition).await?;
    let view = operator.client.cluster().await?;
    date_consumers(&operator.client, &view, &mut lines).await?;
    if operator.json {
        lines.iter().try_for_each(|line| operator.output.json(line))?;
        return operator.leave(Exit::Success).await;
    }
    let consumers = consumer_table(&lines);
    operator.output.line(partition_table(&lines))?;
    operator.output.paragraph(replica_table(&lines))?;
    if !consumers.is_empty() {
        operator.output.paragraph(consumers)?;
    }
    operator.leave(Exit::Success).await
}

async fn lines(
    operator: &Operator,
    ranges: &PartitionRanges,
) -> anyhow::Result<Vec<PartitionLine>> {
    let survey = Survey::take(&operator.client).await?;
    let named = ranges.resolve(&survey.view)?;
    let is_named = |line: &PartitionLine| named.iter().any(|named| named.0 == line.partition);
    let mut lines = ClusterStatus::of(&survey).partitions;
    lines.retain(is_named);
    Ok(lines)
}
