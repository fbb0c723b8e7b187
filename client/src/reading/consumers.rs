//! Reads, advances and removes registered consumers: named marks in the cluster metadata that hold back retention.

use std::collections::BTreeSet;
use std::time::Duration;

use waltz_protocol::id::{CreationId, Mark, PartitionId};
use waltz_protocol::wire::OperatorRequest;

use crate::connection::client::Client;
use crate::values::error::{ClientError, OperateError};
use crate::values::marks::Marks;

/// How long [`Client::wait_for_consumer_marks`] waits for partitions that have no server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before it asks again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// # Holding back retention
impl Client {
    /// Returns the marks that the cluster stores for a registered consumer. Partitions in which the consumer is not
    /// registered have no mark.
    ///
    /// ```
    /// # use waltz_client::errors::ClientError;
    /// # use waltz_client::{Client, FeedAll, FeedOptions};
    /// async fn audit(client: &Client) -> Result<FeedAll, ClientError> {
    ///     let marks = client.consumer_marks("audit").await?;
    ///     Ok(client.feed_all(marks, FeedOptions::new()))
    /// }
    /// ```
    ///
    /// # Errors
    /// When a partition has no server now, or its server does not answer in time.
    pub async fn consumer_marks(&self, consumer: &str) -> Result<Marks, ClientError> {
        let view = self.formed_cluster().await?;
        let mut unknown: BTreeSet<_> = view.partitions.iter().map(|one| one.partition).collect();
        let servers: BTreeSet<_> = view.partitions.iter().filter_map(|one| one.owner).collect();
        let mut marks = Marks::default();
        for server in servers {
            // `status` lists the node's partitions, and `consumers` says which log each mark belongs to.
            let status = self.status(Some(server)).await?;
            let consumers = self.consumers(Some(server)).await?;
            for served in status.partitions {
                let is_registered = served.consumers.iter().any(|(name, _)| name == consumer);
                let told = consumers
                    .iter()
                    .find(|one| one.partition == served.partition && one.name == consumer);
                if let Some(told) = told {
                    marks.set(told.partition, told.applied, told.other_log);
                }
                if told.is_some() || !is_registered {
                    unknown.remove(&served.partition);
                }
            }
        }
        match unknown.first() {
            None => Ok(marks),
            Some(partition) => {
                let reason = format!("partition {partition} is getting another server; ask again");
                Err(ClientError::TimedOut(reason))
            }
        }
    }

    /// Like [`Self::consumer_marks`], but asks again for up to 10 s while a partition has no server, as in a new log.
    #[doc(hidden)]
    pub async fn wait_for_consumer_marks(&self, consumer: &str) -> Result<Marks, ClientError> {
        let deadline = self.clock().now() + SERVER_TIMEOUT;
        loop {
            match self.consumer_marks(consumer).await {
                Err(ClientError::TimedOut(_)) if self.clock().now() < deadline => {}
                result => return result,
            }
            self.clock().sleep(RETRY_PAUSE).await;
        }
    }

    /// Records that a consumer has applied a partition up to `mark`, and registers the consumer if it is new. Retention
    /// by age or size does not trim beyond a consumer's mark. A mark older than the stored one is ignored. This writes
    /// to the cluster metadata, so call it periodically, not for every transaction.
    ///
    /// If this client mounts the partition, the mark is assumed to belong to the log that it follows.
    ///
    /// # Errors
    /// When the cluster does not answer in time, or refuses, for example because the mark is beyond the log's end or
    /// belongs to another log.
    pub async fn advance_consumer(
        &self,
        partition: PartitionId,
        consumer: impl Into<String>,
        mark: Mark,
    ) -> Result<(), OperateError> {
        self.advance(partition, consumer.into(), mark, None).await
    }

    /// Like [`Self::advance_consumer`], with an explicit log id, for callers that do not mount the partition.
    ///
    /// # Errors
    /// See [`Self::advance_consumer`].
    pub async fn advance_consumer_of(
        &self,
        partition: PartitionId,
        log: CreationId,
        consumer: impl Into<String>,
        mark: Mark,
    ) -> Result<(), OperateError> {
        self.advance(partition, consumer.into(), mark, Some(log)).await
    }

    /// Removes a registered consumer, so that it no longer holds back retention.
    ///
    /// # Errors
    /// When there is no such consumer, or the cluster does not answer in time.
    pub async fn remove_consumer(
        &self,
        partition: PartitionId,
        consumer: impl Into<String>,
    ) -> Result<(), OperateError> {
        let consumer = consumer.into();
        self.send_request(OperatorRequest::RemoveConsumer { partition, consumer }).await
    }
}
