//! Formats a transaction as a text row or as JSON, for `waltz feed` and `waltz disk records`.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use humantime::format_rfc3339_micros;
use serde::Serialize;
use waltz_admin::contents::{Data, ShownContents};
use waltz_client::Transaction;
use waltz_core::text::escape::Quoted;

/// One transaction.
#[derive(Debug, Serialize)]
pub(crate) struct Row<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    id: u64,
    header: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<&'a str>,
    /// The first and last id of its atomic group.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<[u64; 2]>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<&'a str, &'a str>,
    #[serde(flatten)]
    data: Option<Data<'a>>,
    /// JSON has the records of a batch in addition to its data.
    #[serde(flatten)]
    contents: ShownContents,
}

/// Displays data with its backslashes doubled, so that none looks like the escape of a control character.
struct Unambiguous<'a>(&'a Data<'a>);

impl fmt::Display for Unambiguous<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Data::Text(text) if text.contains('\\') => f.write_str(&text.replace('\\', r"\\")),
            data => data.fmt(f),
        }
    }
}

impl<'a> Row<'a> {
    /// The head of the columns.
    pub(crate) fn head(has_partition: bool, has_data: bool) -> String {
        let partition = if has_partition { "partition  " } else { "" };
        let data = if has_data { "  data" } else { "" };
        format!("{partition}{:>12}  {:>10}{data}", "id", "header")
    }

    /// The row of a transaction; with its partition and its data if they are to be shown.
    pub(crate) fn of(
        transaction: &'a Transaction,
        partition: Option<u32>,
        data: Option<&'a Bytes>,
    ) -> Self {
        Self {
            partition,
            id: transaction.id().0,
            header: transaction.header(),
            time: transaction.time().map(|time| format_rfc3339_micros(time).to_string()),
            event: transaction.event(),
            tags: transaction.tags().collect(),
            group: transaction.group().map(|ids| [ids.start().0, ids.end().0]),
            labels: transaction.labels().collect(),
            data: data.map(|data| Data::of(data)),
            contents: ShownContents::of(transaction, data.unwrap_or(&Bytes::new()), None),
        }
    }
}

impl fmt::Display for Row<'_> {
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
        let ShownContents { records, summary, .. } = &self.contents;
        match (records, &self.data) {
            (Some(records), _) => {
                match summary {
                    Some(summary) => write!(f, "  {summary}")?,
                    None => write!(f, "  batch of {}", records.len())?,
                }
                records
                    .iter()
                    .try_for_each(|it| write!(f, " | {}{}", it.prefix(), Unambiguous(&it.data)))
            }
            (None, Some(data)) => write!(f, "  {}", Unambiguous(data)),
            (None, None) => Ok(()),
        }
    }
}
