//! Derives the retention holds that a log's applications need from the log's own records.
//!
//! Holds are stored only in the cluster metadata, which a recovery can lose. But entities, workers and vaults all write
//! records that show where they need one.

use std::collections::BTreeSet;

use waltz_protocol::cluster::ENTITY_HOLD;
use waltz_workers::queue::format::PROGRESS;

use crate::entities::format::LAYOUT;
use crate::entities::layout::RecordedLayout;
use crate::erasure::{self, ERASED_EVENT};
use crate::errors::FeedError;
use crate::operator::LogId;
use crate::values::envelope::{MESSAGE, STATE_CONSUMER, TIMER, is_valid_name};
use crate::{Client, HistoryOptions, PartitionId, Query};

/// Returns the partition and the consumer name of each hold that a log needs in its `partitions`.
///
/// `client` is a client of all logs, or else `log` is [`LogId::DEFAULT`], which then means the client's own log.
///
/// # Errors
/// When a partition can't be read.
pub async fn required_holds(
    client: &Client,
    log: LogId,
    partitions: u32,
) -> Result<BTreeSet<(PartitionId, String)>, FeedError> {
    required_holds_with(client, log, partitions, HistoryOptions::new()).await
}

/// Like [`required_holds`], with options for its searches, such as [`HistoryOptions::without_archive`].
///
/// # Errors
/// When a partition can't be read.
pub async fn required_holds_with(
    client: &Client,
    log: LogId,
    partitions: u32,
    options: HistoryOptions,
) -> Result<BTreeSet<(PartitionId, String)>, FeedError> {
    // The first partition has the layouts of entities, and the erasures that vaults replay.
    let first = PartitionId::of(log, 0);
    let mut holds = BTreeSet::new();
    let with_entities = partitions_with_entities(client, first, options.clone()).await?;
    for number in 0..partitions {
        let partition = PartitionId::of(log, number);
        holds.extend((number < with_entities).then(|| (partition, ENTITY_HOLD.to_owned())));
        for worker in workers_in(client, partition).await? {
            holds.insert((partition, format!("{STATE_CONSUMER}{worker}")));
        }
    }
    let erased = Query::new().event(ERASED_EVENT);
    if !client.retained_history(first, &erased, options.limit(1)).await?.transactions.is_empty() {
        holds.insert((first, erasure::CONSUMER.to_owned()));
    }
    Ok(holds)
}

/// The largest number of partitions that the entities of one type are spread over.
async fn partitions_with_entities(
    client: &Client,
    first: PartitionId,
    options: HistoryOptions,
) -> Result<u32, FeedError> {
    let query = Query::new().event(LAYOUT);
    let layouts = client.retained_history(first, &query, options).await?.transactions;
    Ok(layouts.iter().filter_map(RecordedLayout::partitions_in).max().unwrap_or(0))
}

/// The workers that have state, timers or messages in a partition. Their holds have kept those from being trimmed.
async fn workers_in(
    client: &Client,
    partition: PartitionId,
) -> Result<BTreeSet<String>, FeedError> {
    let query = Query::new().event(PROGRESS).event(TIMER).event(MESSAGE);
    let mut names = BTreeSet::new();
    let mut page = HistoryOptions::new().partial().without_archive();
    loop {
        let found = client.retained_history(partition, &query, page.clone()).await?;
        let labels = found.transactions.iter().filter_map(|record| record.label("worker"));
        names.extend(labels.filter(|name| is_valid_name(name)).map(str::to_owned));
        if found.mark >= found.newest {
            return Ok(names);
        }
        page = page.log(found.log).after(found.mark).upto(found.newest);
    }
}
