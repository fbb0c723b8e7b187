//! The stored names of a Rust entity's changes, by which workers subscribe to them.

use serde::de::value::Error;
use serde::de::{Error as _, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};

use super::entity::Entity;
use super::outline::Outline;

/// The names of all changes. There are none unless the changes are an enum that serde stores as `{"Name":…}`.
pub(crate) fn change_names<E: Entity>() -> &'static [&'static str] {
    let mut names: &[&str] = &[];
    // It always fails, once it has seen the names.
    let _ = E::Change::deserialize(Variants(&mut names));
    names
}

/// Which of those names a change has.
pub(crate) fn change_name<E: Entity>(change: &E::Change) -> String {
    Outline::of(change).map(Outline::into_variant).unwrap_or_default()
}

/// Notes the variants that a type asks for.
struct Variants<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for Variants<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("there is no value"))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.0 = variants;
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
