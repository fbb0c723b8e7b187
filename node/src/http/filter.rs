//! The transactions that a caller wants to see: those with a header, an event, a lock or a label, or those that
//! match a query.

use waltz_client::{Alternative, LockId, Query as LogQuery, Transaction};

use super::posted_query::PostedQuery;
use super::query::Query;
use super::refusal::Refusal;
use super::words;
use crate::values::lock_name::lock_or_hash;

/// What transactions are to have. Where nothing is said, all are wanted.
#[derive(Debug, Default)]
pub(super) struct Filter {
    headers: Vec<u32>,
    labels: Vec<(String, String)>,
    /// Events and locks, which the log can search for.
    pub(super) query: Option<LogQuery>,
    /// Whether a lock counts where a transaction only read it.
    pub(super) with_readers: bool,
}

impl Filter {
    /// Reads the parameters `header`, `label`, `event` and `lock`, each of which may be there several times, and
    /// `query`.
    ///
    /// # Errors
    /// What is wrong with them.
    pub(super) fn read(query: &mut Query<'_>) -> Result<Self, Refusal> {
        let headers = query.all("header").into_iter().map(|text| words::header(&text));
        let headers = headers.collect::<Result<_, _>>()?;
        let labels = query.all("label").into_iter().map(|text| words::label(&text));
        let labels = labels.collect::<Result<_, _>>()?;
        let (query, with_readers) = read_query(query)?;
        Ok(Self { headers, labels, query, with_readers })
    }

    /// Whether all transactions are wanted.
    pub(super) fn is_all(&self) -> bool {
        self.headers.is_empty() && self.labels.is_empty() && self.query.is_none()
    }

    /// Whether a transaction has one of the headers and all of the labels, and matches the query.
    pub(super) fn has(&self, transaction: &Transaction) -> bool {
        let matches = |query: &LogQuery| match self.with_readers {
            true => transaction.names(query),
            false => transaction.matches(query),
        };
        (self.headers.is_empty() || self.headers.contains(&transaction.header()))
            && self.labels.iter().all(|(name, text)| transaction.label(name) == Some(text))
            && self.query.as_ref().is_none_or(matches)
    }
}

/// Reads `query`, or else any of the `event`s with any of the `lock`s; and whether it is the latter.
///
/// # Errors
/// What is wrong with them.
pub(super) fn read_query(query: &mut Query<'_>) -> Result<(Option<LogQuery>, bool), Refusal> {
    let events: Vec<String> = query.all("event").into_iter().map(Into::into).collect();
    let locks = query.all("lock").into_iter().map(|text| lock_or_hash(&text));
    let locks: Vec<LockId> = locks.collect::<Result<_, _>>().map_err(Refusal::wrong)?;
    let posted = query.one("query", PostedQuery::parse)?;
    let with = |locks| Alternative { events: events.clone(), locks };
    match (posted, events.is_empty(), locks.is_empty()) {
        (Some(posted), true, true) => Ok((Some(posted.query()?), false)),
        (Some(_), ..) => Err(Refusal::wrong("write events and locks in `query`, or leave it out")),
        (None, true, true) => Ok((None, false)),
        (None, false, true) => Ok((Some([with(Vec::new())].into_iter().collect()), true)),
        (None, _, false) => Ok((Some(locks.iter().map(|one| with(vec![*one])).collect()), true)),
    }
}
