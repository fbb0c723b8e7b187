//! Labels: key-value strings attached to a record. They are sent with the record's header, so a reader can filter
//! records without loading their data.
//!
//! ```text
//! length u32 of all that follows; then for each label, ascending by name:
//!   length u32, name; length u32, text      in UTF-8, little-endian
//! ```
//!
//! Some labels are fields of the log's own. Applications don't see them among their labels, and
//! [cannot set](ReservedLabel) a label with such a name.
//!
//! | name | text |
//! |---|---|
//! | empty | the name of the record's event |
//! | `\0group` | the record's position in an atomic group, as `INDEX/LENGTH` |
//! | `\0k` | a digest of 24 bytes for each lock, in the record's order; zeros for a lock that has none, and ones for an alias |
//! | `\0tags` | for each [tag](crate::locks::Tag), its length in decimal, `:` and its text |
//! | `\0unless` | the record's [condition](crate::query::Condition) |

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{Draft, GroupPosition};
use crate::locks::{LockDigest, LockId, LockKind, PartitionLocalLock, Tag};
use crate::query::{Condition, Query};

/// How many bytes say how long something is.
pub(crate) const LENGTH_BYTES: usize = 4;
/// The name of the label that is the event's name.
const EVENT: &str = "";
/// The name of the label that is the condition.
const CONDITION: &str = "\0unless";
const GROUP: &str = "\0group";
/// Most records with locks have this label, so its name is short.
const DIGESTS: &str = "\0k";
const TAGS: &str = "\0tags";
/// The reserved names, and the fields that they hold.
const RESERVED: [(&str, &str); 5] = [
    (EVENT, "event"),
    (GROUP, "group"),
    (DIGESTS, "lock digests"),
    (TAGS, "tags"),
    (CONDITION, "condition"),
];

/// A label has a name under which the log stores a field of its own, such as the empty name for the event. The label
/// would replace that field, so the transaction is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the label name {:?} is reserved for the transaction's {}; choose another name", .field.0, .field.1)]
pub struct ReservedLabel {
    field: &'static (&'static str, &'static str),
}

impl ReservedLabel {
    /// Checks that an application may give a label this name.
    ///
    /// # Errors
    /// When the name is reserved.
    #[inline]
    pub fn check(name: &str) -> Result<(), Self> {
        RESERVED
            .iter()
            .find(|(reserved, _)| *reserved == name)
            .map_or(Ok(()), |field| Err(Self { field }))
    }
}

/// The labels of a record that is being built.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Labels {
    texts: BTreeMap<String, String>,
    /// The digests and aliases of the record's first locks, in the order in which the locks were added.
    #[serde(skip)]
    digests: Vec<(LockDigest, Option<LockId>)>,
    /// The earlier members of the group that the record ends. They are kept here because applications build and match
    /// [`Draft`] by its four public fields.
    #[serde(skip)]
    pub preceding: Vec<Draft>,
}

/// Ignores digests and aliases, as a comparison of locks does.
impl PartialEq for Labels {
    fn eq(&self, other: &Self) -> bool {
        self.texts == other.texts && self.preceding == other.preceding
    }
}

impl Eq for Labels {}

impl Hash for Labels {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.texts.hash(state);
    }
}

impl Labels {
    /// A record without labels has these.
    pub const NONE: &'static Self =
        &Self { texts: BTreeMap::new(), digests: Vec::new(), preceding: Vec::new() };

    /// Names the event; an empty name is none.
    pub fn set_event(&mut self, name: impl Into<String>) {
        self.texts.insert(EVENT.to_owned(), name.into());
        self.texts.retain(|label, text| label != EVENT || !text.is_empty());
    }

    /// Has the record refused if something that matches a query was committed since it was computed. Each of
    /// several queries counts.
    pub fn add_condition(&mut self, query: &Query) {
        let text = self.texts.entry(CONDITION.to_owned()).or_default();
        text.push_str(&Condition::from(query).to_string());
    }

    /// Removes the condition.
    #[must_use]
    pub fn without_condition(mut self) -> Self {
        self.texts.remove(CONDITION);
        self
    }

    /// Whether there is a condition.
    #[inline]
    pub fn has_condition(&self) -> bool {
        self.texts.contains_key(CONDITION)
    }

    /// Returns the event name.
    #[inline]
    pub fn event(&self) -> Option<&str> {
        self.get(EVENT)
    }

