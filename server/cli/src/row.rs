//! Formats a transaction as a text row or as JSON, for `waltz feed` and `waltz disk records`.

use std::collections::BTreeMap;
use std::{fmt, io};

use bytes::Bytes;
use waltz_admin::command::output::Output;
use waltz_admin::contents::{Data, ShownContents, ShownTransaction};
use waltz_client::Transaction;
use waltz_core::text::escape::Quoted;

/// One transaction. Its JSON has the records of a batch in addition to its data.
#[derive(Debug)]
pub struct Row<'a>(ShownTransaction<'a>);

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
    pub fn head(has_partition: bool, has_data: bool) -> String {
        let partition = if has_partition { "partition  " } else { "" };
        let data = if has_data { "  data" } else { "" };
        format!("{partition}{:>12}  {:>10}{data}", "id", "header")
    }

    /// The row of a transaction, with its data if that is to be shown.
    pub fn of(transaction: &'a Transaction, has_partition: bool, data: Option<&'a Bytes>) -> Self {
        let contents = ShownContents::of(transaction, data.unwrap_or(&Bytes::new()), None);
        let data = data.map(|data| Data::of(data));
        Self(ShownTransaction { transaction, has_partition, data, contents })
    }

    pub fn print(self, output: &mut Output, as_json: bool) -> io::Result<()> {
        match as_json {
            true => output.object(|object| self.0.write(object)),
            false => output.line(self),
        }
    }
}

/// Aligns a number to the right, after at least `gap` spaces. Formatters would escape and write each space by itself.
fn write_number(f: &mut fmt::Formatter<'_>, gap: usize, width: usize, number: u64) -> fmt::Result {
    const SPACES: &str = "              ";
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(number);
    f.write_str(&SPACES[..gap + width.saturating_sub(digits.len())])?;
    f.write_str(digits)
}

impl fmt::Display for Row<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ShownTransaction { transaction, has_partition, data, contents } = &self.0;
        if *has_partition {
            write_number(f, 0, 9, transaction.partition().0.into())?;
        }
        write_number(f, if *has_partition { 2 } else { 0 }, 12, transaction.id().0)?;
        write_number(f, 2, 10, transaction.header().into())?;
        let labels = BTreeMap::from_iter(transaction.labels());
        let labels = labels.iter().map(|(name, text)| format!("{}={}", Quoted(name), Quoted(text)));
        let event = transaction.event().map(|event| Quoted(event).to_string());
        let tags = transaction.tags().map(|tag| match tag.split_once('=') {
            Some((name, key)) => format!("#{}={}", Quoted(name), Quoted(key)),
            None => format!("#{}", Quoted(tag)),
        });
        let words: Vec<_> = event.into_iter().chain(tags).chain(labels).collect();
        if !words.is_empty() {
            write!(f, "  [{}]", words.join(" "))?;
        }
        let ShownContents { records, summary, .. } = contents;
        match (records, data) {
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
