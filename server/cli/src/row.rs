//! Formats a transaction as a text row or as JSON, for `waltz feed` and `waltz disk records`.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use humantime::format_rfc3339_micros;
use serde::Serialize;
use waltz_client::Transaction;
use waltz_client::legacy::Batch;
use waltz_core::text::escape::Quoted;

/// One transaction.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    id: u64,
    header: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    /// The first and last id of its atomic group.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<[u64; 2]>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
    #[serde(flatten)]
    data: Option<Data>,
    /// The records, if the data is a batch. JSON has them in addition to the data.
    #[serde(skip_serializing_if = "Option::is_none")]
    records: Option<Vec<Record>>,
}

#[derive(Debug, Serialize)]
struct Record {
    header: u32,
    #[serde(flatten)]
    data: Data,
}

#[derive(Debug, Serialize)]
enum Data {
    #[serde(rename = "data")]
    Text(String),
    #[serde(rename = "data_base64")]
    Base64(String),
}

impl Data {
    fn of(data: &[u8]) -> Self {
        match std::str::from_utf8(data) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Base64(BASE64_STANDARD.encode(data)),
        }
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(f, "{}", text.escape_debug()),
            Self::Base64(bytes) => write!(f, "base64:{bytes}"),
        }
    }
}

impl Row {
    /// The head of the columns.
    pub(crate) fn head(has_partition: bool, has_data: bool) -> String {
        let partition = if has_partition { "partition  " } else { "" };
        let data = if has_data { "  data" } else { "" };
        format!("{partition}{:>12}  {:>10}{data}", "id", "header")
    }

    /// The row of a transaction; with its partition and its data if they are to be shown.
    pub(crate) fn of(
        transaction: &Transaction,
        partition: Option<u32>,
        data: Option<&[u8]>,
    ) -> Self {
        let batch = data.and_then(|data| Batch::read(&data.to_vec().into()).ok());
        let records = batch.map(|all| {
            all.iter().map(|one| Record { header: one.header, data: Data::of(&one.data) }).collect()
        });
        Self {
            partition,
            id: transaction.id().0,
            header: transaction.header(),
            time: transaction.time().map(|time| format_rfc3339_micros(time).to_string()),
            event: transaction.event().map(str::to_owned),
            tags: transaction.tags().map(str::to_owned).collect(),
            group: transaction.group().map(|ids| [ids.start().0, ids.end().0]),
            labels: transaction.labels().map(|(name, text)| (name.into(), text.into())).collect(),
            data: data.map(Data::of),
            records,
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(partition) = self.partition {
            write!(f, "{partition:>9}  ")?;
        }
        write!(f, "{:>12}  {:>10}", self.id, self.header)?;
        let labels =
            self.labels.iter().map(|(name, text)| format!("{}={}", Quoted(name), Quoted(text)));
        let event = self.event.iter().map(|event| Quoted(event).to_string());
        let tags = self.tags.iter().map(|tag| match tag.split_once('=') {
            Some((name, key)) => format!("#{}={}", Quoted(name), Quoted(key)),
            None => format!("#{}", Quoted(tag)),
        });
        let words: Vec<_> = event.chain(tags).chain(labels).collect();
        if !words.is_empty() {
            write!(f, "  [{}]", words.join(" "))?;
        }
        match (&self.records, &self.data) {
            (Some(records), _) => {
                write!(f, "  batch of {}", records.len())?;
                records
                    .iter()
                    .try_for_each(|Record { header, data }| write!(f, " | {header}: {data}"))
            }
            (None, Some(data)) => write!(f, "  {data}"),
            (None, None) => Ok(()),
        }
    }
}
