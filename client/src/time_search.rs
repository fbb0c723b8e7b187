//! Finds starting marks for feeds: by commit time, or at the current end of a partition.

use std::time::SystemTime;

use waltz_core_client::{Answer, NodeQuestion, Unanswered};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::log::time_search::TimeSearch;

use crate::channel::call::{Question, ask};
use crate::client::Client;
use crate::error::FetchError;
use crate::marks::Marks;
use crate::transaction::wall_time_of;

/// # Finding marks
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
        time: SystemTime,
    ) -> Result<Mark, FetchError> {
        let before = wall_time_of(time);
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
    pub async fn marks_before(&self, time: SystemTime) -> Result<Marks, FetchError> {
        let mut marks = Marks::default();
        for partition in self.every_partition().await? {
            marks.set(partition, self.mark_before(partition, time).await?, None);
        }
        Ok(marks)
    }

    /// Returns [`Self::end_of`] for every partition, as a start for [`Self::feed_all`].
    ///
    /// # Errors
    /// When a partition's server does not answer in time.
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

    /// Returns the mark of a partition's last committed transaction. A quorum of replicas confirms it, so it includes
    /// every append that was acknowledged before the call. During a failover, the call waits for the next server.
    ///
    /// # Errors
    /// When the partition does not exist. [`FetchError::Failed`] if no server answers within the request timeout.
    pub async fn end_of(&self, partition: PartitionId) -> Result<Mark, FetchError> {
        let question = NodeQuestion::End(partition);
        match ask(&self.calls, Question::AskNode { node: None, question }).await {
            Ok(Answer::End(mark)) => Ok(mark),
            Ok(other) => unreachable!("expected a mark, got {other:?}"),
            Err(Unanswered::UnknownPartition(_)) => Err(FetchError::UnknownPartition(partition)),
            Err(error) => Err(FetchError::Failed(error.to_string())),
        }
    }
}
