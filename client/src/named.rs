//! `NamedLog`, which reads another log of the cluster than the one that the client is configured for.

use waltz_core_client::Start;
use waltz_protocol::id::PartitionId;

use crate::client::Client;
use crate::feed::{Feed, FeedAll, FeedOptions};
use crate::marks::Marks;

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

impl Client {
    /// Returns a handle for reading another log of the cluster. Appends still go to the client's own log,
    /// [`ClientConfig::log`](crate::ClientConfig::log).
    pub fn log(&self, name: impl Into<String>) -> NamedLog {
        NamedLog { client: self.clone(), name: name.into() }
    }
}

impl NamedLog {
    /// The log's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The client that it was made by.
    pub(crate) fn client(&self) -> &Client {
        &self.client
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
