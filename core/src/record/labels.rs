//! Labels: key-value strings attached to a record. They are sent with the record's header, so a reader can filter
//! records without loading their data.
//!
//! ```text
//! length u32 of all that follows; then for each label, ascending by name:
//!   length u32, name; length u32, text      in UTF-8, little-endian
//! ```
//!
//! The label without a name is the name of the record's event. The one called `\0unless` is its
//! [condition](crate::query::Condition). Applications see neither among their labels, and
//! [cannot set](ReservedLabel) a label of either name.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::locks::LockId;
use crate::query::{Condition, Query};

/// How many bytes say how long something is.
pub(crate) const LENGTH_BYTES: usize = 4;
/// The name of the label that is the event's name.
const EVENT: &str = "";
/// The name of the label that is the condition.
const CONDITION: &str = "\0unless";

/// A label has a name under which the log stores a field of its own: the empty name is the event, and `\0unless`
/// is the condition. The label would replace that field, so the transaction is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the label name {:?} is reserved for the transaction's {}; choose another name",
    if *.is_event { EVENT } else { CONDITION },
    if *.is_event { "event" } else { "condition" }
)]
pub struct ReservedLabel {
    is_event: bool,
}

impl ReservedLabel {
    /// Checks that an application may give a label this name.
    ///
    /// # Errors
    /// When the name is reserved.
    #[inline]
    pub fn check(name: &str) -> Result<(), Self> {
        match name {
            EVENT | CONDITION => Err(Self { is_event: name == EVENT }),
            _ => Ok(()),
        }
    }
}

/// The labels of a record that is being built.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Labels(BTreeMap<String, String>);

impl Labels {
    /// A record without labels has these.
    pub const NONE: &'static Self = &Self(BTreeMap::new());

    /// Names the event; an empty name is none.
    pub fn set_event(&mut self, name: impl Into<String>) {
        self.0.insert(EVENT.to_owned(), name.into());
        self.0.retain(|label, text| label != EVENT || !text.is_empty());
    }

    /// Has the record refused if something that matches a query was committed since it was computed. Each of
    /// several queries counts.
    pub fn add_condition(&mut self, query: &Query) {
        let text = self.0.entry(CONDITION.to_owned()).or_default();
        text.push_str(&Condition::from(query).to_string());
    }

    /// Whether there is a condition.
    pub fn has_condition(&self) -> bool {
        self.0.contains_key(CONDITION)
    }

    /// Sets a label, replacing any label of the same name.
    ///
    /// # Errors
    /// When the name is reserved. Nothing changes then.
    pub fn set(
        &mut self,
        name: impl Into<String>,
        text: impl Into<String>,
    ) -> Result<(), ReservedLabel> {
        let name = name.into();
        ReservedLabel::check(&name)?;
        self.0.insert(name, text.into());
        Ok(())
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// How long they are, encoded, in bytes.
    #[inline]
    pub(crate) fn encoded_bytes(&self) -> usize {
        let one = |(name, text): (&String, &String)| 2 * LENGTH_BYTES + name.len() + text.len();
        if self.is_empty() { 0 } else { LENGTH_BYTES + self.0.iter().map(one).sum::<usize>() }
    }

    /// Appends them to `out`. A record that they fit in is shorter than what a length can say.
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        if !self.is_empty() {
            out.put_u32_le((self.encoded_bytes() - LENGTH_BYTES) as u32);
        }
        for text in self.0.iter().flat_map(|(name, text)| [name, text]) {
            out.put_u32_le(text.len() as u32);
            out.put_slice(text.as_bytes());
        }
    }
}

/// The labels of a verified record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct LabelsView<'a>(&'a [u8]);

