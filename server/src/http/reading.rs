//! The HTTP handlers that read one transaction by id, or a page after a mark. Pages support filters by lock and event,
//! and long polling.

use std::time::Duration;

use axum::http::HeaderValue;
use axum::http::request::Parts;
use axum::response::Response;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use waltz_admin::values::log_mark::{LogMark, reach};
use waltz_client::{
    CreationId, HistoryOptions, Mark, PartitionId, Query as LogQuery, Transaction, TransactionId,
};
use waltz_core::text::duration::parse_duration;

use super::answer::{JSON, bytes, object};
use super::callers::Caller;
use super::credit;
use super::cursors::Cursor;
use super::filter::Selection;
use super::groups::{group_end, read_groups, rest_of_group};
use super::history::{PartitionReader, read_marks};
use super::log::{RangeReader, feed_for};
use super::page_json::{PageEnd, page_json};
use super::query::Query;
use super::refusal::Refusal;
use super::transaction_json::{Form, data_of, write_whole};

/// Transactions of one answer, unless fewer are wanted.
const USUAL: u64 = 100;
const MOST: u64 = 1000;
/// An answer ends with the transaction that makes it longer than this.
const ENOUGH_BYTES: usize = 4 << 20;
/// How long an answer may be waited for: proxies give up after a minute.
const LONGEST_WAIT: Duration = Duration::from_secs(30);
/// A search that has run for this long answers with what it has found, for the same reason.
const LONGEST_SEARCH: Duration = Duration::from_secs(30);

/// Answers with the transactions after a mark.
///
/// # Errors
/// What is wrong with the request, or why they can't be had.
pub(super) async fn page(
    caller: &Caller,
    partition: PartitionId,
    request: &Parts,
) -> Result<Response, Refusal> {
    let mut query = Query::of(&request.uri);
    let after = query.one("after", str::parse::<LogMark>)?.unwrap_or(Mark::NONE.into());
    let is_named = query.one("marks", read_marks)?.unwrap_or_default();
    let limit = query.one("limit", read_limit)?;
    let selection = Selection::read(&mut query)?;
    let wanted = selection.as_ref().map(Selection::query).transpose().map_err(Refusal::wrong)?;
    let with_readers = selection.as_ref().is_some_and(Selection::with_readers);
    let wait = query.one("wait", read_wait)?.unwrap_or_default();
    let form = query.one("data", Form::read)?.unwrap_or_default();
    let has_whole_groups = query.one("groups", read_groups)?.unwrap_or_default();
    query.end()?;
    let (log, head) = caller.follow(partition).await?;
    let mut history = PartitionReader::new(caller, partition, log, is_named);
    let after = history.take(after).await?;
    let reading = Reading { caller, partition, head, after, wait };
    let Read { mut transactions, mut mark, mut newest } = match wanted {
        Some(wanted) => reading.matches(&wanted, with_readers, limit.unwrap_or(MOST), log).await?,
        None => reading.all(limit.unwrap_or(USUAL), form).await?,
    };
    if let Some(last) =
        transactions.last().filter(|last| has_whole_groups && group_end(last) > mark)
    {
        mark = group_end(last);
        newest = newest.max(mark);
        let mut rest = rest_of_group(&caller.client, last).await?;
        rest.retain(|member| selection.as_ref().is_none_or(|selection| selection.has(member)));
        transactions.extend(rest);
    }
    let end =
        PageEnd { mark: history.write(mark), newest: history.write(newest), log: history.log() };
    Ok(bytes(JSON, page_json(transactions, form, end).await?.into()))
}

/// The transactions of an answer, the mark up to which they are all, and how far the log is known to go.
struct Read {
    transactions: Vec<Transaction>,
    mark: Mark,
    newest: Mark,
}

/// Where an answer begins, and how long it waits for its first transaction.
struct Reading<'a> {
    caller: &'a Caller,
    partition: PartitionId,
    head: watch::Receiver<Mark>,
    after: Mark,
    wait: Duration,
}

