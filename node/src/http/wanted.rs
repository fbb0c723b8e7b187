//! A transaction that a caller wants to append: as JSON, or as bare data with all else in the address.

use std::collections::BTreeMap;

use axum::http::{HeaderMap, Uri};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use waltz_client::{AppendRequest, Batch, LockId, LockKind, Mark, Query as LogQuery};

use super::guard::content_type;
use super::posted_query::PostedQuery;
use super::query::Query;
use super::refusal::Refusal;
use super::words::{self, RequestName, Seen};
use crate::values::lock_name::LockName;
use crate::values::log_mark::LogMark;

/// What to append, and under which conditions.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    header: u32,
    event: String,
    labels: BTreeMap<String, String>,
    data: Bytes,
    pub(super) locks: Vec<(LockKind, LockName)>,
    /// What the caller had seen when it computed the transaction; where it does not matter, none.
    pub(super) at: Option<LogMark>,
    pub(super) request: Option<RequestName>,
    /// What must not have been committed since, and how that was written.
    pub(super) unless: Option<(LogQuery, PostedQuery)>,
}

/// The same as JSON has it. A lock in a field that nobody knows would protect nothing, so there is none.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Posted {
    at: Option<Seen>,
    request: Option<String>,
    header: u32,
    event: String,
    labels: BTreeMap<String, String>,
    write: Vec<String>,
    read: Vec<String>,
    append: Vec<String>,
    unless: Option<PostedQuery>,
    data: Option<String>,
    data_base64: Option<String>,
    records: Option<Vec<PostedRecord>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PostedRecord {
    header: u32,
    data: Option<String>,
    data_base64: Option<String>,
}

impl Wanted {
    /// Reads a request to append.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(super) fn read(uri: &Uri, headers: &HeaderMap, body: Bytes) -> Result<Self, Refusal> {
        let mut query = Query::of(uri);
        let posted = match content_type(headers).eq_ignore_ascii_case("application/json") {
            true => serde_json::from_slice(&body).map_err(|error| {
                Refusal::wrong(format_args!("the body is no transaction as JSON: {error}"))
            })?,
            false => Posted {
                at: query.one("at", str::parse::<LogMark>)?.map(Seen),
                request: query.one("request", |text| Ok::<_, String>(text.to_owned()))?,
                header: query.one("header", str::parse)?.unwrap_or_default(),
                event: query.one("event", str::parse)?.unwrap_or_default(),
                labels: labels(&mut query)?,
                write: texts(&mut query, "write"),
                read: texts(&mut query, "read"),
                append: texts(&mut query, "append"),
                unless: query.one("unless", PostedQuery::parse)?,
                ..Posted::default()
            },
        };
        query.end()?;
        let data = match content_type(headers).eq_ignore_ascii_case("application/json") {
            true => data(&posted)?,
            false => body,
        };
        Self::new(posted, data)
    }

    /// Reads one of several transactions of a request.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(super) fn of_json(json: serde_json::Value) -> Result<Self, Refusal> {
        let posted = Posted::deserialize(json).map_err(Refusal::wrong)?;
        let data = data(&posted)?;
        Self::new(posted, data)
    }

    fn new(posted: Posted, data: Bytes) -> Result<Self, Refusal> {
        let kinds = [
            (LockKind::Write, posted.write),
            (LockKind::Read, posted.read),
            (LockKind::Append, posted.append),
        ];
        let mut locks = Vec::new();
        for (kind, text) in kinds
            .into_iter()
            .flat_map(|(kind, texts)| texts.into_iter().map(move |text| (kind, text)))
        {
            locks.push((kind, text.parse::<LockName>().map_err(Refusal::wrong)?));
        }
        let request = posted.request.as_deref().map(RequestName::read).transpose()?;
        let at = posted.at.map(|Seen(mark)| mark).or(request.map(|request| request.made_at));
        let checked = locks.iter().find(|(kind, _)| kind.checks());
        let unless = match posted.unless {
            Some(posted) => Some((posted.query()?, posted)),
            None => None,
        };
        match (checked, at, request) {
            (None, None, _) if unless.is_some() => Err(Refusal::wrong(
                "`unless` is checked against what you had seen: say it with `at`, the `mark` of what you read",
            )),
            (Some((_, lock)), None, _) => Err(Refusal::wrong(format_args!(
                "the lock {} is checked against what you had seen: say it with `at`, a transaction's id \
                 or \"none\"",
                lock.text
            ))),
            (_, Some(at), Some(request)) if at.mark < request.made_at.mark => {
                Err(Refusal::wrong(format_args!(
                    "by its name the request was made after transaction {}, and by `at` before",
                    request.made_at
                )))
            }
            _ => {
                let Posted { header, event, labels, .. } = posted;
                Ok(Self { header, event, labels, data, locks, at, request, unless })
            }
        }
    }

    /// The request to the cluster, computed at a mark.
    pub(super) fn at(&self, at: Option<Mark>) -> AppendRequest {
        let mut request =
            AppendRequest::new(self.data.clone()).header(self.header).event(&self.event);
        for (name, text) in &self.labels {
            request = request.label(name, text);
        }
        for (kind, lock) in &self.locks {
            request = request.lock(*kind, lock.id);
        }
        if let Some(name) = self.request {
            request = request.write_lock(name.lock);
        }
        match at {
            Some(at) => request.at(at),
            None => request,
        }
    }

    /// A lock as the caller wrote it.
    pub(super) fn name_of(&self, lock: LockId) -> String {
        let written = self.locks.iter().find(|(_, written)| written.id == lock);
        let in_condition = || self.unless.as_ref()?.1.name_of(lock);
        let name = written.map(|(_, written)| &written.text).or_else(in_condition);
        name.map_or_else(|| lock.to_string(), String::clone)
    }
}

