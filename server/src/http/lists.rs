//! Lists for JSON bodies whose memory is bounded while they are parsed.
//!
//! A `Vec<String>` or a JSON tree takes 10 to 70 times the bytes that describe it, and can only be counted once it
//! is built. [`List`] stops at a number of items. [`Texts`] and [`TextMap`] take about as much as their JSON.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserialize, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::refusal::shortened;

/// A list of at most `MOST` items.
#[derive(Debug, Clone)]
pub(super) struct List<T, const MOST: usize>(pub(super) Vec<T>);

impl<T, const MOST: usize> Default for List<T, MOST> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const MOST: usize> Deserialize<'de> for List<T, MOST> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut items = Vec::new();
        for_each_item(deserializer, MOST, |item| {
            items.push(item);
            Ok(())
        })?;
        Ok(Self(items))
    }
}

/// Parses a list of at most `most` items, and passes each to `take` before the next one is parsed.
///
/// # Errors
/// When the list is longer, an item is malformed, or `take` refuses one.
pub(super) fn for_each_item<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
    most: usize,
    take: impl FnMut(T) -> Result<(), String>,
) -> Result<(), D::Error> {
    deserializer.deserialize_seq(Items { most, take, item: PhantomData })
}

struct Items<T, F> {
    most: usize,
    take: F,
    item: PhantomData<T>,
}

impl<'de, T: Deserialize<'de>, F: FnMut(T) -> Result<(), String>> Visitor<'de> for Items<T, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        for index in 0..self.most {
            let located = |error: &dyn fmt::Display| {
                A::Error::custom(shortened(format_args!("item {index}: {error}")))
            };
            match items.next_element().map_err(|error| located(&error))? {
                Some(item) => (self.take)(item).map_err(|error| located(&error))?,
                None => return Ok(()),
            }
        }
        match items.next_element::<IgnoredAny>()? {
            Some(_) => {
                Err(Error::custom(format_args!("this list takes up to {} items", self.most)))
            }
            None => Ok(()),
        }
    }
}

/// A list of strings in one buffer.
#[derive(Debug, Clone, Default)]
pub(super) struct Texts {
    joined: String,
    /// Where each string ends in `joined`. A request is far shorter than 4 GiB.
    ends: Vec<u32>,
}

impl Texts {
    pub(super) fn push(&mut self, text: &str) {
        self.joined.push_str(text);
        self.ends.push(self.joined.len() as u32);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        let starts = [0].into_iter().chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| &self.joined[start as usize..*end as usize])
    }
}

impl<T: AsRef<str>> FromIterator<T> for Texts {
    fn from_iter<All: IntoIterator<Item = T>>(all: All) -> Self {
        let mut texts = Self::default();
        all.into_iter().for_each(|text| texts.push(text.as_ref()));
        texts
    }
}

impl<'de> Deserialize<'de> for Texts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut texts = Self::default();
        for_each_item(deserializer, usize::MAX, |text: String| {
            texts.push(&text);
            Ok(())
        })?;
        Ok(texts)
    }
}

/// The members of a JSON object of strings, in the order in which they were written.
#[derive(Debug, Clone, Default)]
pub(super) struct TextMap {
    names: Texts,
    values: Texts,
}

impl TextMap {
    pub(super) fn push(&mut self, name: &str, value: &str) {
        self.names.push(name);
        self.values.push(value);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.names.iter().zip(self.values.iter())
    }
}

impl<'de> Deserialize<'de> for TextMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members)
    }
}

struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = TextMap;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of strings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<TextMap, A::Error> {
        let mut map = TextMap::default();
        while let Some((name, value)) = members.next_entry::<String, String>()? {
            map.push(&name, &value);
        }
        Ok(map)
    }
}
