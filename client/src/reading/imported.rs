//! Finds out whether an import has begun.

use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;

use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::error::FeedError;
use crate::values::import_labels::IMPORT_LABEL;

impl Client {
    /// Whether any partition, or its archive, has a row of this import.
    pub(crate) async fn has_imported_rows(&self, id: &str) -> Result<bool, FeedError> {
        let query = Query::new().lock(PartitionLocalLock::keyed(IMPORT_LABEL, id));
        for partition in self.all_partitions().await.map_err(FeedError::of_request)? {
            let first = self.retained_history(partition, &query, HistoryOptions::new().limit(1));
            if !first.await?.transactions.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