impl Reading<'_> {
    async fn all(self, limit: u64, form: Form) -> Result<Read, Refusal> {
        let Self { caller, partition, head, after, wait } = self;
        let newest = newest(caller, partition, head, after, wait).await?;
        let upto = newest.min(Mark::before(TransactionId(after.count().saturating_add(limit))));
        let mut transactions = Vec::new();
        let mut length = 0;
        let cursor = caller.cursors.take(partition, after);
        let goes_on = cursor.is_some();
        // A reader that goes on will probably read the whole backlog, however short its pages are.
        let feed = match cursor {
            Some(Cursor { feed, .. }) => {
                feed.or_else(|| feed_for(&caller.client, partition, after..newest, credit::LARGE))
            }
            None => feed_for(&caller.client, partition, after..upto, credit::SMALL),
        };
        let mut reader = RangeReader::new(&caller.client, partition, after..upto, feed);
        while length < ENOUGH_BYTES
            && let Some(transaction) = reader.next().await?
        {
            length += data_of(&transaction, form).await?.len();
            transactions.push(transaction);
        }
        let mark = transactions.last().map_or(after, |last| last.id().mark());
        if mark < newest {
            caller.cursors.keep(partition, mark, reader.into_feed().filter(|_| goes_on));
        }
        Ok(Read { transactions, mark, newest })
    }

    /// Reads the transactions of the log `log` that match a query.
    async fn matches(
        self,
        query: &LogQuery,
        with_readers: bool,
        limit: u64,
        log: CreationId,
    ) -> Result<Read, Refusal> {
        let Self { caller, partition, mut head, after, wait } = self;
        let pages = HistoryOptions::new().partial().log(log);
        let pages = if with_readers { pages.with_readers() } else { pages };
        let began = Instant::now();
        let mut length = 0;
        let mut read = Read { transactions: Vec::new(), mark: after, newest: after };
        loop {
            let page = pages.clone().after(read.mark).limit(limit - read.transactions.len() as u64);
            let history = caller.client.history_with(partition, query, page).await?;
            read.mark = history.mark;
            read.newest = history.newest;
            for transaction in history.transactions {
                length += transaction.bytes().await?.len();
                read.transactions.push(transaction);
            }
            let is_full = length >= ENOUGH_BYTES || read.transactions.len() as u64 == limit;
            if is_full || began.elapsed() >= LONGEST_SEARCH {
                return Ok(read);
            }
            if read.mark == read.newest {
                let is_patient = read.transactions.is_empty() && began.elapsed() < wait;
                let newest = read.newest;
                let more = timeout_at(began + wait, head.wait_for(|mark| *mark > newest));
                if !is_patient || !more.await.is_ok_and(|more| more.is_ok()) {
                    return Ok(read);
                }
            }
        }
    }
}

fn read_limit(text: &str) -> Result<u64, String> {
    let limit = text.parse().ok().filter(|limit| (1..=MOST).contains(limit));
    limit.ok_or_else(|| format!("write a number from 1 to {MOST}"))
}

pub(super) fn read_wait(text: &str) -> Result<Duration, String> {
    parse_duration(text).map(|wait| wait.min(LONGEST_WAIT))
}

/// Returns the end of the log, after waiting up to `wait` for it to pass `after`.
///
/// `head` is this node's feed and may lag, so it only counts once it has passed the end that a quorum confirmed.
async fn newest(
    caller: &Caller,
    partition: PartitionId,
    mut head: watch::Receiver<Mark>,
    after: Mark,
    wait: Duration,
) -> Result<Mark, Refusal> {
    let until = Instant::now() + wait;
    let end = caller.end_within(partition, wait).await?;
    if end < after {
        reach(&caller.client, partition, after.into()).await?;
    }
    if end > after || wait.is_zero() {
        return Ok(end);
    }
    match timeout_at(until, head.wait_for(|mark| *mark > after)).await {
        Ok(Ok(mark)) => Ok(*mark),
        _ => Ok(end),
    }
}

/// Answers with one transaction.
///
/// # Errors
/// When there is none of this id, or it can't be had.
pub(super) async fn one(
    caller: &Caller,
    partition: PartitionId,
    id: TransactionId,
    request: &Parts,
) -> Result<Response, Refusal> {
    let mut query = Query::of(&request.uri);
    let form = query.one("data", Form::read)?.unwrap_or_default();
    query.end()?;
    let transaction = fetch(caller, partition, id).await?;
    let data = data_of(&transaction, form).await?;
    Ok(object(|shown| write_whole(shown, &transaction, &data, form)))
}

/// Answers with the bare data of one transaction.
///
/// # Errors
/// As [`one`].
pub(super) async fn data(
    caller: &Caller,
    partition: PartitionId,
    id: TransactionId,
    request: &Parts,
) -> Result<Response, Refusal> {
    Query::of(&request.uri).end()?;
    let data = fetch(caller, partition, id).await?.bytes().await?;
    Ok(bytes(HeaderValue::from_static("application/octet-stream"), data))
}

async fn fetch(
    caller: &Caller,
    partition: PartitionId,
    id: TransactionId,
) -> Result<Transaction, Refusal> {
    Ok(caller.client.fetch(partition, id).await?)
}
