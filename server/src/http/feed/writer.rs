//! Encodes a feed as server-sent events or as newline-delimited JSON.
//!
//! ```text
//!  id: 17                                          {"mark":"17","partition":0,"id":17,"header":0,…}
//!  data: {"partition":0,"id":17,"header":0,…}
//! ```
//!
//! An event without data only updates the reader's mark, and browsers don't dispatch it. It lets a reader resume
//! without a gap even if it disconnects before the first transaction.

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use bytes::Bytes;
use serde::Serialize;
use waltz_admin::json::{Object, push_json_line, push_object};
use waltz_admin::values::log_mark::{AmbiguousMark, FeedFailure};
use waltz_client::errors::FeedError;
use waltz_client::{Mark, PartitionId, Transaction, TransactionId};
use waltz_core::text::escape::Escaped;

use super::marks::Marks;
use crate::http::transaction_json::{Form, write_transaction};

const LINES: &str = "application/x-ndjson";
/// The event of who sends a mark that is not one of this log.
const OTHER_LOG: &str = "other-log";

/// A feed as it is written, up to where it was taken.
#[derive(Debug)]
pub(super) struct Writer {
    is_lines: bool,
    /// Whether lines without a transaction tell the mark. Events always do.
    tells_progress: bool,
    text: Vec<u8>,
    /// The length of the text that was taken last. The next one is probably about as long.
    taken_bytes: usize,
}

/// Why nothing more comes.
#[derive(Debug, Serialize)]
struct End<'a> {
    /// Lines have no other place for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<&'a str>,
    partition: u32,
    /// The last transaction that the reader has had.
    after: Option<u64>,
    /// The last transaction that was trimmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<u64>,
    error: String,
}

impl Writer {
    /// Events, unless lines are asked for.
    pub(super) fn for_whom(headers: &HeaderMap, tells_progress: bool) -> Self {
        let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|kinds| kinds.to_str().ok());
        let is_lines = accepted.any(|kinds| kinds.contains(LINES) || kinds.contains("jsonl"));
        Self { is_lines, tells_progress, text: Vec::new(), taken_bytes: 0 }
    }

    /// The content type. Without a charset, some clients decode text as Latin-1.
    pub(super) fn head(&self) -> &'static str {
        match self.is_lines {
            true => "application/x-ndjson; charset=utf-8",
            false => "text/event-stream; charset=utf-8",
        }
    }

    /// Takes what was written.
    pub(super) fn take(&mut self) -> Bytes {
        self.taken_bytes = self.text.len();
        std::mem::take(&mut self.text).into()
    }

    /// Has a reader that loses the connection come back after a second.
    pub(super) fn begin(&mut self, marks: &Marks) {
        if !self.is_lines {
            self.text.extend_from_slice(b"retry: 1000\n");
            self.keep_alive(marks);
        }
    }

    /// Has the reader come back later.
    pub(super) fn pause(&mut self, why: &str) {
        if !self.is_lines {
            let why = Escaped(why);
            self.text.extend_from_slice(format!("retry: 2000\n: {why}\n\n").as_bytes());
        }
    }

    /// Writes what the reader passes over: an empty line, or a comment and the mark, or the mark alone.
    pub(super) fn keep_alive(&mut self, marks: &Marks) {
        if self.is_lines && self.tells_progress {
            return self.object(&serde_json::json!({"mark": marks.as_text()}));
        }
        if !self.is_lines {
            self.text.extend_from_slice(b":\nid: ");
            self.text.extend_from_slice(marks.as_text().as_bytes());
            self.text.push(b'\n');
        }
        self.text.push(b'\n');
    }

    /// Writes a transaction, with what the reader has had after it.
    pub(super) fn write(
        &mut self,
        transaction: &Transaction,
        data: &Bytes,
        form: Form,
        marks: &Marks,
    ) {
        self.item(marks, |item| write_transaction(item, transaction, data, form));
    }

    /// Writes the members of an atomic group as one item, so that a broken connection can't separate them.
    pub(super) fn write_group(
        &mut self,
        members: &[(&Transaction, Bytes)],
        form: Form,
        marks: &Marks,
    ) {
        self.item(marks, |item| {
            item.list("transactions", members, |object, (member, data)| {
                write_transaction(object, member, data, form);
            });
        });
    }

    fn item(&mut self, marks: &Marks, fields: impl FnOnce(&mut Object<'_>)) {
        if self.text.is_empty() {
            self.text.reserve(self.taken_bytes);
        }
        if self.is_lines {
            push_object(&mut self.text, |item| {
                item.text("mark", marks.as_text());
                fields(item);
            });
            return self.text.push(b'\n');
        }
        self.text.extend_from_slice(b"id: ");
        self.text.extend_from_slice(marks.as_text().as_bytes());
        self.text.extend_from_slice(b"\ndata: ");
        push_object(&mut self.text, fields);
        self.text.extend_from_slice(b"\n\n");
    }

    /// Says why nothing more comes.
    pub(super) fn end(&mut self, partition: PartitionId, after: Mark, error: &FeedFailure) {
        let (event, start) = match &error.error {
            FeedError::Trimmed { start, .. } => ("trimmed", start.id()),
            FeedError::AheadOfLog { .. } | FeedError::OtherLog { .. } => (OTHER_LOG, None),
            _ => ("failed", None),
        };
        self.end_by(event, partition, after, start, error);
    }

    /// Says that nothing comes, as the mark may be another log's.
    pub(super) fn refuse(&mut self, partition: PartitionId, after: Mark, error: &AmbiguousMark) {
        self.end_by(OTHER_LOG, partition, after, None, error);
    }

    fn end_by(
        &mut self,
        event: &'static str,
        partition: PartitionId,
        after: Mark,
        start: Option<TransactionId>,
        error: &impl std::fmt::Display,
    ) {
        let mut end = End {
            event: None,
            partition: partition.0,
            after: after.id().map(|id| id.0),
            start: start.map(|id| id.0),
            error: error.to_string(),
        };
        if self.is_lines {
            end.event = Some(event);
            return self.object(&end);
        }
        self.text.extend_from_slice(format!("event: {event}\ndata: ").as_bytes());
        self.object(&end);
        self.text.push(b'\n');
    }

    fn object(&mut self, value: &impl Serialize) {
        push_json_line(&mut self.text, value).expect("it has text for keys");
    }
}
