//! Searches a partition backwards, newest transactions first. The search uses the index where it can, and otherwise
//! scans the log in growing windows.

use std::collections::VecDeque;
use std::sync::Arc;

use waltz_core_client::Start;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;

use crate::connection::client::Client;
use crate::reading::feed::{Feed, FeedOptions};
use crate::reading::history::HistoryOptions;
use crate::values::error::{FeedError, FetchError};
use crate::values::transaction::Transaction;

/// How many transactions the first step examines. Each later step examines twice as many, up to the maximum.
const FIRST_WINDOW: u64 = 256;
const MAX_WINDOW: u64 = 1 << 15;

/// # Reading backwards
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
        let end = match end {
            Start::Newest => log_end,
            Start::After(mark) => mark.min(log_end),
        };
        BackwardSearch::new(self, partition, end, count, passes).collect().await
    }
}

/// A search for the last transactions that pass a filter. The command line and the HTTP interface share it.
pub struct BackwardSearch<'a> {
    client: &'a Client,
    partition: PartitionId,
    passes: Arc<dyn Fn(&Transaction) -> bool + Send + Sync>,
    /// Finds the candidates until the index fails.
    index: Option<(Query, HistoryOptions)>,
    needs_data: bool,
    /// Transactions up to this mark have not been examined yet.
    upto: Mark,
    /// How many more matches are wanted.
    wanted: usize,
    window: u64,
}

impl<'a> BackwardSearch<'a> {
    /// Starts a search for the newest transactions that `passes` accepts, at or before the committed position `upto`.
    /// It returns at most `wanted` of them.
    pub fn new(
        client: &'a Client,
        partition: PartitionId,
        upto: Mark,
        wanted: usize,
        passes: impl Fn(&Transaction) -> bool + Send + Sync + 'static,
    ) -> Self {
        let passes = Arc::new(passes);
        let window = FIRST_WINDOW;
        Self { client, partition, passes, index: None, needs_data: false, upto, wanted, window }
    }

    /// Gets candidates from the index. The query has to match every transaction that passes the filter.
    pub fn use_index(&mut self, query: Query, with_readers: bool) {
        let options = HistoryOptions::new().newest_first().partial();
        self.index = Some((query, if with_readers { options.with_readers() } else { options }));
    }

    /// Gives the filter each transaction's data. A scan reads no data, so the search stops where the log was trimmed.
    pub fn include_data(&mut self) {
        self.needs_data = true;
        if self.index.is_none() {
            self.use_index(Query::new(), false);
        }
    }

    /// The mark at which another search would continue.
    pub fn remaining(&self) -> Mark {
        self.upto
    }

    /// Runs the search to its end, and returns the matches oldest first.
    ///
    /// # Errors
    /// When the partition can't be read.
    pub async fn collect(mut self) -> Result<Vec<Transaction>, FeedError> {
        let mut all = Vec::new();
        while let Some(found) = self.step().await? {
            all.extend(found);
        }
        all.reverse();
        Ok(all)
    }

    /// Examines one window, and returns its matches newest first. Returns `None` once the search is complete.
    ///
    /// # Errors
    /// When the partition can't be read.
    pub async fn step(&mut self) -> Result<Option<Vec<Transaction>>, FeedError> {
        let Some(last) = self.upto.id().filter(|_| self.wanted > 0) else { return Ok(None) };
        let (reached, found) = match self.look_up().await? {
            Some(page) => page,
            None => self.scan(last).await?,
        };
        self.wanted -= found.len();
        // The window may have more matches than were wanted.
        let oldest = found.last().filter(|_| self.wanted == 0);
        self.upto = oldest.map_or(reached, |oldest| Mark::before(oldest.id()));
        self.window = MAX_WINDOW.min(2 * self.window);
        Ok(Some(found))
    }

    /// Returns `None` if the index can't be searched, such as in a trimmed part without an archive.
    async fn look_up(&mut self) -> Result<Option<(Mark, Vec<Transaction>)>, FeedError> {
        let Some((query, options)) = &self.index else { return Ok(None) };
        let options = options.clone().upto(self.upto).limit(self.window);
        let options = if self.needs_data { options.without_archive() } else { options };
        match self.client.history_with(self.partition, query, options).await {
            Ok(page) => {
                let found = page.transactions.into_iter().filter(|one| (self.passes)(one));
                Ok(Some((page.after, found.take(self.wanted).collect())))
            }
            Err(_) if !self.needs_data => {
                self.index = None;
                Ok(None)
            }
            Err(FeedError::Trimmed { .. }) => Ok(Some((Mark::NONE, Vec::new()))),
            Err(error) => Err(error),
        }
    }

    /// Scans the window that ends with `last`. Returns where the next window ends, and the matches.
    async fn scan(&self, last: TransactionId) -> Result<(Mark, Vec<Transaction>), FeedError> {
        let mut after = Mark::before(TransactionId(self.upto.count().saturating_sub(self.window)));
        let mut reached = after;
        let mut found = VecDeque::new();
        let mut feed = self.read(after, last);
        loop {
            match feed.next().await.unwrap_or(Err(FeedError::Closed)) {
                Ok(transaction) => {
                    let id = transaction.id();
                    if (self.passes)(&transaction) {
                        found.push_front(transaction.loaded_by(self.client.loader()));
                        found.truncate(self.wanted);
                    }
                    if id == last {
                        return Ok((reached, found.into()));
                    }
                }
                Err(FeedError::Trimmed { start, .. }) if start.includes(last) => {
                    return Ok((Mark::NONE, Vec::new()));
                }
                Err(FeedError::Trimmed { start, .. }) if start > after => {
                    after = start;
                    reached = Mark::NONE;
                    feed = self.read(start, last);
                    found.clear();
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// The feed always delivers `last`, which marks the end of the window.
    fn read(&self, after: Mark, last: TransactionId) -> Feed {
        let passes = self.passes.clone();
        let options =
            FeedOptions::new().headers_only().filter(move |one| one.id() == last || passes(one));
        self.client.feed_with(self.partition, after, options)
    }
}

/// Converts the failure to learn where a partition ends.
pub(crate) fn unread(error: FetchError) -> FeedError {
    match error {
        FetchError::UnknownPartition(partition) => FeedError::UnknownPartition(partition),
        FetchError::TimedOut(reason) => FeedError::TimedOut(reason),
        FetchError::Closed => FeedError::Closed,
        other => FeedError::Failed(other.to_string()),
    }
}
