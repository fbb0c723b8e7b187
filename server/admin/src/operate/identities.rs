//! Looks up the status and log identity of each partition. An archive stores a log under that identity.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use waltz_archive::{LogName, ObjectFormat};
use waltz_client::errors::FeedError;
use waltz_client::operator::{Member, NodeInspection, PartitionStatus};
use waltz_client::tools::survey::{Survey, inspect_all};
use waltz_client::{Client, CreationId, FeedOptions, PartitionId, Start};
use waltz_core::wire::Version;

/// The status of each partition of a client's log, by the partition's number within that log.
#[derive(Debug)]
pub struct Logs<'a> {
    client: &'a Client,
    survey: Survey,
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
        Ok(Self { client, survey, served })
    }

    /// The newest archive object format that all responding nodes can read.
    pub fn format(&self) -> ObjectFormat {
        ObjectFormat::known_to(
            self.survey.versions.values().copied().min().unwrap_or(Version::OLDEST),
        )
    }

    /// Returns the name of a partition's log in archives, and the status that its server has reported.
    ///
    /// # Errors
    /// When no node serves the partition, or none reports the log's id.
    pub async fn of(&self, partition: PartitionId) -> anyhow::Result<(LogName, &PartitionStatus)> {
        let status = self.served.get(&partition).filter(|status| status.open);
        let status = status.context("no node serves the partition; try again")?;
        let creation = self.identity(status).await?;
        // Nodes use the same name. Partitions of different logs can have the same number, so only the id tells them apart.
        Ok((LogName { partition, creation }, status))
    }

    /// The identity of a partition's log. Tools learn it here and nowhere else.
    async fn identity(&self, status: &PartitionStatus) -> anyhow::Result<CreationId> {
        match wait_until_served(self.client, status.partition).await? {
            Some(creation) => Ok(creation),
            None => self.inspected(status).await,
        }
    }

    /// Gets the identity from a replica, because a server running 0.1.0 (01b2313) does not report it.
    async fn inspected(&self, status: &PartitionStatus) -> anyhow::Result<CreationId> {
        // Inspections name partitions by their ids, which are their numbers where there is one log.
        let has_named_logs = self.client.logs().await.is_ok_and(|logs| !logs.is_empty());
        ensure!(!has_named_logs, "the partition's server did not report the log's id; try again");
        let inspections = inspect_all(self.client, &self.survey.view).await?;
        let is_member = |node: &&NodeInspection| {
            let storage = node.storage;
            storage
                .is_some_and(|storage| status.members.contains(Member { node: node.node, storage }))
        };
        let members = inspections.values().flatten().filter(is_member);
        let mut replicas = members.flat_map(|node| &node.replicas);
        let own = replicas.find(|replica| replica.partition == status.partition);
        Ok(own.context("no replica of the partition reported the log's id")?.creation)
    }
}

/// Waits until a partition is served by reading at the end of its log, which works even if older records are
/// unreadable. Returns the log's identity, or `None` if the server runs 0.1.0 (01b2313).
///
/// # Errors
/// When no node serves the partition within the client's timeout.
pub async fn wait_until_served(
    client: &Client,
    partition: PartitionId,
) -> anyhow::Result<Option<CreationId>> {
    let options = FeedOptions::new().headers_only().until_now();
    let mut feed = client.feed_with(partition, Start::Newest, options);
    match feed.next_batch().await {
        None | Some(Ok(_) | Err(FeedError::Trimmed { .. })) => Ok(feed.log()),
        Some(Err(error)) => {
            Err(error).with_context(|| format!("partition {} can't be read", partition.0))
        }
    }
}
