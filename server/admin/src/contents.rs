//! Shows a transaction's data without Waltz's framing. `waltz feed`, `waltz history` and HTTP all use it.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::SystemTime;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use humantime::format_rfc3339_micros;
use serde::Serialize;
use waltz_client::Transaction;
use waltz_client::untyped_entities::{Contents, OwnedRecord, Owner};
use waltz_core::text::escape::Quoted;

use crate::json::Object;

/// A transaction as feeds show it.
#[derive(Debug)]
pub struct ShownTransaction<'a> {
    pub transaction: &'a Transaction,
    pub has_partition: bool,
    pub data: Option<Data<'a>>,
    pub contents: ShownContents,
}

impl ShownTransaction<'_> {
    /// Adds its fields to an object, except those that are empty.
    pub fn write(&self, object: &mut Object<'_>) {
        let Self { transaction, has_partition, data, contents } = self;
        if *has_partition {
            object.value("partition", &transaction.partition().0);
        }
        object.value("id", &transaction.id().0);
        object.value("header", &transaction.header());
        if let Some(time) = transaction.time() {
            write_time(time, object);
        }
        if transaction.view().is_labelled() {
            write_labels(transaction, object);
        }
        match data {
            Some(Data::Text(text)) => object.text("data", text),
            Some(Data::Base64(text)) => object.text("data_base64", text),
            None => {}
        }
        if let Some(records) = &contents.records {
            object.value("records", records);
        }
        if !contents.entities.is_empty() {
            object.value("entities", &contents.entities);
        }
        if let Some(summary) = &contents.summary {
            object.text("summary", summary);
        }
    }
}

/// Transactions that were committed together have the same time, so each thread keeps the last one that it has formatted.
fn write_time(time: SystemTime, object: &mut Object<'_>) {
    thread_local!(static LAST: RefCell<(Option<SystemTime>, String)> = RefCell::default());
    LAST.with_borrow_mut(|(last, text)| {
        if last.replace(time) != Some(time) {
            *text = format_rfc3339_micros(time).to_string();
        }
        object.text("time", text);
    });
}

fn write_labels(transaction: &Transaction, object: &mut Object<'_>) {
    if let Some(event) = transaction.event() {
        object.text("event", event);
    }
    let labels = BTreeMap::from_iter(transaction.labels());
    if !labels.is_empty() {
        object.value("labels", &labels);
    }
    let tags = Vec::from_iter(transaction.tags());
    if !tags.is_empty() {
        object.value("tags", &tags);
    }
    if let Some(ids) = transaction.group() {
        object.value("group", &[ids.start().0, ids.end().0]);
    }
}

/// The fields that a transaction's JSON gets from its [`Contents`].
#[derive(Debug, Default, Serialize)]
pub struct ShownContents {
    /// `None` unless the data is a batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records: Option<Vec<ShownRecord>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub entities: Vec<Owner>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
}

impl ShownContents {
    /// See [`Contents::of`].
    pub fn of(transaction: &Transaction, data: &Bytes, likely_kind: Option<&str>) -> Self {
        let Contents { records, entities, summary } = Contents::of(transaction, data, likely_kind);
        let shown = |OwnedRecord { header, data, owner, is_note }| ShownRecord {
            header,
            data: Data::of(&data).into_owned(),
            entity: owner,
            note: is_note,
        };
        Self { records: records.map(|all| all.into_iter().map(shown).collect()), entities, summary }
    }
}

/// One record of a batch.
#[derive(Debug, Serialize)]
pub struct ShownRecord {
    pub header: u32,
    #[serde(flatten)]
    pub data: Data<'static>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entity: Option<Owner>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub note: bool,
}

impl ShownRecord {
    /// What a line of text has before the record's data: its entity, or else its header.
    pub fn prefix(&self) -> String {
        match &self.entity {
            Some(Owner { kind, key }) => {
                format!("{}={}: ", Quoted(kind.as_deref().unwrap_or("key")), Quoted(key))
            }
            None if self.note => String::new(),
            None => format!("{}: ", self.header),
        }
    }
}

/// Data as text if it is UTF-8, and otherwise in base64.
#[derive(Debug, Serialize)]
pub enum Data<'a> {
    #[serde(rename = "data")]
    Text(Cow<'a, str>),
    #[serde(rename = "data_base64")]
    Base64(String),
}

impl<'a> Data<'a> {
    pub fn of(data: &'a [u8]) -> Self {
        simdutf8::basic::from_utf8(data)
            .map_or_else(|_| Self::base64(data), |text| Self::Text(text.into()))
    }

    /// In base64, even if it is text.
    pub fn base64(data: &[u8]) -> Self {
        Self::Base64(BASE64_STANDARD.encode(data))
    }

    fn into_owned(self) -> Data<'static> {
        match self {
            Self::Text(text) => Data::Text(text.into_owned().into()),
            Self::Base64(text) => Data::Base64(text),
        }
    }
}

impl fmt::Display for Data<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Base64(bytes) => write!(f, "base64:{bytes}"),
        }
    }
}