fn labels(query: &mut Query<'_>) -> Result<BTreeMap<String, String>, Refusal> {
    query.all("label").iter().map(|text| words::label(text)).collect()
}

fn texts(query: &mut Query<'_>, name: &'static str) -> Vec<String> {
    query.all(name).into_iter().map(Into::into).collect()
}

fn data(posted: &Posted) -> Result<Bytes, Refusal> {
    let Some(records) = &posted.records else {
        return bytes(posted.data.as_deref(), posted.data_base64.as_deref());
    };
    if posted.data.is_some() || posted.data_base64.is_some() {
        return Err(Refusal::wrong("a transaction has either data or records"));
    }
    let mut batch = Batch::new();
    for record in records {
        batch.push(record.header, bytes(record.data.as_deref(), record.data_base64.as_deref())?);
    }
    Ok(batch.into())
}

fn bytes(text: Option<&str>, base64: Option<&str>) -> Result<Bytes, Refusal> {
    match (text, base64) {
        (Some(text), None) => Ok(Bytes::copy_from_slice(text.as_bytes())),
        (None, Some(base64)) => match BASE64_STANDARD.decode(base64) {
            Ok(bytes) => Ok(bytes.into()),
            Err(error) => Err(Refusal::wrong(format_args!("data_base64 is no base64: {error}"))),
        },
        _ => Err(Refusal::wrong("write the data as text in `data`, or in base64 in `data_base64`")),
    }
}

#[cfg(test)]
mod tests {
    use axum::http::header::CONTENT_TYPE;
    use waltz_client::{BatchRecord, PartitionLocalLock, TransactionId};

    use super::*;

    fn read(kind: &str, uri: &str, body: &str) -> Result<Wanted, String> {
        let headers = [(CONTENT_TYPE, kind.parse().unwrap())].into_iter().collect();
        let body = Bytes::copy_from_slice(body.as_bytes());
        Wanted::read(&uri.parse().unwrap(), &headers, body).map_err(|error| error.body.error)
    }

    fn read_json(body: &str) -> Result<Wanted, String> {
        read("application/json", "/", body)
    }

    #[test]
    fn json_and_bare_data_say_the_same() {
        let json =
            r#"{"at":17,"header":3,"write":["account:7"],"append":["user=ada"],"data":"25"}"#;
        let query = "/?at=17&header=3&write=account:7&append=user%3Dada";
        let bare = read("application/octet-stream", query, "25").unwrap();
        let seen = Some(Mark::at(TransactionId(17)).into());
        let (account, user) =
            (PartitionLocalLock::new("account", 7), PartitionLocalLock::keyed("user", "ada"));
        let expected = AppendRequest::new("25").header(3).write_lock(account).append_lock(user);
        for wanted in [read_json(json).unwrap(), bare] {
            assert_eq!(wanted.at, seen);
            assert_eq!(wanted.at(None), expected);
            assert_eq!(wanted.name_of(account.id()), "account:7");
        }
    }

    #[test]
    fn records_are_a_batch() {
        let json = r#"{"records":[{"header":1,"data":"a"},{"data_base64":"/w=="}]}"#;
        let record = |header, data: &'static [u8]| BatchRecord { header, data: data.into() };
        let records = Batch::read(&read_json(json).unwrap().data);
        assert_eq!(records, Ok(vec![record(1, b"a"), record(0, b"\xff")]));
    }

    #[test]
    fn what_would_protect_nothing_is_refused() {
        for (json, reason) in [
            (r#"{"data":"a","wirte":["a:1"]}"#, "unknown field `wirte`"),
            (r#"{"data":"a","write":["a:1"]}"#, "the lock a:1 is checked against"),
            (r#"{"data":"a","at":16,"request":"17.x"}"#, "made after transaction 17"),
            (r#"{"data":"a","data_base64":"YQ=="}"#, "write the data as text"),
            (r#"{"write":["a:1"],"at":1}"#, "write the data as text"),
            (r#"{"data":"a","records":[]}"#, "either data or records"),
            ("17", "no transaction as JSON"),
        ] {
            let error = read_json(json).unwrap_err();
            assert!(error.contains(reason), "{json}: {error}");
        }
        let unknown = read("application/json", "/?at=1", r#"{"data":"a"}"#).unwrap_err();
        assert!(unknown.contains("no parameter is called \"at\""), "{unknown}");
    }

    #[test]
    fn a_request_was_computed_when_it_was_made_unless_it_says_otherwise() {
        let at = |json| read_json(json).unwrap().at;
        let seen = |id| Some(Mark::at(TransactionId(id)).into());
        assert_eq!(at(r#"{"data":"a","request":"17.x","write":["a:1"]}"#), seen(17));
        assert_eq!(at(r#"{"data":"a","request":"17.x","at":20}"#), seen(20));
        assert_eq!(at(r#"{"data":"a"}"#), None);
    }
}
