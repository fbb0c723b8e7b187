//! Reads a committed range of a partition for HTTP handlers, by single fetches or a feed.

use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::time::timeout;
use waltz_client::errors::FetchError;
use waltz_client::{Client, Feed, FeedOptions, Mark, PartitionId, Transaction, TransactionId};

/// Transactions that are asked for at once.
pub(super) const AT_ONCE: usize = 16;
/// Up to so many are asked for one by one. For more it pays to open a feed.
const WORTH_A_FEED: u64 = 64;
/// How long such a feed may give nothing.
const STALL: Duration = Duration::from_secs(1);

/// Opens a feed at the start of a range, if the range is long enough for that to pay.
pub(super) fn feed_for(
    client: &Client,
    partition: PartitionId,
    range: Range<Mark>,
    credit_bytes: u32,
) -> Option<Feed> {
    let length = range.end.count().saturating_sub(range.start.count());
    let options = FeedOptions::new().credit_bytes(credit_bytes);
    (length > WORTH_A_FEED).then(|| client.feed_with(partition, range.start, options))
}

/// Reads the transactions between two marks, in order. If its feed fails or stalls, it fetches the rest, which tells why.
pub(super) struct RangeReader<'a> {
    client: &'a Client,
    partition: PartitionId,
    /// The part of the range that `next` has not returned yet.
    rest: Range<Mark>,
    feed: Option<Feed>,
    fetches: Option<BoxStream<'a, Result<Transaction, FetchError>>>,
}

impl<'a> RangeReader<'a> {
    /// `feed` has to stand at the start of the range.
    pub(super) fn new(
        client: &'a Client,
        partition: PartitionId,
        range: Range<Mark>,
        feed: Option<Feed>,
    ) -> Self {
        Self { client, partition, rest: range, feed, fetches: None }
    }

    /// Returns `None` at the end of the range.
    pub(super) async fn next(&mut self) -> Result<Option<Transaction>, FetchError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let next = match self.next_of_feed().await {
            Some(fed) => fed,
            None => self.next_fetched().await?,
        };
        self.rest.start = next.id().mark();
        Ok(Some(next))
    }

    /// The feed, if it has delivered all that was read.
    pub(super) fn into_feed(self) -> Option<Feed> {
        self.feed
    }

    async fn next_of_feed(&mut self) -> Option<Transaction> {
        let feed = self.feed.as_mut()?;
        let fed = match feed.next().now_or_never() {
            Some(buffered) => buffered,
            None => timeout(STALL, feed.next()).await.ok().flatten(),
        };
        let fed = fed.and_then(Result::ok);
        self.feed.take_if(|_| fed.is_none());
        fed
    }

    async fn next_fetched(&mut self) -> Result<Transaction, FetchError> {
        let Self { client, partition, .. } = *self;
        let ids = self.rest.start.count()..self.rest.end.count();
        let fetch = move |id| client.fetch(partition, TransactionId(id));
        let fetches = self
            .fetches
            .get_or_insert_with(|| stream::iter(ids).map(fetch).buffered(AT_ONCE).boxed());
        fetches.next().await.expect("each id of the range is fetched")
    }
}