impl<'a> LabelsView<'a> {
    /// The labels at the start of these bytes, if they are valid.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
        let labels = Self(rest.get(..u32::from_le_bytes(*length) as usize)?);
        let (mut rest, mut last) = (labels.0, None);
        while !rest.is_empty() {
            let (name, text) = (take(&mut rest)?, take(&mut rest)?);
            if !is_text(name) || !is_text(text) || last.replace(name) >= Some(name) {
                return None;
            }
        }
        Some(labels)
    }

    /// Labels that were [parsed](Self::parse) before, all of them; or no bytes.
    pub(crate) fn of_verified(bytes: &'a [u8]) -> Self {
        Self(bytes.get(LENGTH_BYTES..).unwrap_or_default())
    }

    /// How long they are in the record, in bytes.
    pub(crate) fn encoded_bytes(self) -> usize {
        LENGTH_BYTES + self.0.len()
    }

    /// The event's name.
    pub fn event(self) -> Option<&'a str> {
        std::str::from_utf8(self.event_bytes()?).ok()
    }

    /// The [hash](LockId::of_event) of the event's name.
    pub(crate) fn event_id(self) -> Option<LockId> {
        self.event_bytes().map(LockId::of_event_bytes)
    }

    /// The event's name, where only its bytes matter.
    #[inline]
    pub(crate) fn event_bytes(self) -> Option<&'a [u8]> {
        let mut rest = self.0;
        take(&mut rest).filter(|name| *name == EVENT.as_bytes()).and_then(|_| take(&mut rest))
    }

    /// The text of the condition, which [`Condition::parse`] reads.
    pub fn condition(self) -> Option<&'a str> {
        let mut rest = self.0;
        let mut pairs = std::iter::from_fn(|| Some((take(&mut rest)?, take(&mut rest)?)));
        let (name, text) = pairs.find(|(name, _)| *name >= CONDITION.as_bytes())?;
        (name == CONDITION.as_bytes()).then(|| std::str::from_utf8(text).ok())?
    }

    /// The text of a label.
    pub fn get(self, name: &str) -> Option<&'a str> {
        self.iter().find(|(label, _)| *label == name).map(|(_, text)| text)
    }

    /// The labels with their names, ascending; without the event's and the condition.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.pairs().filter(|(name, _)| ReservedLabel::check(name).is_ok())
    }

    fn pairs(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let mut rest = self.0;
        std::iter::from_fn(move || Some((read(&mut rest)?, read(&mut rest)?)))
    }
}

impl From<LabelsView<'_>> for Labels {
    fn from(view: LabelsView<'_>) -> Self {
        Self(view.pairs().map(|(name, text)| (name.to_owned(), text.to_owned())).collect())
    }
}

/// Takes the next text off `rest`.
fn read<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    std::str::from_utf8(take(rest)?).ok()
}

/// Takes its bytes off, whatever they are.
#[inline]
fn take<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, after) = rest.split_first_chunk::<LENGTH_BYTES>()?;
    let (text, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *rest = after;
    Some(text)
}

/// Whether these bytes are UTF-8. Most labels are short and ASCII, which is seen without a call.
fn is_text(bytes: &[u8]) -> bool {
    bytes.is_ascii() || std::str::from_utf8(bytes).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(labels: &Labels) -> BytesMut {
        let mut bytes = BytesMut::new();
        labels.encode(&mut bytes);
        assert_eq!(bytes.len(), labels.encoded_bytes());
        bytes
    }

    #[test]
    fn they_are_read_as_they_were_set() {
        let mut labels = Labels::default();
        assert!(labels.is_empty() && encoded(&labels).is_empty());
        labels.set("traceparent", "00-1-2-01").unwrap();
        labels.set("currency", "EUR").unwrap();
        labels.set_event("deposited");
        labels.set("currency", "CHF").unwrap();
        let bytes = encoded(&labels);
        let view = LabelsView::parse(&bytes).unwrap();
        assert_eq!(view.event(), Some("deposited"));
        let all: Vec<_> = view.iter().collect();
        assert_eq!(all, [("currency", "CHF"), ("traceparent", "00-1-2-01")]);
        assert_eq!((view.get("currency"), view.get("other")), (Some("CHF"), None));
        assert_eq!(Labels::from(view), labels);

        labels.set_event("");
        let bytes = encoded(&labels);
        let view = LabelsView::parse(&bytes).unwrap();
        assert_eq!((view.event(), view.iter().count()), (None, 2));
    }

    #[test]
    fn unsound_bytes_are_none() {
        let mut labels = Labels::default();
        labels.set("a", "é").unwrap();
        labels.set("b", "").unwrap();
        let sound = encoded(&labels);
        assert!(LabelsView::parse(&sound).is_some());
        for length in 0..sound.len() {
            assert_eq!(LabelsView::parse(&sound[..length]), None, "cut at {length}");
        }
        let swapped = {
            let mut bytes = sound.clone();
            bytes[8] = b'c';
            bytes
        };
        assert_eq!(LabelsView::parse(&swapped), None, "names ascend");
        let mut no_text = sound.clone();
        no_text[13] = 0xff;
        assert_eq!(LabelsView::parse(&no_text), None, "texts are UTF-8");
    }
}
