//! Parses and applies the filters of HTTP reads: by header, event, lock, label or query.

use std::collections::BTreeSet;

use waltz_admin::values::lock_name::key_or_hash;
use waltz_client::errors::QueryError;
use waltz_client::{PartitionLocalLock, Query as LogQuery, Transaction};

use super::bounds::{ADDRESS_BYTES, REPEATS, WORD_BYTES};
use super::parse;
use super::posted_query::PostedQuery;
use super::query::Query;
use super::refusal::Refusal;

/// What transactions are to have. Where nothing is said, all are wanted.
#[derive(Debug)]
pub(super) struct Filter {
    headers: BTreeSet<u32>,
    labels: BTreeSet<(String, String)>,
    selection: Option<Selection>,
}

/// The events and locks that are asked for.
#[derive(Debug)]
pub(super) enum Selection {
    /// The parameter `query`.
    Query(LogQuery),
    /// Any of the parameters `event` with any of the parameters `lock`. Both lists are sorted. They are kept
    /// apart because the equivalent query has the size of their product.
    AnyOf { events: Vec<String>, locks: Vec<PartitionLocalLock> },
}

impl Filter {
    /// Reads the parameters `header`, `label`, `event` and `lock`, each of which may be there several times, and
    /// `query`.
    ///
    /// # Errors
    /// What is wrong with them.
    pub(super) fn read(query: &mut Query<'_>) -> Result<Self, Refusal> {
        let headers = query.all("header", REPEATS, WORD_BYTES)?;
        let headers = headers.iter().map(|text| parse::header(text)).collect::<Result<_, _>>()?;
        let mut labels = BTreeSet::new();
        for label in query.all("label", REPEATS, ADDRESS_BYTES)? {
            let (name, text) = parse::label(&label)?;
            labels.insert((name.to_owned(), text.to_owned()));
        }
        Ok(Self { headers, labels, selection: Selection::read(query)? })
    }

    /// The query that finds candidates in the log's index. Without one, every transaction has to be looked at:
    /// there are no events and locks, or more than a query may have.
    pub(super) fn index_query(&self) -> Option<LogQuery> {
        self.selection.as_ref()?.query().ok()
    }

    /// Whether a lock counts where a transaction only read it.
    pub(super) fn with_readers(&self) -> bool {
        self.selection.as_ref().is_some_and(Selection::with_readers)
    }

    /// Whether a transaction has one of the headers and all of the labels, and is selected.
    pub(super) fn has(&self, transaction: &Transaction) -> bool {
        (self.headers.is_empty() || self.headers.contains(&transaction.header()))
            && self.labels.iter().all(|(name, text)| transaction.label(name) == Some(text))
            && self.selection.as_ref().is_none_or(|selection| selection.has(transaction))
    }
}

impl Selection {
    /// Reads `query`, or else the parameters `event` and `lock`. `None` if there are none.
    ///
    /// # Errors
    /// What is wrong with them.
    pub(super) fn read(query: &mut Query<'_>) -> Result<Option<Self>, Refusal> {
        let events = query.all("event", REPEATS, ADDRESS_BYTES)?;
        let mut events: Vec<String> = events.into_iter().map(Into::into).collect();
        let locks = query.all("lock", REPEATS, ADDRESS_BYTES)?;
        let locks = locks.iter().map(|text| key_or_hash(text)).collect::<Result<_, _>>();
        let mut locks: Vec<PartitionLocalLock> = locks.map_err(Refusal::wrong)?;
        events.sort_unstable();
        locks.sort_unstable();
        let posted = query.text("query", ADDRESS_BYTES, PostedQuery::parse)?;
        match (posted, events.is_empty() && locks.is_empty()) {
            (Some(posted), true) => Ok(Some(Self::Query(posted.query()?))),
            (Some(_), false) => Err(Refusal::wrong(
                "`query` can't be combined with `event` or `lock`; put events and locks in `query`",
            )),
            (None, true) => Ok(None),
            (None, false) => Ok(Some(Self::AnyOf { events, locks })),
        }
    }

    /// The same selection as a query for the log.
    ///
    /// # Errors
    /// When that would be over a limit of queries.
    pub(super) fn query(&self) -> Result<LogQuery, QueryError> {
        match self {
            Self::Query(query) => Ok(query.clone()),
            Self::AnyOf { events, locks } => LogQuery::any_of_keys(events, locks),
        }
    }

    /// Whether a lock counts where a transaction only read it.
    pub(super) fn with_readers(&self) -> bool {
        matches!(self, Self::AnyOf { .. })
    }

    /// Whether a transaction is selected.
    pub(super) fn has(&self, transaction: &Transaction) -> bool {
        match self {
            Self::Query(query) => transaction.matches(query),
            Self::AnyOf { events, locks } => {
                let is_named =
                    |event| events.binary_search_by(|name| name.as_str().cmp(event)).is_ok();
                let is_listed = |(_, lock)| {
                    let same_id = &locks[locks.partition_point(|one| *one < lock)..];
                    same_id.iter().take_while(|one| **one == lock).any(|one| one.has_key_of(lock))
                };
                (events.is_empty() || transaction.event().is_some_and(is_named))
                    && (locks.is_empty() || transaction.view().exact_locks().any(is_listed))
            }
        }
    }
}
