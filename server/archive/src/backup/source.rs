//! The source side of a backup: suspends retention, and finds the first readable transaction of each partition.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::{Either, select};
use futures_util::{StreamExt, TryStreamExt, stream};
use waltz_client::errors::FeedError;
use waltz_client::operator::{OperateError, OperatorRefusal, OperatorRequest};
use waltz_client::{Client, FeedOptions, Mark, PartitionId};

use crate::BACKUP_CONSUMER;

/// So many requests are in flight at a time.
const AT_ONCE: usize = 32;

/// Runs `work` while retention is suspended in these partitions. A user who may only read gets a warning instead.
/// Retention also resumes after an error.
///
/// # Errors
/// The error of `work`, or that of `interrupted` if it completes first.
pub(super) async fn while_held<T>(
    client: &Client,
    partitions: &[PartitionId],
    work: impl Future<Output = anyhow::Result<T>>,
    interrupted: impl Future<Output = anyhow::Error>,
) -> anyhow::Result<T> {
    let hold = |&partition| {
        let consumer = BACKUP_CONSUMER.to_owned();
        let mark = Mark::NONE;
        client.operate(OperatorRequest::AdvanceConsumer { partition, consumer, mark })
    };
    let done = async {
        let held = stream::iter(partitions).map(hold).buffer_unordered(AT_ONCE);
        if let Err(error) = held.try_collect::<()>().await {
            tracing::warn!(
                "retention continues during the backup, which fails if it falls behind: {error}"
            );
        }
        work.await
    };
    let done = match select(pin!(interrupted), pin!(done)).await {
        Either::Left((error, _)) => Err(error),
        Either::Right((done, _)) => done,
    };
    let released = stream::iter(partitions).map(|one| release(client, *one));
    if let Err(error) = released.buffer_unordered(AT_ONCE).try_collect::<()>().await {
        tracing::error!(
            "the consumer {BACKUP_CONSUMER} may still be registered, and then stops retention: {error}; \
             remove it with `waltz consumer remove`"
        );
    }
    done
}

async fn release(client: &Client, partition: PartitionId) -> Result<(), OperateError> {
    use OperatorRefusal::{UnknownConsumer, UnknownPartition};
    match client.remove_consumer(partition, BACKUP_CONSUMER).await {
        Err(
            OperateError::Denied(_)
            | OperateError::Refused(UnknownConsumer { .. } | UnknownPartition { .. }),
        ) => Ok(()),
        released => released,
    }
}

/// A partition, with the part of it that the nodes read from their archive.
#[derive(Debug)]
pub struct Source<'a> {
    /// A client of the partition's log.
    pub client: &'a Client,
    /// The partition.
    pub partition: PartitionId,
    /// How long its server may take to answer.
    pub timeout: Duration,
}

impl Source<'_> {
    /// The earliest mark from `after` on whose next transaction can be read.
    ///
    /// # Errors
    /// When the partition can't be read in time.
    pub async fn first_readable(&self, after: Mark) -> anyhow::Result<Mark> {
        let mut feed = self.client.feed_with(self.partition, after, FeedOptions::new().until_now());
        let Some(batch) = self.client.clock().timeout(self.timeout, feed.next_batch()).await else {
            bail!(
                "transaction {} did not arrive within {:?}: the partition is not served, or the nodes \
                 can't read their archive",
                after.next(),
                self.timeout
            )
        };
        match batch.transpose() {
            Err(FeedError::Trimmed { start, .. }) => Ok(start),
            batch => batch.map(|_| after).context("could not read the log"),
        }
    }
}
