//! Reads a committed range of a partition for HTTP handlers, by single fetches or a feed.

use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use tokio::time::timeout;
use waltz_client::errors::FetchError;
use waltz_client::{Client, FeedOptions, Mark, PartitionId, Transaction, TransactionId};

/// Transactions that are asked for at once.
pub(super) const AT_ONCE: usize = 16;
/// Up to so many are asked for one by one. For more it pays to open a feed.
const WORTH_A_FEED: u64 = 64;
const PAGE_CREDIT: u32 = 128 << 10;
/// How long such a feed may give nothing.
const STALL: Duration = Duration::from_secs(1);

/// The transactions between two marks, in order.
pub(super) fn between(
    client: &Client,
    partition: PartitionId,
    after: Mark,
    upto: Mark,
) -> impl Stream<Item = Result<Transaction, FetchError>> + Send + use<> {
    let client = client.clone();
    let fetch = move |id| {
        let client = client.clone();
        async move { client.fetch(partition, TransactionId(id)).await }
    };
    stream::iter(after.count()..upto.count()).map(fetch).buffered(AT_ONCE)
}

/// The same; many come by a feed. Where that fails or stalls they are asked for one by one, which tells why.
pub(super) fn stretch(
    client: &Client,
    partition: PartitionId,
    after: Mark,
    upto: Mark,
) -> impl Stream<Item = Result<Transaction, FetchError>> + Send + use<> {
    let is_worth_it = upto.count().saturating_sub(after.count()) > WORTH_A_FEED;
    let options = FeedOptions::new().credit_bytes(PAGE_CREDIT);
    let feed = is_worth_it.then(|| client.feed_with(partition, after, options));
    let client = client.clone();
    let batches = stream::unfold((feed, after), move |(mut feed, at)| {
        let client = client.clone();
        async move {
            if at >= upto {
                return None;
            }
            let fed = match &mut feed {
                Some(feed) => timeout(STALL, feed.next_batch()).await.ok().flatten(),
                None => None,
            };
            let Some(Ok(mut batch)) = fed else {
                return Some((between(&client, partition, at, upto).right_stream(), (None, upto)));
            };
            batch.retain(|one| upto.includes(one.id()));
            let at = batch.last().map_or(at, |last| last.id().mark());
            Some((stream::iter(batch.into_iter().map(Ok)).left_stream(), (feed, at)))
        }
    });
    batches.flatten()
}
