//! Queries by lock and event: `Client::history` and its options.

mod archived;

use waltz_protocol::id::{CreationId, Mark, PartitionId};
use waltz_protocol::query::Query;
use waltz_protocol::search::{Order, Search};

use crate::connection::client::Client;
use crate::reading::search::{History, page};
use crate::values::error::FeedError;
use crate::values::planted::ClientBug;

/// Options for [`Client::history_with`]. By default the whole history is read, oldest first.
///
/// ```
/// use waltz_client::HistoryOptions;
///
/// let last_ten = HistoryOptions::new().newest_first().limit(10);
/// # let _ = last_ten;
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryOptions {
    /// The search parameters. The query is filled in by each call.
    search: Search,
    log: Option<CreationId>,
    is_partial: bool,
    reads_archive: bool,
}

impl HistoryOptions {
    /// Returns the default options.
    pub fn new() -> Self {
        Self {
            search: Search::new(Query::from_iter([])),
            log: None,
            is_partial: false,
            reads_archive: true,
        }
    }

    /// Reads only transactions after this mark.
    #[must_use]
    pub fn after(mut self, mark: Mark) -> Self {
        self.search.after = mark;
        self
    }

    /// Reads only transactions up to this mark.
    #[must_use]
    pub fn upto(mut self, mark: Mark) -> Self {
        self.search.upto = mark;
        self
    }

    /// Reads backwards, starting with the newest transaction.
    #[must_use]
    pub fn newest_first(mut self) -> Self {
        self.search.order = Order::NewestFirst;
        self
    }

    /// Limits the number of transactions. Use 0 to get only [`History::newest`].
    #[must_use]
    pub fn limit(mut self, transactions: u64) -> Self {
        self.search.limit = transactions;
        self
    }

    /// Lets the query's locks also match transactions that only read them.
    #[must_use]
    pub fn with_readers(mut self) -> Self {
        self.search.with_readers = true;
        self
    }

    /// Fails with [`FeedError::OtherLog`] unless the log has this id. Pass the [`History::log`] of the read that
    /// returned the marks for [`Self::after`] and [`Self::upto`].
    #[must_use]
    pub fn log(self, log: CreationId) -> Self {
        Self { log: Some(log), ..self }
    }

    /// Returns a single page: up to 256 KiB or one larger transaction, and possibly no transaction at all. Continue
    /// from [`History::mark`], or from [`History::after`] when reading backwards.
    #[must_use]
    pub fn partial(self) -> Self {
        Self { is_partial: true, ..self }
    }

    /// Fails with [`FeedError::Trimmed`] instead of reading the archive.
    #[must_use]
    pub fn without_archive(self) -> Self {
        Self { reads_archive: false, ..self }
    }
}

impl Default for HistoryOptions {
    fn default() -> Self {
        Self::new()
    }
}

/// # Querying histories
impl Client {
    /// Reads all transactions of a partition that match a query, oldest first. The result includes every match that was
    /// committed before the call. The partition need not be mounted.
    ///
    /// ```
    /// # use waltz_client::{AppendRequest, Client, PartitionId, PartitionLocalLock, Query};
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let partition = PartitionId(0);
    /// let seat = PartitionLocalLock::new("seat", 31);
    /// let sales = Query::new().event("sold").lock(seat);
    /// let history = client.history(partition, &sales).await?;
    /// if history.transactions.is_empty() {
    ///     let sale = AppendRequest::new("to Ada").event("sold").append_lock(seat);
    ///     client.append_unless(partition, sale, &sales, history.mark).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When the partition does not exist or no node answers in time. [`FeedError::Trimmed`] if part of the range is
    /// trimmed and not archived, so a history is never silently incomplete. The call waits while an archive that it
    /// needs is unavailable.
    pub async fn history(
        &self,
        partition: PartitionId,
        query: &Query,
    ) -> Result<History, FeedError> {
        self.history_with(partition, query, HistoryOptions::new()).await
    }

    /// Returns a mark that includes everything committed before the call, of the log that the client's marks belong to.
    #[cfg(feature = "json")]
    pub(crate) async fn searched_end(&self, partition: PartitionId) -> Result<Mark, FeedError> {
        Ok(self
            .history_with(partition, &Query::new(), HistoryOptions::new().limit(0))
            .await?
            .newest)
    }

    /// Like [`Self::history`], with options for the range, the order and a limit.
    ///
    /// # Errors
    /// As for [`Self::history`], and when a mark belongs to another log or is beyond the end of this one.
    pub async fn history_with(
        &self,
        partition: PartitionId,
        query: &Query,
        options: HistoryOptions,
    ) -> Result<History, FeedError> {
        let HistoryOptions { search, log, is_partial, reads_archive } = options;
        let next = async |search: &Search, log| match reads_archive {
            true => self.page(partition, search, log, is_partial).await,
            false => page(&self.calls, partition, search, log, false).await,
        };
        let mut search = Search { query: query.clone(), ..search };
        if self.planted.has(ClientBug::IgnoreDigests) {
            search.query = query.alternatives().iter().cloned().collect();
        }
        let mut history = next(&search, log).await?;
        search.upto = history.newest;
        let mut found = history.transactions.len();
        loop {
            let is_forward = search.order == Order::OldestFirst;
            search.pass(if is_forward { history.mark } else { history.after }, found as u64);
            if is_partial || search.is_over() {
                return Ok(history);
            }
            let more = next(&search, Some(history.log)).await?;
            found = more.transactions.len();
            history.transactions.extend(more.transactions);
            history.after = history.after.min(more.after);
            history.mark = history.mark.max(more.mark);
        }
    }
}
