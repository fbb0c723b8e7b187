//! Finds starting marks for feeds: by commit time, or at the current end of a partition.

use std::time::SystemTime;

use waltz_core::id::{Mark, PartitionId};
use waltz_core::log::time_search::TimeSearch;

use crate::client::Client;
use crate::error::FetchError;
use crate::marks::Marks;
use crate::transaction::wall_time_of;

impl Client {
    /// Returns the mark of the last transaction that was committed before a time. A feed after this mark starts with
    /// the first transaction at or after that time. The search fetches at most a few dozen transactions.
    ///
    /// See [`Transaction::time`](crate::Transaction::time) for the accuracy. Trimmed transactions, and those that older
    /// versions stored without a time, count as earlier.
    ///
    /// # Errors
    /// When the partition does not exist or its server does not answer in time.
    pub async fn mark_before(
        &self,
        partition: PartitionId,
        moment: SystemTime,
    ) -> Result<Mark, FetchError> {
        let before = wall_time_of(moment);
        let mut search = TimeSearch::new(before, Mark::NONE, self.end_of(partition).await?);
        while let Some(id) = search.next() {
            match self.fetch(partition, id).await {
                Ok(transaction) => search.saw(id, transaction.wall_time()),
                Err(FetchError::Trimmed { .. }) => search.saw(id, None),
                Err(error) => return Err(error),
            }
        }
        Ok(search.found())
    }

    /// Returns [`Self::mark_before`] for every partition, as a start for [`Self::feed_all`].
    ///
    /// # Errors
    /// When the search fails in any partition.
    pub async fn marks_before(&self, moment: SystemTime) -> Result<Marks, FetchError> {
        let mut marks = Marks::default();
        for partition in self.every_partition().await? {
            marks.set(partition, self.mark_before(partition, moment).await?, None);
        }
        Ok(marks)
    }

    /// Returns [`Self::end_of`] for every partition, as a start for [`Self::feed_all`].
    ///
    /// # Errors
    /// When any partition currently has no server.
    pub async fn end_marks(&self) -> Result<Marks, FetchError> {
        let mut marks = Marks::default();
        for partition in self.every_partition().await? {
            marks.set(partition, self.end_of(partition).await?, None);
        }
        Ok(marks)
    }

    async fn every_partition(&self) -> Result<Vec<PartitionId>, FetchError> {
        let view = self.cluster().await.map_err(|error| FetchError::Failed(error.to_string()))?;
        Ok(view.partitions.iter().map(|view| view.partition).collect())
    }

    /// Asks a partition's server for the mark of its last committed transaction.
    ///
    /// # Errors
    /// When the partition does not exist or currently has no server.
    pub async fn end_of(&self, partition: PartitionId) -> Result<Mark, FetchError> {
        let failed = |error: &dyn std::fmt::Display| FetchError::Failed(error.to_string());
        let cluster = self.cluster().await.map_err(|error| failed(&error))?;
        let view = cluster.partitions.iter().find(|view| view.partition == partition);
        let view = view.ok_or(FetchError::UnknownPartition(partition))?;
        let status = self.status(view.owner).await.map_err(|error| failed(&error))?;
        let served = status.partitions.iter().find(|status| status.partition == partition);
        served
            .map(|status| status.committed)
            .ok_or_else(|| failed(&"no node serves the partition now"))
    }
}
