//! Reads the log for a timeline, and keeps notes of everything that was left out.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use waltz_client::errors::{FeedError, FetchError};
use waltz_client::{Client, History, HistoryOptions, Mark, PartitionId, Query, Transaction};

use crate::workers::JobId;

/// A read would wait for an unavailable archive without limit.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Reader<'a> {
    pub(super) client: &'a Client,
    pub(super) notes: BTreeSet<String>,
}

impl Reader<'_> {
    /// Reads the transactions after a mark, or after the trimmed part of the log.
    pub(super) async fn read(
        &mut self,
        partition: PartitionId,
        query: &Query,
        after: Mark,
        options: HistoryOptions,
    ) -> anyhow::Result<History> {
        let page = self.retained(partition, query, (after, None), options).await?;
        Ok(page.expect("a range without an end is never wholly trimmed"))
    }

    /// Reads the last page of a range, newest first. `None` if the whole range is trimmed.
    pub(super) async fn page_before(
        &mut self,
        partition: PartitionId,
        query: &Query,
        after: Mark,
        upto: Mark,
    ) -> anyhow::Result<Option<History>> {
        let options = HistoryOptions::new().upto(upto).newest_first().partial();
        self.retained(partition, query, (after, Some(upto)), options).await
    }

    async fn retained(
        &mut self,
        partition: PartitionId,
        query: &Query,
        (mut after, upto): (Mark, Option<Mark>),
        options: HistoryOptions,
    ) -> anyhow::Result<Option<History>> {
        let failed = || format!("could not read partition {}", partition.0);
        while upto.is_none_or(|upto| after < upto) {
            let read = self.client.history_with(partition, query, options.clone().after(after));
            match tokio::time::timeout(READ_TIMEOUT, read).await.with_context(failed)? {
                Err(FeedError::Trimmed { start, .. }) if start > after => {
                    self.notes.insert(format!(
                        "partition {} is trimmed up to transaction {start}",
                        partition.0
                    ));
                    after = start;
                }
                page => return page.map(Some).with_context(failed),
            }
        }
        Ok(None)
    }

    /// Returns `None` for a trimmed transaction.
    pub(super) async fn fetch(&mut self, id: JobId) -> anyhow::Result<Option<Transaction>> {
        match self.client.fetch(id.0, id.1).await {
            Err(FetchError::Trimmed { .. }) => {
                self.notes.insert(format!("transaction {id} is trimmed"));
                Ok(None)
            }
            fetched => {
                fetched.map(Some).with_context(|| format!("could not read transaction {id}"))
            }
        }
    }
}
