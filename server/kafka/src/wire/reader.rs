//! Decodes Kafka's primitive types from untrusted bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::ByTopic;
use crate::error::{MAX_ITEMS, Malformed};

pub(super) type Decoded<T> = Result<T, Malformed>;

const ENDS_EARLY: Malformed = Malformed::Invalid("it ends in the middle of a field");
const NULL: Malformed = Malformed::Invalid("a required field is null");

pub(super) struct Reader<'a> {
    rest: &'a [u8],
    items_left: usize,
    pub(super) version: i16,
    pub(super) is_flexible: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(rest: &'a [u8]) -> Self {
        Self { rest, items_left: MAX_ITEMS, version: 0, is_flexible: false }
    }

    pub(super) fn take(&mut self, bytes: usize) -> Decoded<&'a [u8]> {
        self.rest.split_off(..bytes).ok_or(ENDS_EARLY)
    }

    fn fixed<const N: usize>(&mut self) -> Decoded<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| ENDS_EARLY)
    }

    pub(super) fn i8(&mut self) -> Decoded<i8> {
        self.fixed().map(i8::from_be_bytes)
    }

    pub(super) fn i16(&mut self) -> Decoded<i16> {
        self.fixed().map(i16::from_be_bytes)
    }

    pub(super) fn i32(&mut self) -> Decoded<i32> {
        self.fixed().map(i32::from_be_bytes)
    }

    pub(super) fn i64(&mut self) -> Decoded<i64> {
        self.fixed().map(i64::from_be_bytes)
    }

    /// Reads a limit in bytes. A negative limit counts as zero.
    pub(super) fn size(&mut self) -> Decoded<usize> {
        Ok(self.i32()?.max(0) as usize)
    }

    pub(super) fn millis(&mut self) -> Decoded<Duration> {
        Ok(Duration::from_millis(self.size()? as u64))
    }

    fn varint(&mut self) -> Decoded<usize> {
        let mut value = 0;
        for shift in (0..35).step_by(7) {
            let [byte] = self.fixed()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Malformed::Invalid("a varint is too long"))
    }

    /// Reads a field that exists from this version on.
    pub(super) fn since<T>(
        &mut self,
        version: i16,
        field: impl FnOnce(&mut Self) -> Decoded<T>,
    ) -> Decoded<Option<T>> {
        (self.version >= version).then(|| field(self)).transpose()
    }

    fn length<T: TryInto<usize>>(
        &mut self,
        classic: fn(&mut Self) -> Decoded<T>,
    ) -> Decoded<Option<usize>> {
        Ok(if self.is_flexible {
            self.varint()?.checked_sub(1)
        } else {
            classic(self)?.try_into().ok()
        })
    }

    pub(super) fn nullable_string(&mut self) -> Decoded<Option<String>> {
        let Some(length) = self.length(Self::i16)? else { return Ok(None) };
        match str::from_utf8(self.take(length)?) {
            Ok(text) => Ok(Some(text.to_owned())),
            Err(_) => Err(Malformed::Invalid("a string is not UTF-8")),
        }
    }

    pub(super) fn string(&mut self) -> Decoded<String> {
        self.nullable_string()?.ok_or(NULL)
    }

    /// Reads bytes. Null counts as empty.
    pub(super) fn slice(&mut self) -> Decoded<&'a [u8]> {
        let length = self.length(Self::i32)?;
        self.take(length.unwrap_or(0))
    }

    pub(super) fn bytes(&mut self) -> Decoded<Bytes> {
        self.slice().map(Bytes::copy_from_slice)
    }

    pub(super) fn nullable_array<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Decoded<T>,
    ) -> Decoded<Option<Vec<T>>> {
        let Some(count) = self.length(Self::i32)? else { return Ok(None) };
        self.items_left = self.items_left.checked_sub(count).ok_or(Malformed::TooManyItems)?;
        let mut items = Vec::new();
        for _ in 0..count {
            items.push(item(self)?);
        }
        Ok(Some(items))
    }

    /// Reads an array. Null counts as empty.
    pub(super) fn array<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Decoded<T>,
    ) -> Decoded<Vec<T>> {
        Ok(self.nullable_array(item)?.unwrap_or_default())
    }

    /// Reads topics with their partitions. A repeated topic is merged and a repeated partition is dropped, so that
    /// neither can multiply the work. A negative partition becomes a number that no topic has.
    pub(super) fn nullable_by_topic<T>(
        &mut self,
        mut value: impl FnMut(&mut Self) -> Decoded<T>,
    ) -> Decoded<Option<ByTopic<T>>> {
        let mut topics = ByTopic::new();
        let mut seen = BTreeMap::<String, (usize, BTreeSet<u32>)>::new();
        let listed = self.nullable_array(|r| {
            let (index, numbers) = seen.entry(r.string()?).or_insert_with_key(|topic| {
                topics.push((topic.clone(), Vec::new()));
                (topics.len() - 1, BTreeSet::new())
            });
            let partitions = r.array(|r| Ok((r.i32()? as u32, value(r)?)))?;
            let new = partitions.into_iter().filter(|(number, _)| numbers.insert(*number));
            topics[*index].1.extend(new);
            Ok(())
        })?;
        Ok(listed.map(|_| topics))
    }

    pub(super) fn by_topic<T>(
        &mut self,
        value: impl FnMut(&mut Self) -> Decoded<T>,
    ) -> Decoded<ByTopic<T>> {
        Ok(self.nullable_by_topic(value)?.unwrap_or_default())
    }

    /// Skips the tagged fields at the end of a structure.
    pub(super) fn tags(&mut self) -> Decoded<()> {
        for _ in 0..if self.is_flexible { self.varint()? } else { 0 } {
            let _tag = self.varint()?;
            let length = self.varint()?;
            self.take(length)?;
        }
        Ok(())
    }
}