    /// Returns the text of a label.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(String::as_str)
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
        self.texts.insert(name, text.into());
        Ok(())
    }

    /// Stores the digest and the alias of the newest lock, which has this index.
    pub(crate) fn add_digest(&mut self, index: usize, lock: PartitionLocalLock) {
        if lock.digest != LockDigest::UNKNOWN {
            self.digests.resize(index, (LockDigest::UNKNOWN, None));
            self.digests.push((lock.digest, lock.alias));
        }
    }

    pub(crate) fn digest(&self, index: usize) -> LockDigest {
        self.digests.get(index).map_or(LockDigest::UNKNOWN, |(digest, _)| *digest)
    }

    /// The aliases of the record's `locks`, each with the kind of its lock.
    #[inline]
    pub(crate) fn aliases(
        &self,
        locks: &[(LockKind, LockId)],
    ) -> impl Iterator<Item = (LockKind, LockId)> {
        locks
            .iter()
            .zip(&self.digests)
            .filter_map(|((kind, _), (_, alias))| Some((*kind, (*alias)?)))
    }

    /// How many locks are stored for the record's `locks`, with their aliases.
    #[inline]
    pub(crate) fn stored_locks(&self, locks: &[(LockKind, LockId)]) -> usize {
        locks.len() + self.aliases(locks).count()
    }

    /// Has the record stored without the aliases of its locks.
    #[doc(hidden)]
    pub fn drop_aliases(&mut self) {
        self.digests.iter_mut().for_each(|(_, alias)| *alias = None);
    }

    pub(crate) fn add_tag(&mut self, tag: &Tag) {
        self.texts
            .entry(TAGS.to_owned())
            .or_default()
            .push_str(&format!("{}:{tag}", tag.as_str().len()));
    }

    pub fn in_group(&self, position: GroupPosition) -> Self {
        let mut labels = Self {
            digests: self.digests.clone(),
            texts: self.texts.clone(),
            preceding: Vec::new(),
        };
        labels.texts.insert(GROUP.to_owned(), position.to_string());
        labels
    }

    /// Whether there are none. Lock digests don't count.
    pub fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    /// Their encoded length in bytes, without lock digests.
    #[inline]
    pub(crate) fn text_bytes(&self) -> usize {
        let one = |(name, text): (&String, &String)| 2 * LENGTH_BYTES + name.len() + text.len();
        if self.is_empty() { 0 } else { LENGTH_BYTES + self.texts.iter().map(one).sum::<usize>() }
    }

    /// Their encoded length in bytes, in a record with so many locks.
    #[inline]
    pub(crate) fn encoded_bytes(&self, locks: usize) -> usize {
        match self.has_digests(locks) {
            true => self.text_bytes().max(LENGTH_BYTES) + digest_label_bytes(locks),
            false => self.text_bytes(),
        }
    }

    fn has_digests(&self, locks: usize) -> bool {
        locks > 0 && !self.digests.is_empty()
    }

    /// Appends them to `out`. The limit on records keeps all lengths within a `u32`.
    pub(crate) fn encode(&self, locks: &[(LockKind, LockId)], out: &mut BytesMut) {
        let stored = self.stored_locks(locks);
        let Some(length) = self.encoded_bytes(stored).checked_sub(LENGTH_BYTES) else {
            return;
        };
        out.put_u32_le(length as u32);
        let mut texts = self.texts.iter().peekable();
        while let Some((name, text)) = texts.next_if(|(name, _)| name.as_str() < DIGESTS) {
            put(name, out);
            put(text, out);
        }
        if self.has_digests(stored) {
            put(DIGESTS, out);
            out.put_u32_le((stored * LockDigest::BYTES) as u32);
            for kind in LockKind::ALL {
                for index in (0..locks.len()).filter(|index| locks[*index].0 == kind) {
                    out.put_slice(&self.digest(index).0);
                }
                for _ in self.aliases(locks).filter(|(its, _)| *its == kind) {
                    out.put_slice(&LockDigest::ALIAS.0);
                }
            }
        }
        texts.flat_map(|(name, text)| [name, text]).for_each(|text| put(text, out));
    }
}

fn digest_label_bytes(locks: usize) -> usize {
    2 * LENGTH_BYTES + DIGESTS.len() + locks * LockDigest::BYTES
}

fn put(text: &str, out: &mut BytesMut) {
    out.put_u32_le(text.len() as u32);
    out.put_slice(text.as_bytes());
}

/// The labels of a verified record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct LabelsView<'a>(&'a [u8]);

