//! Finds starting marks for feeds: by commit time, after trimmed transactions, or at the current end of a partition.

use std::time::SystemTime;

use waltz_core_client::{Answer, NodeQuestion, Unanswered};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::log::time_search::TimeSearch;

use crate::connection::channel::call::{Question, ask};
use crate::connection::client::Client;
use crate::values::error::FetchError;
use crate::values::marks::Marks;
use crate::values::transaction::{Transaction, wall_time_of};

/// # Finding marks
impl Client {
    /// Returns the mark of the last transaction that was committed before a time. A feed after this mark starts with
    /// the first transaction at or after that time. The search fetches at most a few dozen transactions.
    ///
    /// See [`Transaction::time`] for the accuracy. Transactions that were stored without a time count as earlier. So
    /// do those that neither the log nor its archive has, unless a transaction before them is new enough.
    ///
    /// # Errors
    /// When the partition does not exist or its server does not answer in time.
    pub async fn mark_before(
        &self,
        partition: PartitionId,
        time: SystemTime,
    ) -> Result<Mark, FetchError> {
        let before = wall_time_of(time);
        let end = self.end_of(partition).await?;
        let mut search = TimeSearch::new(before, Mark::NONE, end);
        let mut upto = end;
        while let Some(id) = search.next() {
            match self.first_readable(partition, Mark::before(id), upto).await? {
                Some(next) if next.wall_time() < Some(before) => {
                    search.saw(next.id(), next.wall_time());
                }
                _ => {
                    upto = Mark::before(id);
                    search.saw(id, Some(before));
                }
            }
        }
        self.skip_trimmed_up_to(partition, search.found(), end).await
    }

    /// Returns the first mark from `after` on at which a feed can start. It passes over the transactions that neither
    /// the log nor its archive has, and stops before the first one that can be read.
    ///
    /// # Errors
    /// When the partition does not exist, its server does not answer in time, or the archive can't be read.
    pub async fn skip_trimmed(
        &self,
        partition: PartitionId,
        after: Mark,
    ) -> Result<Mark, FetchError> {
        self.skip_trimmed_up_to(partition, after, self.end_of(partition).await?).await
    }

    async fn skip_trimmed_up_to(
        &self,
        partition: PartitionId,
        after: Mark,
        end: Mark,
    ) -> Result<Mark, FetchError> {
        let first = self.first_readable(partition, after, end).await?;
        Ok(first.map_or(end.max(after), |first| Mark::before(first.id())))
    }

    /// Fetches the first transaction after one mark and up to another that the log or its archive has.
    async fn first_readable(
        &self,
        partition: PartitionId,
        mut after: Mark,
        upto: Mark,
    ) -> Result<Option<Transaction>, FetchError> {
        while after < upto {
            match self.fetch(partition, after.next()).await {
                Ok(transaction) => return Ok(Some(transaction)),
                Err(FetchError::Trimmed { start, .. }) => after = start.max(after.next().mark()),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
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
        self.all_partitions().await.map_err(|error| FetchError::Failed(error.to_string()))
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
