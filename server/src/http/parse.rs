//! Parses the marks, numbers and labels in URLs, headers and JSON.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, Visitor};
use waltz_admin::values::log_mark::LogMark;
use waltz_client::{PartitionId, TransactionId};

use super::bounds::WORD_BYTES;
use super::refusal::Refusal;

/// A mark as a number or a text, such as the id of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Seen(pub(super) LogMark);

impl<'de> Deserialize<'de> for Seen {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // An untagged enum would first build a tree of whatever JSON is there.
        deserializer.deserialize_any(MarkVisitor)
    }
}

struct MarkVisitor;

impl Visitor<'_> for MarkVisitor {
    type Value = Seen;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a transaction id, or \"none\"")
    }

    fn visit_u64<E: Error>(self, id: u64) -> Result<Seen, E> {
        self.visit_str(&id.to_string())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Seen, E> {
        check_length("at", text, WORD_BYTES).map_err(|refusal| E::custom(refusal.body.error))?;
        text.parse().map(Seen).map_err(E::custom)
    }
}

/// Checks that a value of the request, which the error calls `what`, has at most `longest` bytes.
pub(super) fn check_length(what: &str, value: &str, longest: usize) -> Result<(), Refusal> {
    match value.len() {
        length if length > longest => {
            Err(Refusal::wrong(format_args!("{what} has {length} bytes; the limit is {longest}")))
        }
        _ => Ok(()),
    }
}

/// Reads a partition's number.
pub(super) fn partition(text: &str) -> Result<PartitionId, Refusal> {
    let number = text.parse().map(PartitionId);
    number.map_err(|_| Refusal::wrong(format_args!("{text:?} is not a partition number")))
}

/// Reads a transaction's id.
pub(super) fn transaction(text: &str) -> Result<TransactionId, Refusal> {
    let number = text.parse().map(TransactionId);
    number.map_err(|_| Refusal::wrong(format_args!("{text:?} is not a transaction id")))
}

/// Reads a transaction's header.
pub(super) fn header(text: &str) -> Result<u32, Refusal> {
    text.parse().map_err(|_| {
        Refusal::wrong(format_args!(
            "{text:?} is not a valid header; use an unsigned 32-bit number"
        ))
    })
}

/// Reads a label, `NAME=TEXT`.
pub(super) fn label(text: &str) -> Result<(&str, &str), Refusal> {
    let Some((name, value)) = text.split_once('=') else {
        return Err(Refusal::wrong(format_args!("write label=NAME=TEXT, not {text:?}")));
    };
    check_label_name(name)?;
    Ok((name, value))
}

/// Refuses the names under which the log keeps a transaction's event and condition.
pub(super) fn check_label_name(name: &str) -> Result<(), Refusal> {
    waltz_client::errors::ReservedLabel::check(name).map_err(Refusal::wrong)
}

/// Parses a body. Editors and shells on Windows begin a file with a byte order mark.
pub(super) fn parse_json<'a, T: Deserialize<'a>>(body: &'a [u8]) -> serde_json::Result<T> {
    serde_json::from_slice(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body))
}

#[cfg(test)]
mod tests {
    use waltz_client::Mark;

    use super::*;

    #[test]
    fn marks_are_numbers_or_texts() {
        let mark = |json: &str| serde_json::from_str(json).map(|Seen(mark)| mark).ok();
        let at = |id| Some(Mark::at(TransactionId(id)).into());
        assert_eq!(mark("17"), at(17));
        assert_eq!(mark("\"17\""), at(17));
        assert_eq!(mark("\"none\""), Some(Mark::NONE.into()));
        assert!(mark("\"17@00000000000000c5\"").is_some_and(|mark| mark.log.is_some()));
        for json in ["-1", "1.5", "\"\"", "18446744073709551615", "[]"] {
            assert_eq!(mark(json), None, "{json}");
        }
    }
}
