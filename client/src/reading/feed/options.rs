//! `FeedOptions`: the filters, end condition and prefetching of a feed.

use std::fmt;
use std::sync::Arc;

use waltz_protocol::id::CreationId;
use waltz_protocol::query::Query;
use waltz_protocol::search::Search;

use crate::values::transaction::Transaction;

type Filter = Arc<dyn Fn(&Transaction) -> bool + Send + Sync>;

/// Options of a [`Feed`](super::Feed). By default it returns every transaction with its data.
///
/// ```
/// use waltz_client::FeedOptions;
///
/// const DEPOSIT: u32 = 3;
/// let deposits = FeedOptions::new().filter(|transaction| transaction.header() == DEPOSIT);
/// # let _ = deposits;
/// ```
#[derive(Clone)]
pub struct FeedOptions {
    filter: Option<Filter>,
    query: Option<Query>,
    with_readers: bool,
    headers_only: bool,
    pub(super) until_now: bool,
    pub(super) log: Option<CreationId>,
    /// The cluster's log to read, if it is not the client's own one.
    pub(super) of: Option<String>,
    pub(super) prefetch: usize,
    pub(super) credit_bytes: Option<u32>,
}

impl FeedOptions {
    /// The default: every transaction, with its data, without an end.
    pub fn new() -> Self {
        Self {
            filter: None,
            query: None,
            with_readers: false,
            headers_only: false,
            until_now: false,
            log: None,
            of: None,
            prefetch: 64,
            credit_bytes: None,
        }
    }

    /// Returns only transactions for which `passes` is true. The filter runs before the data is fetched, on the header,
    /// locks, labels, ids and marks. The data of matching transactions is prefetched.
    #[must_use]
    pub fn filter(self, passes: impl Fn(&Transaction) -> bool + Send + Sync + 'static) -> Self {
        Self { filter: Some(Arc::new(passes)), ..self }
    }

    /// Returns only transactions that match a query and pass any [filter](Self::filter). The backlog is searched as by
    /// [`Client::history`](crate::Client::history), so a feed that starts far back receives only its matches. If the
    /// search is not possible, as in an archive, the feed scans every transaction.
    #[must_use]
    pub fn query(self, query: Query) -> Self {
        Self { query: Some(query), ..self }
    }

    /// Lets the query's locks also match transactions that only read them.
    #[must_use]
    pub fn with_readers(self) -> Self {
        Self { with_readers: true, ..self }
    }

    /// Omits the data. [`Transaction::bytes`] and [`Transaction::data`] fetch it on demand, for as long as the feed
    /// exists.
    #[must_use]
    pub fn headers_only(self) -> Self {
        Self { headers_only: true, ..self }
    }

    /// Ends the feed once it has returned everything that was committed when it started.
    #[must_use]
    pub fn until_now(self) -> Self {
        Self { until_now: true, ..self }
    }

    /// Requires the log to have this id. Pass the value of [`Feed::log`] that was stored with the starting mark.
    ///
    /// [`Feed::log`]: super::Feed::log
    #[must_use]
    pub fn log(self, log: CreationId) -> Self {
        Self { log: Some(log), ..self }
    }

    /// Reads the cluster's log of this name.
    pub(crate) fn of(self, name: String) -> Self {
        Self { of: Some(name), ..self }
    }

    /// Sets for how many filtered transactions the data is prefetched: 64 by default, and at least 1.
    #[must_use]
    pub fn prefetch(self, transactions: usize) -> Self {
        Self { prefetch: transactions.max(1), ..self }
    }

    /// Sets roughly how many bytes the server may send ahead of the reader, overriding
    /// [`ClientConfig::credit_bytes`](crate::ClientConfig::credit_bytes). Use a small value for a short-lived feed.
    #[must_use]
    pub fn credit_bytes(self, bytes: u32) -> Self {
        Self { credit_bytes: Some(bytes.max(1)), ..self }
    }

    /// Whether the feed comes without data.
    pub(super) fn carries_headers(&self) -> bool {
        self.headers_only || self.filter.is_some()
    }

    /// Whether data is loaded ahead.
    pub(super) fn loads(&self) -> bool {
        self.filter.is_some() && !self.headers_only
    }

    /// The search for its query, if it has one.
    pub(super) fn search(&self) -> Option<Search> {
        Some(Search { with_readers: self.with_readers, ..Search::new(self.query.clone()?) })
    }

    pub(super) fn passes(&self, transaction: &Transaction) -> bool {
        let matches = |query: &Query| query.matches(&transaction.view(), self.with_readers);
        self.query.as_ref().is_none_or(matches)
            && self.filter.as_ref().is_none_or(|passes| passes(transaction))
    }
}

impl Default for FeedOptions {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for FeedOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            filter,
            query,
            with_readers,
            headers_only,
            until_now,
            log,
            of,
            prefetch,
            credit_bytes,
        } = self;
        f.debug_struct("FeedOptions")
            .field("filter", &filter.is_some())
            .field("query", query)
            .field("with_readers", with_readers)
            .field("headers_only", headers_only)
            .field("until_now", until_now)
            .field("log", log)
            .field("of", of)
            .field("prefetch", prefetch)
            .field("credit_bytes", credit_bytes)
            .finish()
    }
}
