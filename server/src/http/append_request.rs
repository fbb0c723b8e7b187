//! Parses and validates an append request: either a JSON body, or raw data with the other fields in the query string.

use std::collections::BTreeMap;

use axum::http::{HeaderMap, Uri};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use waltz_admin::values::log_mark::LogMark;
use waltz_client::legacy::Batch;
use waltz_client::operator::Limits;
use waltz_client::{
    AppendRequest, LockId, LockKind, PartitionId, PartitionLocalLock, Query as LogQuery, Tag,
    Transaction,
};

use super::bounds::{ADDRESS_BYTES, REPEATS, REQUEST_NAME_BYTES};
use super::guard::content_type;
use super::lists::{TextMap, Texts, for_each_item};
use super::parse;
use super::parse::Seen;
use super::parse::parse_json;
use super::posted_query::PostedQuery;
use super::query::Query;
use super::refusal::Refusal;
use super::request_names::{RequestName, idempotency_key};

/// The bytes that a record spends on the lengths of a label's name and text.
const LABEL_OVERHEAD: usize = 8;
/// Each attempt of a request may have a trace of its own.
const TRACE_LABELS: [&str; 2] = ["traceparent", "tracestate"];

/// What to append, and under which conditions.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    header: u32,
    event: String,
    labels: TextMap,
    data: Bytes,
    pub(super) locks: Vec<(LockKind, LockId)>,
    /// The write, read and append locks as the caller wrote them, in the order of `locks`.
    lock_names: [Texts; 3],
    /// Whether the log stores the names of the locks.
    tags: bool,
    /// What the caller had seen when it computed the transaction; where it does not matter, none.
    pub(super) at: Option<LogMark>,
    pub(super) request: Option<RequestName>,
    /// What must not have been committed since, and how that was written.
    pub(super) unless: Option<(LogQuery, PostedQuery)>,
}

/// The same as JSON has it. A lock in a field that nobody knows would protect nothing, so there is none.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Posted {
    at: Option<Seen>,
    request: Option<String>,
    header: u32,
    event: String,
    labels: TextMap,
    write: Texts,
    read: Texts,
    append: Texts,
    tags: bool,
    unless: Option<PostedQuery>,
    data: Option<String>,
    data_base64: Option<String>,
    records: Option<PostedRecords>,
    /// Only a transaction among many has it.
    partition: Option<u32>,
}

/// The field `records`. Each record is added to the batch as it is parsed.
#[derive(Debug)]
struct PostedRecords(Batch);

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PostedRecord {
    header: u32,
    data: Option<String>,
    data_base64: Option<String>,
}

impl<'de> Deserialize<'de> for PostedRecords {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut batch = Batch::new();
        for_each_item(deserializer, usize::MAX, |record: PostedRecord| {
            let data = bytes(record.data, record.data_base64);
            batch.push(record.header, data.map_err(|refusal| refusal.body.error)?);
            Ok(())
        })?;
        Ok(Self(batch))
    }
}

