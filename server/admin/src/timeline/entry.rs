//! The entries of a timeline, and their wording.

use std::time::Duration;

use humantime::{format_rfc3339_micros, format_rfc3339_seconds};
use serde::Serialize;
use waltz_client::Transaction;
use waltz_client::workers::{Bookkeeping, BookkeepingEntry, DecodedEnvelope, EnvelopePurpose};
use waltz_core::text::duration::format_duration;
use waltz_core::text::escape::Quoted;

use crate::contents::ShownContents;
use crate::workers::JobId;

/// An entry shows this many bytes of data that is not a batch.
const PREVIEW_BYTES: usize = 200;

/// One step of a timeline.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Entry {
    /// The commit time in RFC 3339, if the transaction has one.
    pub time: Option<String>,
    pub partition: u32,
    pub id: u64,
    /// `event`, `timer`, `message`, `job` or `failure`.
    pub kind: &'static str,
    /// A sentence for people.
    pub text: String,
    /// The error of a failure, the records of a batch with their entities, or else the beginning of the data.
    pub detail: String,
    /// Whether `detail` has only a part of the data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cut: bool,
    #[serde(flatten)]
    pub contents: ShownContents,
}

impl Entry {
    fn new(transaction: &Transaction, kind: &'static str, text: String, detail: String) -> Self {
        let time = transaction.time().map(|time| format_rfc3339_micros(time).to_string());
        Self {
            time,
            partition: transaction.partition().0,
            id: transaction.id().0,
            kind,
            text,
            detail,
            cut: false,
            contents: ShownContents::default(),
        }
    }

    pub(super) fn of_transaction(
        transaction: &Transaction,
        envelope: Option<&DecodedEnvelope>,
    ) -> Self {
        let (kind, text) = match (envelope, transaction.event()) {
            (Some(envelope), _) => describe_envelope(envelope),
            (None, Some(event)) => ("event", format!("event {}", Quoted(event))),
            (None, None) => ("event", format!("transaction with header {}", transaction.header())),
        };
        Self::new(transaction, kind, text, String::new())
    }

    /// Adds the transaction's data. A batch is added whole if it fits into `room`, from which its size is then taken.
    pub(super) fn add_data(
        &mut self,
        transaction: &Transaction,
        mut contents: ShownContents,
        room: &mut usize,
    ) {
        let data = transaction.loaded_bytes().unwrap_or_default();
        (self.detail, self.cut) = match (describe_bookkeeping(transaction), &contents.records) {
            (Some(words), _) => (words, false),
            (None, Some(records)) if data.len() <= *room => {
                *room -= data.len();
                let records = records.iter().map(|it| format!("{}{}", it.prefix(), it.data));
                (Vec::from_iter(contents.summary.iter().cloned().chain(records)).join(" | "), false)
            }
            (None, Some(records)) => (format!("a batch of {} records", records.len()), true),
            (None, None) => preview(data),
        };
        contents.records.take_if(|_| self.cut);
        self.contents = contents;
    }

    /// Describes one of the entries of a `waltz-jobs` record. `attempt` counts from 1.
    pub(super) fn of_job(
        record: &Transaction,
        decoded: &Bookkeeping,
        step: &BookkeepingEntry,
        job: JobId,
        attempt: Option<u32>,
    ) -> Self {
        let attempt = attempt.map_or("an attempt".to_owned(), |number| format!("attempt {number}"));
        let text = match step {
            BookkeepingEntry::Failed { .. } if decoded.process.is_none() => {
                format!("an operator parked job {job}")
            }
            BookkeepingEntry::Failed { retry_after: Some(wait), .. } => {
                let wait = format_duration(Duration::new(
                    wait.as_secs(),
                    wait.subsec_millis() * 1_000_000,
                ));
                format!("{attempt} at job {job} failed, with a retry after {wait}")
            }
            BookkeepingEntry::Failed { .. } => {
                format!("{attempt} at job {job} failed, and the job was parked")
            }
            BookkeepingEntry::Done { .. } => format!("{attempt} at job {job} succeeded"),
            other => other.to_string(),
        };
        let (kind, detail) = match step {
            BookkeepingEntry::Failed { error, .. } => ("failure", error.clone()),
            _ => ("job", String::new()),
        };
        Self::new(record, kind, format!("worker {}: {text}", Quoted(&decoded.worker)), detail)
    }
}

/// Puts a worker's binary record into words. `None` for any other transaction.
pub fn describe_bookkeeping(transaction: &Transaction) -> Option<String> {
    transaction.is_bookkeeping().then(|| match Bookkeeping::decode(transaction) {
        Ok(Some(decoded)) => format!("worker {}: {decoded}", Quoted(&decoded.worker)),
        Ok(None) => "a part of a worker's checkpoint".to_owned(),
        Err(error) => error.to_string(),
    })
}

fn describe_envelope(envelope: &DecodedEnvelope) -> (&'static str, String) {
    let name = format!("{} for worker {}", Quoted(&envelope.key), Quoted(&envelope.worker));
    match envelope.purpose {
        EnvelopePurpose::Timer(deadline) => {
            ("timer", format!("timer {name} was set to {}", format_rfc3339_seconds(deadline)))
        }
        EnvelopePurpose::Cancellation => ("timer", format!("timer {name} was cancelled")),
        EnvelopePurpose::Message(to) => {
            ("message", format!("message {name} was sent to partition {}", to.0))
        }
        EnvelopePurpose::Delivery(from, id) => {
            ("message", format!("message {name} arrived from {}", JobId(from, id)))
        }
    }
}

/// Returns the beginning of some data, and whether there is more.
fn preview(data: &[u8]) -> (String, bool) {
    match std::str::from_utf8(data) {
        Ok(text) if text.len() <= PREVIEW_BYTES => (text.to_owned(), false),
        Ok(text) => (format!("{}…", &text[..text.floor_char_boundary(PREVIEW_BYTES)]), true),
        Err(_) => (format!("{} bytes of binary data", data.len()), true),
    }
}
