//! Shows the inside of a Rust state or change through its `Serialize` implementation, which is all the reflection that Rust has.
//!
//! JSON would hide exactly the differences that matter, such as `Some(None)` against `None`, or the type of a number.
//! An outline keeps them. Fields that serde skips are invisible here too.

use std::any::type_name;
use std::borrow::Cow;

use serde::ser::{self, Serialize};
use serde_json::{Error, Result};

use crate::entities::model::Difference;

const STRUCT: &str = "a struct";
const SEQUENCE: &str = "a sequence";
const ENTRY: &str = "an entry";
const NEWTYPE: &str = "a newtype";
/// How the kind of each scalar begins.
const SCALAR: &str = "a value of type ";

/// A value and everything in it. Sets and maps are sorted, so equal values have equal outlines.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Outline {
    /// The field of the enclosing struct that holds this value, if any.
    field: &'static str,
    /// The type in serde's data model, in words.
    kind: &'static str,
    /// The value of a string, or the name of a variant.
    text: Cow<'static, str>,
    /// The bits of any other scalar.
    bits: u128,
    parts: Vec<Outline>,
}

impl Outline {
    pub(super) fn of<T: Serialize + ?Sized>(value: &T) -> Result<Self> {
        value.serialize(Outliner { type_name: type_name::<T>() })
    }

    fn new(kind: &'static str, text: impl Into<Cow<'static, str>>) -> Self {
        Self { kind, text: text.into(), ..Self::default() }
    }

    fn around<T: Serialize + ?Sized>(mut self, value: &T) -> Result<Self> {
        self.parts.push(Self::of(value)?);
        Ok(self)
    }

    /// Sorts all sequences, so that a comparison ignores their order.
    pub(super) fn sorted(mut self) -> Self {
        self.parts = self.parts.into_iter().map(Self::sorted).collect();
        if self.kind == SEQUENCE {
            self.parts.sort_unstable();
        }
        self
    }

    /// Whether the value is the variant of an enum with this name.
    pub(super) fn is_variant(&self, name: &str) -> bool {
        !self.kind.starts_with(SCALAR) && self.text == name
    }

    /// The name of the variant, if the value is an enum.
    #[cfg(feature = "workers")]
    pub(super) fn into_variant(self) -> String {
        self.text.into_owned()
    }

    /// Finds a map whose keys are neither scalars nor names, and returns its path.
    pub(super) fn compound_key(&self) -> Option<String> {
        let key = self.parts.first().filter(|_| self.kind == ENTRY);
        if key.is_some_and(|key| key.kind != NEWTYPE && !key.parts.is_empty()) {
            return Some(String::new());
        }
        self.parts.iter().find_map(|part| Some(part.path_to(&part.compound_key()?)))
    }

    /// Puts this value's field before a path inside it.
    fn path_to(&self, inner: &str) -> String {
        let separator = if self.field.is_empty() || inner.is_empty() { "" } else { "." };
        [self.field, separator, inner].concat()
    }

    /// See [`Model::fields`](super::model::Model::fields).
    pub(super) fn fields(&self) -> Vec<String> {
        let mut lists = std::collections::BTreeSet::new();
        let mut pending = vec![self];
        while let Some(outline) = pending.pop() {
            if outline.kind == STRUCT {
                lists.insert(outline.parts.iter().map(|part| part.field).collect::<Vec<_>>());
            }
            pending.extend(&outline.parts);
        }
        lists.iter().map(|names| names.join(",")).collect()
    }

    /// See [`Model::contents`](super::model::Model::contents).
    pub(super) fn contents(&self) -> Vec<(String, String)> {
        let parts = if self.kind == STRUCT { &self.parts[..] } else { std::slice::from_ref(self) };
        parts.iter().map(|part| (part.field.to_owned(), format!("{part:?}"))).collect()
    }

