//! The calls that start feeds and fetch single transactions.

use std::collections::BTreeMap;

use waltz_core_client::Start;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};

use crate::connection::channel::call;
use crate::connection::channel::call::{Begun, Call};
use crate::connection::channel::queue::TooLate;
use crate::connection::client::Client;
use crate::reading::feed::{Feed, FeedAll, FeedOptions};
use crate::values::error::{FeedError, FetchError};
use crate::values::marks::Marks;
use crate::values::transaction::{Loader, Transaction};

/// # Reading records
impl Client {
    /// Streams a partition's transactions, starting after a mark or at the current end ([`Start::Newest`]). The feed
    /// has its own connection, so a slow reader does not delay this client or other feeds.
    pub fn feed(&self, partition: PartitionId, after: impl Into<Start>) -> Feed {
        self.feed_with(partition, after, FeedOptions::new())
    }

    /// Like [`Self::feed`], with options to filter transactions, omit their data, or stop at the current end.
    pub fn feed_with(
        &self,
        partition: PartitionId,
        after: impl Into<Start>,
        options: FeedOptions,
    ) -> Feed {
        let (feed, begun) = Feed::begin(partition, after.into(), options);
        self.begin(begun);
        feed
    }

    /// Streams the transactions of all partitions, including partitions that are added later. Partitions are
    /// interleaved round-robin, each in its own order. A partition starts after its entry in `marks` (see
    /// [`FeedAll::marks`]), or at its first transaction if it has no entry.
    ///
    /// The options apply to each partition. The feed uses one connection per server, regardless of the number of
    /// partitions.
    ///
    /// ```
    /// # use waltz_client::{Client, FeedOptions, Marks};
    /// async fn export(client: &Client, place: &str) -> Result<String, Box<dyn std::error::Error>> {
    ///     let marks: Marks = serde_json::from_str(place)?;
    ///     let mut feed = client.feed_all(marks, FeedOptions::new().until_now());
    ///     while let Some(transaction) = feed.next().await {
    ///         let transaction = transaction?;
    ///         println!("{} {}", transaction.partition(), transaction.id());
    ///     }
    ///     Ok(serde_json::to_string(&feed.marks())?)
    /// }
    /// ```
    pub fn feed_all(&self, marks: Marks, options: FeedOptions) -> FeedAll {
        let (feed, begun) = FeedAll::begin(marks, options);
        self.begin(begun);
        feed
    }

    /// Starts a feed for each partition, after a mark of a given log. The feeds are returned in the order of the map.
    #[doc(hidden)]
    pub fn shared_feeds(
        &self,
        starts: &BTreeMap<PartitionId, (Mark, crate::CreationId)>,
        options: &FeedOptions,
    ) -> Vec<crate::SharedFeed> {
        let (feeds, begun) = crate::SharedFeed::begin(starts, options);
        self.begin(begun);
        feeds
    }

    /// Asks the driver to start a feed. If the client is closed, the feed ends at once.
    fn begin(&self, begun: Begun) {
        if let Err(TooLate(call)) = self.calls.send(Call::Feed(Box::new(begun)))
            && let Call::Feed(begun) = *call
        {
            begun.sources.end(Some(FeedError::Closed));
        }
    }

    /// Fetches one committed transaction with its data.
    ///
    /// # Errors
    /// When the transaction is not committed, was trimmed, or can't be fetched in time.
    pub async fn fetch(
        &self,
        partition: PartitionId,
        id: TransactionId,
    ) -> Result<Transaction, FetchError> {
        Transaction::of_record(call::fetch(&self.calls, partition, id).await?)
    }

    /// Returns a loader with which transactions fetch their data through this client.
    pub(crate) fn loader(&self) -> Loader {
        Loader::new(self.calls.downgrade())
    }
}
