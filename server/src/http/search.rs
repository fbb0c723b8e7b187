//! Searches a partition backwards for interactive use, newest transactions first. Locks and events use the index, and
//! other filters scan the log. A search has a time limit, and returns the mark from which to continue.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use axum::http::request::Parts;
use axum::response::Response;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use tokio::time::{Instant, timeout};
use waltz_admin::values::lock_name::lock_or_hash;
use waltz_admin::values::log_mark::LogMark;
use waltz_admin::values::{TIME_FORMS, parse_moment};
use waltz_client::{BackwardSearch, Client, Mark, PartitionId, Transaction};

use super::answer::object;
use super::bounds::{ADDRESS_BYTES, REPEATS};
use super::callers::Caller;
use super::filter::Filter;
use super::history::{PartitionReader, read_marks};
use super::log::AT_ONCE;
use super::query::Query;
use super::refusal::Refusal;
use super::text_filter::{Match, TextFilter};
use super::transaction_json::{Form, data_of, write_whole};

/// Transactions of one answer, unless fewer are wanted.
const USUAL: usize = 50;
const MOST: usize = 200;
/// How long to look before telling how far that is.
const TIME_LIMIT: Duration = Duration::from_secs(2);
/// A scan would wait for an unavailable partition or archive without limit.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Data is added until an answer has so many bytes of it.
const ENOUGH_BYTES: usize = 4 << 20;

/// Where a search begins.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Upto {
    Mark(LogMark),
    Time(SystemTime),
}

/// Answers with the newest transactions up to a point that are wanted.
///
/// # Errors
/// What is wrong with the request, or why they can't be had.
pub(super) async fn backwards(
    caller: &Caller,
    partition: PartitionId,
    request: &Parts,
) -> Result<Response, Refusal> {
    let mut query = Query::of(&request.uri);
    let upto = query.one("upto", read_upto)?;
    let wanted = Filter::read(&mut query)?;
    let text =
        query.text("text", ADDRESS_BYTES, str::parse::<String>)?.filter(|text| !text.is_empty());
    let matching = query.one("match", Match::read)?.unwrap_or_default();
    let text = text.map(|text| TextFilter::new(text, matching));
    let limit = query.one("limit", read_limit)?.unwrap_or(USUAL);
    let form = query.one("data", Form::read)?.unwrap_or_default();
    let is_named = query.one("marks", read_marks)?.unwrap_or_default();
    let hides_bookkeeping = query.one("bookkeeping", read_hiding)?.unwrap_or_default();
    query.end()?;
    let log = caller.log_of(partition).await?;
    let mut history = PartitionReader::new(caller, partition, log, is_named);
    let newest = caller.end_of(partition).await?;
    let upto = match upto {
        None => newest,
        Some(Upto::Mark(mark)) => history.compare(mark).await?.min(newest),
        Some(Upto::Time(time)) => caller.client.mark_before(partition, time).await?,
    };
    let until = Instant::now() + TIME_LIMIT;
    let mut search =
        search(&caller.client, partition, (upto, limit), wanted, text, hides_bookkeeping);
    let mut ids = Vec::new();
    let stalled = |_| Refusal::later("the partition could not be read in time; try again");
    while Instant::now() < until
        && let Some(found) = timeout(STEP_TIMEOUT, search.step()).await.map_err(stalled)??
    {
        ids.extend(found.iter().map(Transaction::id));
    }
    let searched = search.remaining();
    let found = stream::iter(ids).map(|id| caller.client.fetch(partition, id));
    let found: Vec<_> = found.buffered(AT_ONCE).try_collect().await?;
    let mut length = 0;
    let mut whole = Vec::with_capacity(found.len());
    for transaction in &found {
        let form = if length < ENOUGH_BYTES { form } else { Form::Absent };
        let data = data_of(transaction, form).await?;
        length += data.len();
        whole.push((data, form));
    }
    let lock_names = lock_names(request);
    Ok(object(|response| {
        response.list("transactions", found.iter().zip(&whole), |shown, (one, (data, form))| {
            write_whole(shown, one, data, *form);
        });
        response.text("searched", &history.write(searched));
        response.text("newest", &history.write(newest));
        response.text("log", &history.log());
        if !lock_names.is_empty() {
            response.value("lock_names", &lock_names);
        }
    }))
}

fn lock_names(request: &Parts) -> BTreeMap<String, String> {
    let names = Query::of(&request.uri).all("lock", REPEATS, ADDRESS_BYTES).into_iter().flatten();
    names.filter_map(|name| Some((lock_or_hash(&name).ok()?.to_string(), name.into()))).collect()
}

/// Starts a search for the transactions that pass a filter, and whose data contains `text`.
fn search(
    client: &Client,
    partition: PartitionId,
    (upto, limit): (Mark, usize),
    filter: Filter,
    text: Option<TextFilter>,
    hides_bookkeeping: bool,
) -> BackwardSearch<'_> {
    let query = filter.index_query();
    let with_readers = filter.with_readers();
    let needs_data = text.is_some();
    let passes = move |one: &Transaction| {
        !(hides_bookkeeping && one.is_bookkeeping())
            && filter.has(one)
            && text.as_ref().is_none_or(|text| text.is_in(one.view().data()))
    };
    let mut search = BackwardSearch::new(client, partition, upto, limit, passes);
    if let Some(query) = query {
        search.use_index(query, with_readers);
    }
    if needs_data {
        search.include_data();
    }
    search
}

fn read_upto(text: &str) -> Result<Upto, String> {
    let time = || parse_moment(text).map(Upto::Time);
    text.parse()
        .map(Upto::Mark)
        .or_else(|_| time())
        .map_err(|_| format!("write a transaction's id, {TIME_FORMS}; in a URL, write + as %2B"))
}

fn read_hiding(text: &str) -> Result<bool, &'static str> {
    match text {
        "show" => Ok(false),
        "hide" => Ok(true),
        _ => Err("write show or hide"),
    }
}

fn read_limit(text: &str) -> Result<usize, String> {
    let limit = text.parse().ok().filter(|limit| (1..=MOST).contains(limit));
    limit.ok_or_else(|| format!("write a number from 1 to {MOST}"))
}

#[cfg(test)]
mod tests {
    use waltz_client::TransactionId;

    use super::*;

    #[test]
    fn a_search_begins_at_an_id_or_a_time() {
        assert_eq!(read_upto("17"), Ok(Upto::Mark(Mark::at(TransactionId(17)).into())));
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(86_400);
        assert_eq!(read_upto("1970-01-02T00:00:00Z"), Ok(Upto::Time(time)));
        assert!(read_upto("90min").is_ok());
        assert!(read_upto("yesterday").is_err());
    }
}