    /// Finds the first difference. It names fields and types but no values, which may be personal data.
    pub(super) fn difference(&self, other: &Self) -> Option<Difference> {
        let detail = if self.kind != other.kind {
            format!("is {} instead of {}", other.kind, self.kind)
        } else if self.text != other.text || self.bits != other.bits {
            "has another value".to_owned()
        } else if self.parts.len() != other.parts.len() {
            format!("has {} items instead of {}", other.parts.len(), self.parts.len())
        } else {
            let (part, inner) = std::iter::zip(&self.parts, &other.parts)
                .find_map(|(own, its)| Some((own, own.difference(its)?)))?;
            return Some(Difference { path: part.path_to(&inner.path), ..inner });
        };
        Some(Difference { path: String::new(), detail, is_certain: true })
    }
}

/// Serde writes a set like a list, so only the name of its type shows that the order means nothing.
fn is_unordered(type_name: &str) -> bool {
    let outermost = type_name.split('<').next().unwrap_or_default();
    outermost.ends_with("Set") || outermost.ends_with("Heap")
}

struct Outliner {
    type_name: &'static str,
}

/// The outline of a compound value that is still getting its parts.
struct Compound {
    outline: Outline,
    is_unordered: bool,
}

impl Compound {
    fn ordered(kind: &'static str, variant: &'static str) -> Result<Self> {
        Ok(Self { outline: Outline::new(kind, variant), is_unordered: false })
    }

    fn push<T: Serialize + ?Sized>(&mut self, field: &'static str, value: &T) -> Result<()> {
        self.outline.parts.push(Outline { field, ..Outline::of(value)? });
        Ok(())
    }

    fn finish(mut self) -> Result<Outline> {
        if self.is_unordered {
            self.outline.parts.sort_unstable();
        }
        Ok(self.outline)
    }
}

macro_rules! scalars {
    ($($method:ident: $type:ty $(=> $convert:ident)?,)*) => {$(
        fn $method(self, value: $type) -> Result<Outline> {
            let bits = value $(.$convert())? as u128;
            Ok(Outline { bits, ..Outline::new(concat!("a value of type ", stringify!($type)), "") })
        }
    )*};
}

impl ser::Serializer for Outliner {
    type Ok = Outline;
    type Error = Error;
    type SerializeSeq = Compound;
    type SerializeTuple = Compound;
    type SerializeTupleStruct = Compound;
    type SerializeTupleVariant = Compound;
    type SerializeMap = Compound;
    type SerializeStruct = Compound;
    type SerializeStructVariant = Compound;

    scalars! {
        serialize_bool: bool, serialize_char: char,
        serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128,
        serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_u128: u128,
        serialize_f32: f32 => to_bits, serialize_f64: f64 => to_bits,
    }

