//! The options of a feed: which transactions it gives out, and how much it loads ahead.

use std::fmt;
use std::sync::Arc;

use waltz_core::id::CreationId;
use waltz_core::query::{Query, Search};

use crate::transaction::Transaction;

type Filter = Arc<dyn Fn(&Transaction) -> bool + Send + Sync>;

/// Options of a [`Feed`](super::Feed). By default it gives out every transaction with its data.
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
    pub(super) needs_labels: bool,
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
            needs_labels: false,
            credit_bytes: None,
        }
    }

    /// Gives out only what passes: decided by header, locks, ids and marks, before any data is
    /// loaded. The data of what passes is loaded ahead.
    #[must_use]
    pub fn filter(self, passes: impl Fn(&Transaction) -> bool + Send + Sync + 'static) -> Self {
        Self { filter: Some(Arc::new(passes)), ..self }
    }

    /// Gives out only what matches a query, and passes the [filter](Self::filter) if there is one. What is
    /// committed already is found as [`Client::history`](crate::Client::history) finds it, so a feed that starts
    /// far back pays for its matches alone. Where that fails, as in an archive, the feed looks at every
    /// transaction.
    #[must_use]
    pub fn query(self, query: Query) -> Self {
        Self { query: Some(query), ..self }
    }

    /// Has the query's locks match where a transaction only read them, too.
    #[must_use]
    pub fn with_readers(self) -> Self {
        Self { with_readers: true, ..self }
    }

    /// Loads no data until it is asked for with [`Transaction::bytes`] or [`Transaction::data`],
    /// which work while the feed lives.
    #[must_use]
    pub fn headers_only(self) -> Self {
        Self { headers_only: true, ..self }
    }

    /// Ends once everything that is committed now was given out.
    #[must_use]
    pub fn until_now(self) -> Self {
        Self { until_now: true, ..self }
    }

    /// Reads this log and no other: the one that the feed's mark is of, as [`Feed::log`] told it.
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

    /// Loads the data of up to this many filtered transactions ahead, 64 by default, at least 1.
    #[must_use]
    pub fn prefetch(self, transactions: usize) -> Self {
        Self { prefetch: transactions.max(1), ..self }
    }

    /// Has the server send about so many bytes ahead, in place of
    /// [`ClientConfig::credit_bytes`](crate::ClientConfig::credit_bytes). Few suit a feed that is soon dropped.
    #[must_use]
    pub fn credit_bytes(self, bytes: u32) -> Self {
        Self { credit_bytes: Some(bytes.max(1)), ..self }
    }

    /// Waits while the partition's server is of a release that leaves labels, events and times out.
    #[must_use]
    pub fn needs_labels(self) -> Self {
        Self { needs_labels: true, ..self }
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
            needs_labels,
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
            .field("needs_labels", needs_labels)
            .field("credit_bytes", credit_bytes)
            .finish()
    }
}
