//! Searches the part of a partition that has not been trimmed.

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::query::Query;

use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::reading::search::History;
use crate::values::error::FeedError;

impl Client {
    /// The oldest transactions with an event that the log itself still has, up to a limit if there is one.
    pub(crate) async fn retained_events(
        &self,
        partition: PartitionId,
        event: &str,
        limit: Option<u64>,
    ) -> Result<History, FeedError> {
        let options = limit.into_iter().fold(HistoryOptions::new(), HistoryOptions::limit);
        self.retained_history(partition, &Query::new().event(event), options.without_archive())
            .await
    }

    /// Like [`Self::history_with`], but skips what neither the log nor its archive has.
    pub(crate) async fn retained_history(
        &self,
        partition: PartitionId,
        query: &Query,
        mut options: HistoryOptions,
    ) -> Result<History, FeedError> {
        let mut after = Mark::NONE;
        loop {
            match self.history_with(partition, query, options.clone()).await {
                Err(FeedError::Trimmed { start, .. }) if start > after => {
                    (options, after) = (options.after(start), start)
                }
                result => return result,
            }
        }
    }
}