impl Wanted {
    /// Reads a request to append.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(super) fn read(uri: &Uri, headers: &HeaderMap, body: Bytes) -> Result<Self, Refusal> {
        let mut wanted = Self::read_fields(uri, headers, body)?;
        if wanted.request.is_none() {
            wanted.request = idempotency_key(headers)?.map(RequestName::of_header);
        }
        Ok(wanted)
    }

    fn read_fields(uri: &Uri, headers: &HeaderMap, body: Bytes) -> Result<Self, Refusal> {
        let mut query = Query::of(uri);
        if content_type(headers).eq_ignore_ascii_case("application/json") {
            query.end()?;
            let mut posted: Posted = parse_json(&body).map_err(|error| {
                Refusal::wrong(format_args!("the body is not a valid JSON transaction: {error}"))
            })?;
            if posted.partition.is_some() {
                return Err(Refusal::wrong("leave `partition` out: the path names it"));
            }
            let data = take_data(&mut posted)?;
            return Self::new(posted, data);
        }
        let posted = Posted {
            at: query.one("at", str::parse::<LogMark>)?.map(Seen),
            request: query.text("request", REQUEST_NAME_BYTES, str::parse)?,
            header: query.one("header", str::parse)?.unwrap_or_default(),
            event: query.text("event", ADDRESS_BYTES, str::parse)?.unwrap_or_default(),
            labels: labels(&mut query)?,
            write: lock_names(&mut query, "write")?,
            read: lock_names(&mut query, "read")?,
            append: lock_names(&mut query, "append")?,
            tags: query.one("tags", str::parse)?.unwrap_or_default(),
            unless: query.text("unless", ADDRESS_BYTES, PostedQuery::parse)?,
            ..Posted::default()
        };
        query.end()?;
        Self::new(posted, body)
    }

    /// Reads one of several transactions of a request.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(super) fn among_many(mut posted: Posted) -> Result<(PartitionId, Self), Refusal> {
        let partition = posted.partition.ok_or_else(|| Refusal::wrong("`partition` is missing"))?;
        let data = take_data(&mut posted)?;
        Ok((PartitionId(partition), Self::new(posted, data)?))
    }

    fn new(posted: Posted, data: Bytes) -> Result<Self, Refusal> {
        posted.labels.iter().try_for_each(|(name, _)| parse::check_label_name(name))?;
        let lock_names = [posted.write, posted.read, posted.append];
        let mut locks = Vec::new();
        for (kind, names) in LockKind::ALL.into_iter().zip(&lock_names) {
            for name in names.iter() {
                locks.push((kind, name.parse().map_err(Refusal::wrong)?));
            }
        }
        let request = posted.request.as_deref().map(RequestName::read).transpose()?;
        let at = posted.at.map(|Seen(mark)| mark);
        let names = lock_names.iter().flat_map(Texts::iter);
        let checked = locks.iter().zip(names).find(|((kind, _), _)| kind.checks());
        let unless = match posted.unless {
            Some(posted) => Some((posted.query()?, posted)),
            None => None,
        };
        match (checked, at) {
            (None, None) if unless.is_some() => Err(Refusal::wrong(
                "`unless` requires `at`: set it to the `mark` of your last read",
            )),
            (Some((_, lock)), None) => Err(Refusal::wrong(format_args!(
                "the lock {lock} requires `at`: set it to the id of the last transaction you have \
                 seen, or \"none\""
            ))),
            _ => {
                let Posted { header, event, labels, tags, .. } = posted;
                Ok(Self {
                    header,
                    event,
                    labels,
                    data,
                    locks,
                    lock_names,
                    tags,
                    at,
                    request,
                    unless,
                })
            }
        }
    }

    /// Refuses a transaction that is certainly over a limit, before the log is searched or a record is built. The
    /// exact size is checked when the record is encoded.
    ///
    /// # Errors
    /// The limit that it is over.
    pub(super) fn check_size(&self, record_limit: u32) -> Result<(), Refusal> {
        let locks = self.locks.len();
        let most = Limits::default().locks;
        if locks > most as usize {
            return Err(Refusal::too_large(format_args!(
                "the transaction has {locks} locks; the limit is {most}"
            )));
        }
        let labels =
            self.labels.iter().map(|(name, text)| LABEL_OVERHEAD + name.len() + text.len());
        let bytes = self.data.len() + self.event.len() + labels.sum::<usize>();
        if bytes > record_limit as usize {
            return Err(Refusal::too_large(format_args!(
                "the transaction has {bytes} bytes of data and labels, and the limit of a record is \
                 {record_limit}; raise `limits.record` or send less"
            )));
        }
        Ok(())
    }

    /// The request to the cluster, without its mark, name and condition.
    pub(super) fn to_request(&self) -> AppendRequest {
        let mut request =
            AppendRequest::new(self.data.clone()).header(self.header).event(&self.event);
        for (name, text) in self.stored_labels() {
            request = request.label(name, text);
        }
        for (kind, tag) in self.lock_tags() {
            request =
                if self.tags { request.tag(kind, &tag) } else { request.lock(kind, tag.lock()) };
        }
        match self.request.and_then(|name| name.list) {
            Some(list) => request.append_lock(list.lock()),
            None => request,
        }
    }

    /// Names the first part in which a committed attempt of the request `name` differs from this transaction. The mark,
    /// the condition and the trace belong to an attempt, and may differ.
    pub(super) fn difference_from(
        &self,
        committed: &Transaction,
        data: &[u8],
        name: RequestName,
    ) -> Option<&'static str> {
        let record = committed.view();
        let locks: Vec<_> = self.lock_tags().map(|(kind, tag)| (kind, tag.lock())).collect();
        let stored: Vec<_> = record.exact_locks().collect();
        let comparisons = [
            ("another event", committed.event().unwrap_or_default() == self.event),
            ("another header", committed.header() == self.header),
            ("other data", data == self.data),
            ("other locks", includes(&stored, &locks, name) && includes(&locks, &stored, name)),
            (
                "other labels",
                without_trace(record.labels().iter()) == without_trace(self.stored_labels()),
            ),
        ];
        comparisons.into_iter().find(|(_, is_equal)| !is_equal).map(|(part, _)| part)
    }

    fn stored_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.iter().chain(self.unlabelled_worker().map(|worker| ("worker", worker)))
    }

    fn lock_tags(&self) -> impl Iterator<Item = (LockKind, Tag)> {
        let names = self.lock_names.iter().flat_map(Texts::iter);
        let tags = names.map(|name| name.parse().expect("`new` has parsed it"));
        self.locks.iter().map(|(kind, _)| *kind).zip(tags)
    }

    /// The worker of a timer or message that names it only in its lock. With the label `worker`, the client has the
    /// record listed and retained even if that worker has never started.
    fn unlabelled_worker(&self) -> Option<&str> {
        let [_, _, append_locks] = &self.lock_names;
        let lacks_label = matches!(self.event.as_str(), "waltz-timer" | "waltz-message")
            && self.labels.iter().all(|(name, _)| name != "worker");
        append_locks
            .iter()
            .filter(|_| lacks_label)
            .find_map(|lock| lock.strip_prefix("waltz-worker="))
    }

    /// Whether a conflict that reports `lock` concerns a write or read lock of this transaction.
    pub(super) fn checks(&self, lock: LockId) -> bool {
        self.lock_tags().any(|(kind, tag)| kind.checks() && tag.lock().conflicts_as(lock))
    }

    /// A lock as the caller wrote it.
    pub(super) fn name_of(&self, lock: LockId) -> Option<&str> {
        let mut written = self.lock_tags().zip(self.lock_names.iter().flat_map(Texts::iter));
        let written =
            written.find(|((_, tag), _)| tag.lock().conflicts_as(lock)).map(|(_, name)| name);
        let in_condition = || Some(self.unless.as_ref()?.1.name_of(lock)?.as_str());
        written.or_else(in_condition)
    }
}

