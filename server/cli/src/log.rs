//! Reads one partition from a mark to its current committed end, for backups.

use std::time::Duration;

use anyhow::{Context, bail};
use waltz_client::errors::FeedError;
use waltz_client::tools::silence::silence;
use waltz_client::{Client, Feed, FeedOptions, Mark, PartitionId, Transaction};

/// Reads a log.
#[derive(Debug)]
pub(crate) struct Log<'a> {
    client: &'a Client,
    partition: PartitionId,
    start: Mark,
    timeout: Duration,
    feed: Feed,
    has_begun: bool,
}

impl<'a> Log<'a> {
    /// From after this mark on; where that was trimmed, from the log's start on. It is given up when its
    /// server does not answer within the time.
    pub(crate) fn after(
        client: &'a Client,
        partition: PartitionId,
        start: Mark,
        timeout: Duration,
    ) -> Self {
        let feed = feed(client, partition, start);
        Self { client, partition, start, timeout, feed, has_begun: false }
    }

    /// After which mark it begins, once something was read.
    pub(crate) fn start(&self) -> Mark {
        self.start
    }

    /// The next transactions; none at the end.
    ///
    /// # Errors
    /// When the log can't be read any further.
    pub(crate) async fn next_batch(&mut self) -> anyhow::Result<Option<Vec<Transaction>>> {
        loop {
            let batch = tokio::select! {
                biased;
                batch = self.feed.next_batch() => batch,
                why = silence(self.client, self.partition, self.timeout) => bail!(why),
            };
            match batch {
                Some(Err(FeedError::Trimmed { start, .. })) if !self.has_begun => {
                    self.start = start;
                    self.feed = feed(self.client, self.partition, start);
                    self.has_begun = true;
                }
                Some(batch) => {
                    self.has_begun = true;
                    return Ok(Some(batch.context("could not read the log to its end")?));
                }
                None => return Ok(None),
            }
        }
    }
}

fn feed(client: &Client, partition: PartitionId, after: Mark) -> Feed {
    client.feed_with(partition, after, FeedOptions::new().until_now())
}
