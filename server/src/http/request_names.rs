//! Request names over HTTP: the field `request`, the header `Idempotency-Key`, and the lookup of a name.
//!
//! A name is plain text, and the log stores a lock that is hashed from all of it. Releases 0.1.0 (e7d34bb) to 0.1.5 read
//! the `17` of a name such as `17.a` as a mark, but they hashed the whole text too, so their requests are found as well.

use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::Response;
use serde::Serialize;
use tokio::time::timeout;
use waltz_client::{PartitionId, PartitionLocalLock};

use super::answer::json;
use super::bounds::{IDEMPOTENCY_KEY_BYTES, REQUEST_NAME_BYTES};
use super::callers::Caller;
use super::parse::check_length;
use super::query::Query;
use super::refusal::Refusal;

/// How long the search for a request name may take.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

const HEADER: &str = "Idempotency-Key";

/// The name that a caller gave to a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestName {
    pub(super) name: waltz_client::RequestName,
    /// Whether the name came in the header, which a proxy may copy to different appends.
    pub(super) is_header: bool,
    /// The [`list_name`] of a transaction that is named by its position.
    pub(super) list: Option<waltz_client::RequestName>,
}

impl RequestName {
    /// A name from the header `Idempotency-Key`.
    pub(super) fn of_header(text: &str) -> Self {
        let name = waltz_client::RequestName::new(text);
        Self { name, is_header: true, list: None }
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
        Ok(Self { name: waltz_client::RequestName::new(text), is_header: false, list: None })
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

/// Refuses a request name that is empty or too long.
pub(super) fn check_name(what: &str, name: &str, longest: usize) -> Result<(), Refusal> {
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

#[derive(Serialize)]
struct Lookup {
    committed: bool,
    /// The request's transaction, or the last one of its group. Of a list, it is one of the committed transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<u64>,
    log: String,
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
    query.end()?;
    check_name("`name`", &name, IDEMPOTENCY_KEY_BYTES)?;
    let (log, _) = caller.follow(partition).await?;
    // Quotes are a part of a `request`, but not of a header's key.
    let key = unquoted(&name);
    let mut names = vec![waltz_client::RequestName::new(&name)];
    names.extend((key != name).then(|| waltz_client::RequestName::new(key)));
    names.push(list_name(key));
    let search = async {
        for name in names {
            if let Some(id) = caller.client.find_request(partition, name).await? {
                return Ok(Some(id));
            }
        }
        Ok::<_, Refusal>(None)
    };
    let id = timeout(LOOKUP_TIMEOUT, search)
        .await
        .map_err(|_| Refusal::later("the log could not be searched in time; try again"))??;
    Ok(json(&Lookup { committed: id.is_some(), id: id.map(|id| id.0), log: log.to_string() }))
}
