//! `NamedLog`, which reads another log of the cluster than the one that the client is configured for.

use waltz_core_client::Start;
use waltz_protocol::id::{LogId, PartitionId};

use crate::connection::client::Client;
use crate::reading::feed::{Feed, FeedAll, FeedOptions};
use crate::values::error::FeedError;
use crate::values::marks::Marks;

/// Reads a log of the cluster that is not the client's own. Created by [`Client::log`].
///
/// ```no_run
/// # use waltz_client::{Client, Mark, PartitionId};
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut payments = client.log("payments").feed(PartitionId(0), Mark::NONE);
/// while let Some(payment) = payments.next().await {
///     println!("{:?}", payment?.bytes().await?);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct NamedLog {
    client: Client,
    name: String,
}

/// # Reading other logs
impl Client {
    /// Returns a handle for reading another log of the cluster. Appends still go to the client's own log,
    /// [`ClientConfig::log`](crate::ClientConfig::log).
    pub fn log(&self, name: impl Into<String>) -> NamedLog {
        NamedLog { client: self.clone(), name: name.into() }
    }

    /// Like [`Self::feed_with`], but a client of all logs can pass a partition of any log. A feed needs a connection
    /// that is bound to its log, so this looks up the log's current name.
    ///
    /// # Errors
    /// When the log was deleted, or no node answers in time.
    #[doc(hidden)]
    pub async fn feed_of_any_log(
        &self,
        partition: PartitionId,
        after: Start,
        options: FeedOptions,
    ) -> Result<Feed, FeedError> {
        if partition.log() == LogId::DEFAULT {
            return Ok(self.feed_with(partition, after, options));
        }
        let logs = self.logs().await.map_err(FeedError::of_request)?;
        let found = logs.into_iter().find(|(id, _)| *id == partition.log());
        let (_, log) = found.ok_or(FeedError::UnknownPartition(partition))?;
        Ok(self.log(log.name).feed_with(partition.within_log(), after, options))
    }
}

impl NamedLog {
    /// The log's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Reads one of its partitions, as [`Client::feed`] reads those of the client's own log.
    pub fn feed(&self, partition: PartitionId, after: impl Into<Start>) -> Feed {
        self.feed_with(partition, after, FeedOptions::new())
    }

    /// Like [`Self::feed`], with [`FeedOptions`].
    pub fn feed_with(
        &self,
        partition: PartitionId,
        after: impl Into<Start>,
        options: FeedOptions,
    ) -> Feed {
        self.client.feed_with(partition, after, options.of(self.name.clone()))
    }

    /// Reads all of its partitions, as [`Client::feed_all`] reads those of the client's own log.
    pub fn feed_all(&self, marks: Marks, options: FeedOptions) -> FeedAll {
        self.client.feed_all(marks, options.of(self.name.clone()))
    }
}