    fn serialize_str(self, value: &str) -> Result<Outline> {
        Ok(Outline::new("a value of type &str", value.to_owned()))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<Outline> {
        Ok(Outline::new("a value of type &[u8]", hex::encode(value)))
    }

    fn serialize_none(self) -> Result<Outline> {
        Ok(Outline::new("`None`", ""))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Outline> {
        Outline::new("`Some`", "").around(value)
    }

    fn serialize_unit(self) -> Result<Outline> {
        Ok(Outline::new("a unit", ""))
    }

    fn serialize_unit_struct(self, name: &'static str) -> Result<Outline> {
        Ok(Outline::new("a unit", name))
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &'static str) -> Result<Outline> {
        Ok(Outline::new("a unit", variant))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<Outline> {
        Outline::new(NEWTYPE, name).around(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<Outline> {
        Outline::new(NEWTYPE, variant).around(value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Compound> {
        Ok(Compound {
            outline: Outline::new(SEQUENCE, ""),
            is_unordered: is_unordered(self.type_name),
        })
    }

    /// The sets of the standard library pass themselves here, which reveals them also inside a `Box` or an `Arc`.
    fn collect_seq<I: IntoIterator>(self, items: I) -> Result<Outline>
    where
        I::Item: Serialize,
    {
        let mut sequence = self.serialize_seq(None)?;
        sequence.is_unordered |= is_unordered(type_name::<I>());
        items.into_iter().try_for_each(|item| sequence.push("", &item))?;
        sequence.finish()
    }

    fn serialize_tuple(self, _: usize) -> Result<Compound> {
        Compound::ordered("a tuple", "")
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Compound> {
        Compound::ordered(STRUCT, name)
    }

    fn serialize_tuple_variant(
        self,
        _: &str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Compound> {
        Compound::ordered(STRUCT, variant)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Compound> {
        Ok(Compound { outline: Outline::new("a map", ""), is_unordered: true })
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Compound> {
        Compound::ordered(STRUCT, name)
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Compound> {
        Compound::ordered(STRUCT, variant)
    }
}

macro_rules! unnamed_parts {
    ($($compound:ident: $method:ident,)*) => {$(
        impl ser::$compound for Compound {
            type Ok = Outline;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.push("", value)
            }

            fn end(self) -> Result<Outline> {
                self.finish()
            }
        }
    )*};
}

unnamed_parts! {
    SerializeSeq: serialize_element,
    SerializeTuple: serialize_element,
    SerializeTupleStruct: serialize_field,
    SerializeTupleVariant: serialize_field,
}

macro_rules! named_parts {
    ($($compound:ident),*) => {$(
        impl ser::$compound for Compound {
            type Ok = Outline;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, field: &'static str, value: &T) -> Result<()> {
                self.push(field, value)
            }

            fn skip_field(&mut self, field: &'static str) -> Result<()> {
                self.outline.parts.push(Outline { field, ..Outline::new("a skipped value", "") });
                Ok(())
            }

            fn end(self) -> Result<Outline> {
                self.finish()
            }
        }
    )*};
}

named_parts!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Compound {
    type Ok = Outline;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.outline.parts.push(Outline::new(ENTRY, "").around(key)?);
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let entry = self.outline.parts.last_mut();
        let entry = entry
            .ok_or_else(|| <Error as ser::Error>::custom("a map has a value without a key"))?;
        entry.parts.push(Outline::of(value)?);
        Ok(())
    }

    fn end(self) -> Result<Outline> {
        self.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use super::*;

    #[derive(Default, serde::Serialize)]
    struct Show {
        free: Box<Seats>,
        queue: Vec<u32>,
        tickets: HashMap<u32, Ticket>,
    }

    type Seats = HashSet<u32>;

    #[derive(Default, serde::Serialize)]
    struct Ticket {
        discount: Option<Option<u32>>,
        #[serde(skip_serializing_if = "String::is_empty")]
        note: String,
    }

    fn show(discount: Option<Option<u32>>, queue: [u32; 2]) -> Outline {
        let tickets = (0..50).map(|order| (order, Ticket { discount, ..Ticket::default() }));
        let free = Box::new((0..50).collect());
        Outline::of(&Show { free, queue: queue.into(), tickets: tickets.collect() }).unwrap()
    }

    #[test]
    fn the_order_of_lists_counts_and_that_of_sets_and_maps_does_not() {
        assert_eq!(show(None, [1, 2]).difference(&show(None, [1, 2])), None);
        let difference = show(None, [1, 2]).difference(&show(None, [2, 1])).unwrap();
        assert_eq!(difference.to_string(), "the field `queue` has another value");
    }

    #[test]
    fn values_with_the_same_json_differ() {
        let difference = show(Some(None), [1, 2]).difference(&show(None, [1, 2])).unwrap();
        assert_eq!(
            difference.to_string(),
            "the field `tickets.discount` is `None` instead of `Some`"
        );
    }

    #[test]
    fn the_fields_include_nested_and_omitted_ones() {
        assert_eq!(show(None, [1, 2]).fields(), ["discount,note", "free,queue,tickets"]);
    }
}
