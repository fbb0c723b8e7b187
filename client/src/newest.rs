//! Reads a partition backwards: its last transactions, or the last ones that pass a filter.

use std::collections::VecDeque;
use std::sync::Arc;

use waltz_core::client::Start;
use waltz_core::id::{Mark, PartitionId, TransactionId};

use crate::client::Client;
use crate::error::{FeedError, FetchError};
use crate::feed::{Feed, FeedOptions};
use crate::transaction::Transaction;

/// How many transactions are looked at first. Each further look back is at twice as many.
const FIRST_LOOK: u64 = 256;
/// How many are looked at together, at most.
const LONGEST_LOOK: u64 = 1 << 16;

type Filter = Arc<dyn Fn(&Transaction) -> bool + Send + Sync>;

/// Some consecutive transactions of a partition.
#[derive(Clone, Copy)]
struct Chunk {
    partition: PartitionId,
    after: Mark,
    /// The last one.
    last: TransactionId,
}

impl Client {
    /// Returns the last `count` transactions that pass a filter, oldest first, up to a mark or up to the end of the
    /// partition ([`Start::Newest`]). Their data is fetched on demand.
    ///
    /// The log is scanned backwards in chunks, and only the results stay in memory. Trimmed transactions are skipped.
    ///
    /// ```
    /// # use waltz_client::{Client, PartitionId, PartitionLocalLock, Start};
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let account = PartitionLocalLock::new("account", 7).id();
    /// let changes = client.last_before(PartitionId(0), Start::Newest, 10, move |transaction| {
    ///     transaction.locks().iter().any(|(_, lock)| *lock == account)
    /// });
    /// for transaction in changes.await? {
    ///     println!("{} {:?}", transaction.id(), transaction.bytes().await?);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When there is no such partition, or it can't be read.
    pub async fn last_before(
        &self,
        partition: PartitionId,
        end: impl Into<Start> + Send,
        count: usize,
        passes: impl Fn(&Transaction) -> bool + Send + Sync + 'static,
    ) -> Result<Vec<Transaction>, FeedError> {
        let end = end.into();
        let log_end = self.end_of(partition).await.map_err(unread)?;
        let mut end = match end {
            Start::Newest => log_end,
            Start::After(mark) => mark.min(log_end),
        };
        let passes: Filter = Arc::new(passes);
        let (mut found, mut look) = (VecDeque::new(), FIRST_LOOK);
        while let Some(last) = end.id().filter(|_| found.len() < count) {
            let after = Mark::before(TransactionId(end.count().saturating_sub(look)));
            let piece = Chunk { partition, after, last };
            let (start, mut older) = self.look(piece, count - found.len(), &passes).await?;
            older.append(&mut found);
            found = older;
            end = start;
            look = LONGEST_LOOK.min(2 * look);
        }
        Ok(found.into())
    }

    /// Returns the mark at which the backward scan continues, and the last matches in a chunk.
    async fn look(
        &self,
        mut piece: Chunk,
        count: usize,
        passes: &Filter,
    ) -> Result<(Mark, VecDeque<Transaction>), FeedError> {
        let mut found = VecDeque::new();
        let mut before = piece.after;
        let mut feed = self.read(piece, passes);
        loop {
            match feed.next().await {
                Some(Ok(transaction)) => {
                    let id = transaction.id();
                    if passes(&transaction) {
                        if found.len() == count {
                            found.pop_front();
                        }
                        found.push_back(transaction.loaded_by(self.loader()));
                    }
                    if id == piece.last {
                        return Ok((before, found));
                    }
                }
                Some(Err(FeedError::Trimmed { start, .. })) if start > piece.after => {
                    before = Mark::NONE;
                    found.clear();
                    if start.includes(piece.last) {
                        return Ok((before, found));
                    }
                    piece.after = start;
                    feed = self.read(piece, passes);
                }
                Some(Err(error)) => return Err(error),
                None => return Err(FeedError::Closed),
            }
        }
    }

    /// Its last transaction passes in any case, and tells that there are no more.
    fn read(&self, piece: Chunk, passes: &Filter) -> Feed {
        let Chunk { partition, after, last } = piece;
        let passes = passes.clone();
        let options = FeedOptions::new().headers_only();
        self.feed_with(partition, after, options.filter(move |one| one.id() == last || passes(one)))
    }
}

fn unread(error: FetchError) -> FeedError {
    match error {
        FetchError::UnknownPartition(partition) => FeedError::UnknownPartition(partition),
        FetchError::TimedOut(reason) => FeedError::TimedOut(reason),
        FetchError::Closed => FeedError::Closed,
        other => FeedError::Failed(other.to_string()),
    }
}
