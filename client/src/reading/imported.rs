//! Finds out where an import begins.

use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;

use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::error::FeedError;
use crate::values::import_labels::IMPORT_LABEL;

impl Client {
    /// Returns the first row of an import in each partition that has any, including archived rows.
    pub(crate) async fn first_imported_rows(
        &self,
        id: &str,
    ) -> Result<Vec<(PartitionId, TransactionId)>, FeedError> {
        let query = Query::new().lock(PartitionLocalLock::keyed(IMPORT_LABEL, id));
        let mut rows = Vec::new();
        for partition in self.all_partitions().await.map_err(FeedError::of_request)? {
            let found = self.retained_history(partition, &query, HistoryOptions::new().limit(1));
            rows.extend(found.await?.transactions.first().map(|row| (partition, row.id())));
        }
        Ok(rows)
    }
}
