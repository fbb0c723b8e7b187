//! Request names over HTTP: the field `request`, the header `Idempotency-Key`, and the lookup of a name.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::Response;
use serde::Serialize;
use tokio::time::timeout;
use waltz_admin::values::log_mark::LogMark;
use waltz_client::{LockId, Mark, PartitionId, PartitionLocalLock};

use super::answer::json;
use super::bounds::{IDEMPOTENCY_KEY_BYTES, REQUEST_NAME_BYTES};
use super::callers::Caller;
use super::history::PartitionReader;
use super::parse::check_length;
use super::query::Query;
use super::refusal::Refusal;

/// How long the search for a request name may take.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

const HEADER: &str = "Idempotency-Key";
/// How many keys of `MARK.KEY` are remembered at least, for each token and log.
const RECENT_KEYS: usize = 4096;

/// The name that a caller gave to a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestName {
    pub(super) name: waltz_client::RequestName,
    /// For the form `MARK.KEY`, the mark and a hash of the key. The whole text is the name, and all its attempts follow
    /// the mark.
    marked: Option<(LogMark, LockId)>,
    /// Whether the name came in the header, which a proxy may copy to different appends.
    pub(super) is_header: bool,
    /// The [`list_name`] of a transaction that is named by its position.
    pub(super) list: Option<waltz_client::RequestName>,
}

impl RequestName {
    /// A name from the header `Idempotency-Key`.
    pub(super) fn of_header(text: &str) -> Self {
        let name = waltz_client::RequestName::new(text);
        Self { name, marked: None, is_header: true, list: None }
    }

    /// The name that the header gives to one of several independent transactions. No header has a line feed, so the
    /// names after the first are nobody's key.
    pub(super) fn of_position(key: &str, index: usize) -> Self {
        match index {
            0 => Self::of_header(key),
            _ => Self { list: Some(list_name(key)), ..Self::of_header(&format!("{key}\n{index}")) },
        }
    }

    /// Whether a lock of a committed transaction is there because of this name.
    pub(super) fn owns(self, lock: PartitionLocalLock) -> bool {
        self.list.into_iter().chain([self.name]).any(|name| name.lock().has_key_of(lock))
    }

    /// Reads the field `request`.
    pub(super) fn read(text: &str) -> Result<Self, Refusal> {
        check_name("request", text, REQUEST_NAME_BYTES)?;
        let marked = text.split_once('.').and_then(|(mark, key)| Some((mark.parse().ok()?, key)));
        if let Some((_, key)) = marked {
            check_name("the key after the mark in `request`", key, REQUEST_NAME_BYTES)?;
        }
        let marked = marked.map(|(mark, key)| (mark, PartitionLocalLock::keyed("key", key).id()));
        let name = waltz_client::RequestName::new(text);
        Ok(Self { name, marked, is_header: false, list: None })
    }

    /// The mark that the caller had seen when it created the name, if the name says so.
    pub(super) fn made_at(self) -> Option<LogMark> {
        self.marked.map(|(mark, _)| mark)
    }
}

/// The name that a list's transactions after the first have in common, as an append lock. It lets a lookup of the key
/// find any of them with one search, because the first may be in another partition, or may have been refused.
fn list_name(key: &str) -> waltz_client::RequestName {
    waltz_client::RequestName::new(&format!("{key}\n"))
}

fn unquoted(text: &str) -> &str {
    text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text)
}

fn check_name(what: &str, name: &str, longest: usize) -> Result<(), Refusal> {
    if name.is_empty() {
        return Err(Refusal::wrong(format_args!(
            "{what} is empty; write something unique, and use the same text for every retry"
        )));
    }
    check_length(what, name, longest)
}

/// Reads the header `Idempotency-Key`, whose value may be in double quotes.
pub(super) fn idempotency_key(headers: &HeaderMap) -> Result<Option<&str>, Refusal> {
    let mut values = headers.get_all(HEADER).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.any(|other| other != value) {
        return Err(Refusal::wrong(format_args!("{HEADER} has several values; send only one")));
    }
    let text = std::str::from_utf8(value.as_bytes())
        .map_err(|_| Refusal::wrong(format_args!("{HEADER} is not valid UTF-8")))?;
    let key = unquoted(text);
    check_name(HEADER, key, IDEMPOTENCY_KEY_BYTES)?;
    Ok(Some(key))
}

