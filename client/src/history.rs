//! Reads by lock and event, and appends on condition that nothing was added to what was read.

mod archived;

use waltz_core::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_core::query::{Order, Query, Search};

use crate::client::Client;
use crate::context::{AppendRequest, EmptyCondition};
use crate::error::{AppendError, FeedError};
use crate::search::{History, page};

/// How often an append goes again with a newer mark, where the log grows faster than it is searched.
const NEWER_MARKS: usize = 8;

/// Which part of a history is read. By default all of it, oldest first.
///
/// ```
/// use waltz_client::HistoryOptions;
///
/// let last_ten = HistoryOptions::new().newest_first().limit(10);
/// # let _ = last_ten;
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryOptions {
    /// But for its query.
    search: Search,
    log: Option<CreationId>,
    is_partial: bool,
    reads_archive: bool,
}

impl HistoryOptions {
    /// The default.
    pub fn new() -> Self {
        Self {
            search: Search::new(Query::from_iter([])),
            log: None,
            is_partial: false,
            reads_archive: true,
        }
    }

    /// Only transactions after this mark.
    #[must_use]
    pub fn after(mut self, mark: Mark) -> Self {
        self.search.after = mark;
        self
    }

    /// Only transactions up to this mark.
    #[must_use]
    pub fn upto(mut self, mark: Mark) -> Self {
        self.search.upto = mark;
        self
    }

    /// Begins at the end.
    #[must_use]
    pub fn newest_first(mut self) -> Self {
        self.search.order = Order::NewestFirst;
        self
    }

    /// At most so many. With 0 only [`History::newest`] is told.
    #[must_use]
    pub fn limit(mut self, transactions: u64) -> Self {
        self.search.limit = transactions;
        self
    }

    /// Has the query's locks match where a transaction only read them, too.
    #[must_use]
    pub fn with_readers(mut self) -> Self {
        self.search.with_readers = true;
        self
    }

    /// Reads this log and no other: the one that the marks are of, as [`History::log`] told it.
    #[must_use]
    pub fn log(self, log: CreationId) -> Self {
        Self { log: Some(log), ..self }
    }

    /// Takes what one request finds: up to 256 KiB or one transaction, and perhaps none. The marks of the answer
    /// say where to go on.
    #[must_use]
    pub fn partial(self) -> Self {
        Self { is_partial: true, ..self }
    }

    /// Fails with [`FeedError::Trimmed`] where it would have to read the archive.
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

impl Client {
    /// Reads all transactions of a partition that match a query, oldest first. Whatever was committed before the
    /// call is among them. The partition need not be mounted.
    ///
    /// ```
    /// # use waltz_client::{AppendRequest, Client, PartitionId, PartitionLocalLock, Query};
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let (partition, seat) = (PartitionId(0), PartitionLocalLock::new("seat", 31));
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
    /// When there is no such partition, or nobody answers in time. [`FeedError::Trimmed`] when a part of what
    /// was asked for is trimmed and in no archive: no history leaves something out in silence. An archive has no
    /// index, so all of its transactions between the marks are read, and the call waits while it is away.
    pub async fn history(
        &self,
        partition: PartitionId,
        query: &Query,
    ) -> Result<History, FeedError> {
        self.history_with(partition, query, HistoryOptions::new()).await
    }

    /// As [`Self::history`]; between two marks, newest first, or up to a limit.
    ///
    /// # Errors
    /// As there, and when a mark is of another log or beyond this one.
    pub async fn history_with(
        &self,
        partition: PartitionId,
        query: &Query,
        options: HistoryOptions,
    ) -> Result<History, FeedError> {
        let HistoryOptions { search, log, is_partial, reads_archive } = options;
        let next = async |search: &Search, log| match reads_archive {
            true => self.page(partition, search, log, is_partial).await,
            false => page(&self.calls, partition, search.clone(), log).await,
        };
        let mut search = Search { query: query.clone(), ..search };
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

    /// Appends one record, unless a transaction that matches a query was committed after a mark. The record's
    /// write and read locks are checked against the same mark.
    ///
    /// The answer is exact however old the mark is: what the partition's table of locks has forgotten is looked
    /// up, and the record is then sent once more.
    ///
    /// # Errors
    /// As [`Self::append`]. [`AppendError::Conflict`] names a transaction that matches; it is a precaution only
    /// where the log can't be searched, as after a trim. A query without alternatives would protect nothing, and is
    /// refused.
    pub async fn append_unless(
        &self,
        partition: PartitionId,
        mut request: AppendRequest,
        query: &Query,
        mut after: Mark,
    ) -> Result<TransactionId, AppendError> {
        if let Err(empty) = EmptyCondition::check(query) {
            return Err(AppendError::invalid(empty));
        }
        request.draft.labels.add_condition(query);
        let mut newer_marks = 0..NEWER_MARKS;
        loop {
            let precaution = match self.append(partition, request.clone().at(after)).await {
                Err(precaution @ AppendError::Conflict { exact: false, .. }) => precaution,
                ended => return ended,
            };
            let checked = request.draft.locks.iter().filter(|(kind, _)| kind.checks());
            let all =
                checked.fold(query.clone(), |all, (_, lock)| all.or(Query::new().lock(*lock)));
            let newest =
                HistoryOptions::new().after(after).newest_first().limit(1).without_archive();
            let history = self.history_with(partition, &all, newest).await;
            let (Ok(history), Some(_)) = (history, newer_marks.next()) else {
                return Err(precaution);
            };
            let newest = history.transactions.first();
            if let Some((newest, lock)) =
                newest.and_then(|one| Some((one, one.conflict_with(&all)?)))
            {
                return Err(AppendError::Conflict { id: newest.id(), lock, exact: true });
            }
            after = history.mark;
        }
    }
}
