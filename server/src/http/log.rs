//! Reads a committed range of a partition for HTTP handlers, by single fetches, a feed or the index.

use std::time::Duration;

use axum::http::StatusCode;
use futures_util::stream::{self, Stream, StreamExt};
use tokio::time::timeout;
use waltz_client::{
    Client, FeedOptions, FetchError, HistoryOptions, Mark, PartitionId, Query, Transaction,
    TransactionId,
};

use super::refusal::Refusal;

/// Transactions that are asked for at once.
pub(super) const AT_ONCE: usize = 16;
/// Up to so many are asked for one by one. For more it pays to open a feed.
const FEW: u64 = 256;
/// The same where they are wanted with their data, and the feed sends little ahead.
const WORTH_A_FEED: u64 = 64;
const PAGE_CREDIT: u32 = 128 << 10;
/// How long such a feed may give nothing.
const STALL: Duration = Duration::from_secs(1);
/// The first search of a partition builds its index, which stays in memory. So many are scanned instead.
const WORTH_AN_INDEX: u64 = 10_000;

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

/// The newest match of each query between two marks, by the index. `None`: they are to be [scanned](scan), as they are
/// few, or the index can't tell. The index does not support archives, oversized queries or older servers.
pub(super) async fn look_up(
    client: &Client,
    partition: PartitionId,
    after: Mark,
    upto: Mark,
    queries: Vec<&Query>,
) -> Option<Vec<Transaction>> {
    if upto.count().saturating_sub(after.count()) <= WORTH_AN_INDEX {
        return None;
    }
    let mut newest = Vec::new();
    for query in queries {
        query.check().ok()?;
        let options =
            HistoryOptions::new().after(after).upto(upto).newest_first().limit(1).without_archive();
        let history = client.history_with(partition, query, options).await.ok()?;
        if history.newest != upto {
            return None;
        }
        newest.extend(history.transactions);
    }
    Some(newest)
}

/// Looks at each transaction between two marks, in order. Its data is not there.
///
/// # Errors
/// When not all of them can be had.
pub(super) async fn scan(
    client: &Client,
    partition: PartitionId,
    after: Mark,
    upto: Mark,
    mut see: impl FnMut(&Transaction),
) -> Result<(), Refusal> {
    if upto.count().saturating_sub(after.count()) <= FEW {
        let mut few = std::pin::pin!(between(client, partition, after, upto));
        while let Some(transaction) = few.next().await {
            match transaction {
                Ok(transaction) => see(&transaction),
                Err(FetchError::NotCommitted { .. }) => return Err(beyond(upto)),
                Err(error) => return Err(error.into()),
            }
        }
        return Ok(());
    }
    let mut feed =
        client.feed_with(partition, after, FeedOptions::new().headers_only().until_now());
    while let Some(batch) = feed.next_batch().await {
        for transaction in &batch? {
            if upto.includes(transaction.id()) {
                see(transaction);
            }
            if transaction.id().mark() >= upto {
                return Ok(());
            }
        }
    }
    Err(beyond(upto))
}

/// Nobody can have seen that much.
fn beyond(mark: Mark) -> Refusal {
    let error = format!(
        "the log ends before transaction {mark}: that mark is from another cluster, or the log was reset to an earlier state"
    );
    Refusal::new(StatusCode::UNPROCESSABLE_ENTITY, error)
}
