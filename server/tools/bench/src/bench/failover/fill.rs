//! Fills the lock windows in the way that is slowest to read back: each record is a run of its own, and the runs of all
//! partitions are interleaved in the journal.

use anyhow::Context;
use tokio::task::JoinSet;
use waltz_client::{Mark, PartitionId, Partitions, TransactionId};

use super::appender::locked_request;
use crate::cluster::LocalCluster;

/// Appends `records` records to each of the empty partitions, one at a time in each partition.
pub(super) async fn fill(
    cluster: &LocalCluster,
    partitions: u32,
    records: u64,
) -> anyhow::Result<()> {
    let partitions = (0..partitions).map(PartitionId);
    let client = super::client(cluster, partitions.clone().collect::<Partitions>()).await?;
    client.flush().await.context("the partitions can't be appended to")?;
    let mut appenders = JoinSet::new();
    for partition in partitions {
        let client = client.clone();
        appenders.spawn(async move {
            for id in (0..records).map(TransactionId) {
                let appended =
                    client.append(partition, locked_request(id).at(Mark::before(id))).await;
                appended.with_context(|| format!("could not fill partition {}", partition.0))?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(filled) = appenders.join_next().await {
        filled??;
    }
    client.close().await;
    Ok(())
}