/// Detects a service that puts its current mark before the same key on each retry, and so appends each time. Such names
/// are valid and distinct, so the node can only warn.
#[derive(Debug, Default)]
pub(super) struct RecentKeys(Mutex<KeyWindow>);

#[derive(Debug, Default)]
struct KeyWindow {
    marks: HashMap<(PartitionId, LockId), LogMark>,
    /// The entries that `marks` had when it was last full.
    previous: HashMap<(PartitionId, LockId), LogMark>,
    has_warned: bool,
}

impl RecentKeys {
    /// Notes the name of a committed transaction. Returns a warning for the caller if its key has had another mark.
    pub(super) fn note(&self, partition: PartitionId, name: RequestName) -> Option<String> {
        let (mark, key) = name.marked?;
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.marks.len() >= RECENT_KEYS {
            recent.previous = std::mem::take(&mut recent.marks);
            recent.has_warned = false;
        }
        let entry = (partition, key);
        let earlier = recent.marks.insert(entry, mark).or_else(|| recent.previous.remove(&entry));
        let earlier = earlier.filter(|it| *it != mark)?;
        let warning = format!(
            "the requests {earlier}.KEY and {mark}.KEY have the same key, and both were appended, \
             because the mark is part of the name. If one is a retry of the other, send the key \
             without a mark, or as the header {HEADER}"
        );
        if !std::mem::replace(&mut recent.has_warned, true) {
            tracing::warn!(%partition, "{warning}");
        }
        Some(warning)
    }
}

#[derive(Serialize)]
struct Lookup {
    committed: bool,
    /// The request's transaction, or the last one of its group. Of a list, it is one of the committed transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<String>,
}

/// Answers whether a named request is in the log. An unused name gets 200, so that it can't be mistaken for a wrong path.
///
/// # Errors
/// When the request is invalid, or the log can't be searched.
pub(super) async fn look_up(
    caller: &Caller,
    partition: PartitionId,
    request: &Parts,
) -> Result<Response, Refusal> {
    let mut query = Query::of(&request.uri);
    let name: String = query.text("name", IDEMPOTENCY_KEY_BYTES, str::parse)?.unwrap_or_default();
    let since = query.one("since", str::parse::<LogMark>)?.unwrap_or(Mark::NONE.into());
    query.end()?;
    check_name("`name`", &name, IDEMPOTENCY_KEY_BYTES)?;
    let mut reader =
        PartitionReader::new(caller, partition, caller.log_of(partition).await?, false);
    let since = reader.take(since).await?;
    // Quotes are a part of a `request`, but not of a header's key.
    let key = unquoted(&name);
    let mut names = vec![waltz_client::RequestName::new(&name)];
    names.extend((key != name).then(|| waltz_client::RequestName::new(key)));
    names.push(list_name(key));
    let search = async {
        for name in names {
            if let Some(id) = caller.client.find_request(partition, name.since(since)).await? {
                return Ok(Some(id));
            }
        }
        Ok::<_, Refusal>(None)
    };
    let id = timeout(LOOKUP_TIMEOUT, search)
        .await
        .map_err(|_| Refusal::later("the log could not be searched in time; try again"))??;
    Ok(json(&Lookup { committed: id.is_some(), id: id.map(|id| id.0), log: reader.log() }))
}

#[cfg(test)]
mod tests {
    use waltz_client::TransactionId;

    use super::*;

    #[test]
    fn a_request_name_may_begin_with_a_mark() {
        let read = |text: &str| RequestName::read(text).map(RequestName::made_at).ok();
        assert_eq!(read("17.a.b"), Some(Some(Mark::at(TransactionId(17)).into())));
        assert_eq!(read("none.9f3c"), Some(Some(Mark::NONE.into())));
        assert!(read("17@00000000000000c5.a").flatten().is_some_and(|mark| mark.log.is_some()));
        for text in ["9f3c", "17", "x.9f3c"] {
            assert_eq!(read(text), Some(None), "{text}");
        }
        for text in ["", "17.", &format!("1.{}", "a".repeat(200))] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