/// Whether `all` has each of the locks in `some`, apart from those of the request's name.
fn includes(
    all: &[(LockKind, PartitionLocalLock)],
    some: &[(LockKind, PartitionLocalLock)],
    name: RequestName,
) -> bool {
    some.iter().filter(|(_, lock)| !name.owns(*lock)).all(|(kind, lock)| {
        all.iter().any(|(other_kind, other)| other_kind == kind && other.has_key_of(*lock))
    })
}

fn without_trace<'a>(
    labels: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeMap<&'a str, &'a str> {
    labels.filter(|(name, _)| !TRACE_LABELS.contains(name)).collect()
}

fn labels(query: &mut Query<'_>) -> Result<TextMap, Refusal> {
    let mut labels = TextMap::default();
    for label in query.all("label", REPEATS, ADDRESS_BYTES)? {
        let (name, text) = parse::label(&label)?;
        labels.push(name, text);
    }
    Ok(labels)
}

fn lock_names(query: &mut Query<'_>, kind: &'static str) -> Result<Texts, Refusal> {
    Ok(query.all(kind, REPEATS, ADDRESS_BYTES)?.into_iter().collect())
}

fn take_data(posted: &mut Posted) -> Result<Bytes, Refusal> {
    match (posted.records.take(), posted.data.take(), posted.data_base64.take()) {
        (None, text, base64) => bytes(text, base64),
        (Some(PostedRecords(batch)), None, None) => Ok(batch.into()),
        (Some(_), ..) => Err(Refusal::wrong("a transaction has either data or records")),
    }
}

fn bytes(text: Option<String>, base64: Option<String>) -> Result<Bytes, Refusal> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into()),
        (None, Some(base64)) => match BASE64_STANDARD.decode(base64) {
            Ok(bytes) => Ok(bytes.into()),
            Err(error) => {
                Err(Refusal::wrong(format_args!("data_base64 is not valid base64: {error}")))
            }
        },
        _ => Err(Refusal::wrong("write the data as text in `data`, or in base64 in `data_base64`")),
    }
}

#[cfg(test)]
mod tests {
    use axum::http::header::CONTENT_TYPE;
    use waltz_client::legacy::BatchRecord;
    use waltz_client::{Mark, TransactionId};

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
        let account = PartitionLocalLock::new("account", 7);
        let user = PartitionLocalLock::keyed("user", "ada");
        let expected = AppendRequest::new("25").header(3).write_lock(account).append_lock(user);
        for wanted in [read_json(json).unwrap(), bare] {
            assert_eq!(wanted.at, seen);
            assert_eq!(wanted.to_request(), expected);
            assert_eq!(wanted.name_of(account.id()), Some("account:7"));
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
            (r#"{"data":"a","write":["a:1"]}"#, "the lock a:1 requires `at`"),
            (r#"{"data":"a","data_base64":"YQ=="}"#, "write the data as text"),
            (r#"{"write":["a:1"],"at":1}"#, "write the data as text"),
            (r#"{"data":"a","records":[]}"#, "either data or records"),
            ("17", "not a valid JSON transaction"),
        ] {
            let error = read_json(json).unwrap_err();
            assert!(error.contains(reason), "{json}: {error}");
        }
        let unknown = read("application/json", "/?at=1", r#"{"data":"a"}"#).unwrap_err();
        assert!(unknown.contains("unknown parameter \"at\""), "{unknown}");
    }
}