impl<'a> LabelsView<'a> {
    /// The labels at the start of these bytes, if they are valid.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
        let labels = Self(rest.get(..u32::from_le_bytes(*length) as usize)?);
        let mut rest = labels.0;
        let mut last = None;
        while !rest.is_empty() {
            let name = take(&mut rest)?;
            let text = take(&mut rest)?;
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
    #[inline]
    pub fn event_id(self) -> Option<LockId> {
        self.event_bytes().map(LockId::of_event_bytes)
    }

    /// The event's name, where only its bytes matter.
    #[inline]
    pub(crate) fn event_bytes(self) -> Option<&'a [u8]> {
        let mut rest = self.0;
        take(&mut rest).filter(|name| *name == EVENT.as_bytes()).and_then(|_| take(&mut rest))
    }

    /// The text of the condition, which [`Condition::parse`] reads.
    #[inline]
    pub fn condition(self) -> Option<&'a str> {
        self.text(CONDITION)
    }

    /// The texts of the tags, in the order in which they were added.
    pub fn tags(self) -> impl Iterator<Item = &'a str> {
        let mut rest = self.text(TAGS).unwrap_or_default();
        std::iter::from_fn(move || {
            let (length, after) = rest.split_once(':')?;
            let (tag, after) = after.split_at_checked(length.parse().ok()?)?;
            rest = after;
            Some(tag)
        })
    }

    #[inline]
    pub(super) fn position(self) -> GroupPosition {
        self.text(GROUP).and_then(GroupPosition::parse).unwrap_or(GroupPosition::ALONE)
    }

    pub(super) fn digests(self) -> &'a [[u8; LockDigest::BYTES]] {
        self.bytes(DIGESTS).unwrap_or_default().as_chunks().0
    }

    /// How many bytes the digests add to a record with so many locks.
    pub(super) fn digest_bytes(self, locks: usize) -> usize {
        let bytes = digest_label_bytes(locks);
        match self.digests().len() == locks && locks > 0 {
            true if bytes == self.0.len() => self.encoded_bytes(),
            true => bytes,
            false => 0,
        }
    }

    #[inline]
    fn text(self, name: &str) -> Option<&'a str> {
        std::str::from_utf8(self.bytes(name)?).ok()
    }

    /// Finds any label, reserved or not, without decoding the others.
    #[inline]
    fn bytes(self, wanted: &str) -> Option<&'a [u8]> {
        let mut rest = self.0;
        let mut pairs = std::iter::from_fn(|| Some((take(&mut rest)?, take(&mut rest)?)));
        let (name, text) = pairs.find(|(name, _)| name.iter().ge(wanted.as_bytes()))?;
        (name == wanted.as_bytes()).then_some(text)
    }

    /// The text of a label.
    pub fn get(self, name: &str) -> Option<&'a str> {
        self.text(name).filter(|_| ReservedLabel::check(name).is_ok())
    }

    /// The labels with their names, ascending; without the reserved ones.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.pairs().filter(|(name, _)| ReservedLabel::check(name).is_ok())
    }

    fn pairs(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let mut rest = self.0;
        std::iter::from_fn(move || Some((read(&mut rest)?, read(&mut rest)?)))
    }
}

/// Copies all labels but the position in a group, which only an append assigns.
impl From<LabelsView<'_>> for Labels {
    fn from(view: LabelsView<'_>) -> Self {
        let texts = view.pairs().filter(|(name, _)| ![GROUP, DIGESTS].contains(name));
        let texts = texts.map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
        Self {
            texts,
            digests: view.digests().iter().map(|digest| (LockDigest(*digest), None)).collect(),
            preceding: Vec::new(),
        }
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
        labels.encode(&[], &mut bytes);
        assert_eq!(bytes.len(), labels.encoded_bytes(0));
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
    fn invalid_bytes_are_rejected() {
        let mut labels = Labels::default();
        labels.set("a", "é").unwrap();
        labels.set("b", "").unwrap();
        let valid = encoded(&labels);
        assert!(LabelsView::parse(&valid).is_some());
        for length in 0..valid.len() {
            assert_eq!(LabelsView::parse(&valid[..length]), None, "cut at {length}");
        }
        let swapped = {
            let mut bytes = valid.clone();
            bytes[8] = b'c';
            bytes
        };
        assert_eq!(LabelsView::parse(&swapped), None, "names ascend");
        let mut no_text = valid.clone();
        no_text[13] = 0xff;
        assert_eq!(LabelsView::parse(&no_text), None, "texts are UTF-8");
    }
}
