//! Looks up the status and log identity of each partition. An archive stores a log under that identity.

use std::collections::BTreeMap;

use anyhow::Context;
use waltz_archive::LogName;
use waltz_client::errors::FeedError;
use waltz_client::operator::PartitionStatus;
use waltz_client::tools::survey::Survey;
use waltz_client::{Client, CreationId, FeedOptions, PartitionId, Start};

/// The status of each partition of a client's log, by the partition's number within that log.
#[derive(Debug)]
pub struct Logs<'a> {
    client: &'a Client,
    served: BTreeMap<PartitionId, PartitionStatus>,
}

impl<'a> Logs<'a> {
    /// Asks all nodes for the partitions that they serve.
    ///
    /// # Errors
    /// When no node describes the cluster.
    pub async fn ask(client: &'a Client) -> anyhow::Result<Self> {
        let survey = Survey::take(client).await?;
        let served = survey.served().into_iter().map(|(id, status)| (id, status.clone())).collect();
        Ok(Self { client, served })
    }

    /// Returns the name of a partition's log in archives, and the status that its server has reported.
    ///
    /// # Errors
    /// When no node serves the partition.
    pub async fn of(&self, partition: PartitionId) -> anyhow::Result<(LogName, &PartitionStatus)> {
        let status = self.served.get(&partition).filter(|status| status.open);
        let status = status.context("no node serves the partition; try again")?;
        let creation = wait_until_served(self.client, status.partition).await?;
        // Nodes use the same name. Partitions of different logs can have the same number, so only the id tells them apart.
        Ok((LogName { partition, creation }, status))
    }
}

/// Waits until a partition is served by reading at the end of its log, which works even if older records are
/// unreadable. Returns the log's identity.
///
/// # Errors
/// When no node serves the partition within the client's timeout.
pub async fn wait_until_served(
    client: &Client,
    partition: PartitionId,
) -> anyhow::Result<CreationId> {
    let options = FeedOptions::new().headers_only().until_now();
    let mut feed = client.feed_with(partition, Start::Newest, options);
    match feed.next_batch().await {
        None | Some(Ok(_) | Err(FeedError::Trimmed { .. })) => feed.log().with_context(|| {
            format!("partition {} has not reported its log's id; try again", partition.0)
        }),
        Some(Err(error)) => {
            Err(error).with_context(|| format!("partition {} can't be read", partition.0))
        }
    }
}
