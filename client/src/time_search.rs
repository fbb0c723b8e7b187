//! Finds marks for feeds to begin at: at a moment in time, or at the end.

use std::time::SystemTime;

use waltz_core::id::{Mark, PartitionId};
use waltz_core::log::time_search::TimeSearch;

use crate::client::Client;
use crate::error::FetchError;
use crate::marks::Marks;
use crate::transaction::wall_time_of;

impl Client {
    /// The last transaction that was committed before a moment, as far as the log says: a feed after this
    /// mark begins with the first one from then on. A few dozen transactions are looked at, however long
    /// the log is.
    ///
    /// [`Transaction::time`](crate::Transaction::time) says how exact that is. What was committed by a
    /// release that kept no times, or was trimmed, counts as earlier.
    ///
    /// # Errors
    /// When there is no such partition, or nobody can tell in time.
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

    /// [`Self::mark_before`] of all partitions, for [`Self::feed_all`].
    ///
    /// # Errors
    /// When nobody can tell of one of them in time.
    pub async fn marks_before(&self, moment: SystemTime) -> Result<Marks, FetchError> {
        let mut marks = Marks::default();
        for partition in self.every_partition().await? {
            marks.set(partition, self.mark_before(partition, moment).await?, None);
        }
        Ok(marks)
    }

    /// [`Self::end_of`] all partitions, for [`Self::feed_all`].
    ///
    /// # Errors
    /// When nobody serves one of them at the moment.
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

    /// The last committed transaction of a partition, as its server says now.
    ///
    /// # Errors
    /// When there is no such partition, or nobody serves it at the moment.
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
