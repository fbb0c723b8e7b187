//! `Evolution`, which declares how the changes of earlier releases are read.

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::decoding::{self, Reading};
use crate::entities::error::ChangeError;

type Upcast<T> = Box<dyn Fn(&[u8], Reading<'_>) -> Result<T, ChangeError>>;

/// The upcasts and retired fields of an entity's changes. See [`Entity::evolution`](crate::Entity::evolution).
///
/// A version is part of a change's stored name, so that an older release fails on it instead of misreading it.
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use waltz_client::Evolution;
///
/// #[derive(Serialize, Deserialize)]
/// enum Change {
///     #[serde(rename = "Placed.v2")]
///     Placed { cents: u64 },
///     Shipped {},
/// }
///
/// #[derive(Serialize, Deserialize)]
/// struct PlacedV1 {
///     euros: u64,
/// }
///
/// let evolution = Evolution::new()
///     .upcast("Placed", |old: PlacedV1| Change::Placed { cents: old.euros * 100 })
///     .retired("Shipped.carrier");
/// ```
#[must_use]
pub struct Evolution<C> {
    upcasts: Vec<(&'static str, Upcast<C>)>,
    untyped: Option<Upcast<Option<C>>>,
    retired: Vec<&'static str>,
}

impl<C: Serialize + DeserializeOwned> Evolution<C> {
    /// Declares nothing.
    pub fn new() -> Self {
        Self { upcasts: Vec::new(), untyped: None, retired: Vec::new() }
    }

    /// Reads each stored `{"name":X}` by decoding `X` as `Old`, which has to understand all of it, and converting that.
    /// A current change must not have the same name. Like `apply`, the function must be deterministic.
    pub fn upcast<Old: Serialize + DeserializeOwned>(
        mut self,
        name: &'static str,
        convert: impl Fn(Old) -> C + 'static,
    ) -> Self {
        let upcast = move |json: &[u8], reading: Reading<'_>| {
            let mut named = reading.decode_with(json, decoding::parse_named::<Old>)?;
            Ok(convert(named.remove(name).expect("an upcast gets only changes with its name")))
        };
        self.upcasts.push((name, Box::new(upcast)));
        self
    }

    /// Reads the JSON that is neither a current change nor has the name of an upcast, by decoding all of it as `Old`.
    /// The function must return `None` for anything that it does not know, because a newer release may have written it.
    pub fn upcast_untyped<Old: Serialize + DeserializeOwned>(
        self,
        convert: impl Fn(Old) -> Option<C> + 'static,
    ) -> Self {
        let upcast = move |json: &[u8], reading: Reading<'_>| reading.decode(json).map(&convert);
        Self { untyped: Some(Box::new(upcast)), ..self }
    }

    /// Lets stored changes have a field that the type no longer has. The path begins with the change's stored name, as
    /// in `Placed.v2.items.color`. Lists add nothing to it, and `*` stands for any key of a map.
    pub fn retired(mut self, path: &'static str) -> Self {
        self.retired.push(path);
        self
    }

    pub(super) fn decode(&self, json: &[u8], is_strict: bool) -> Result<C, ChangeError> {
        let reading = Reading { is_strict, retired: &self.retired };
        let mut upcasts = self.upcasts.iter();
        if let Some((_, upcast)) = upcasts.find(|(name, _)| decoding::has_name(json, name)) {
            return upcast(json, reading);
        }
        match (reading.decode(json), &self.untyped) {
            (Err(error), Some(untyped)) if !error.is_partial() => match untyped(json, reading) {
                Ok(Some(change)) => Ok(change),
                Err(partial) if partial.is_partial() => Err(partial),
                Ok(None) | Err(_) => Err(error),
            },
            (decoded, _) => decoded,
        }
    }
}

impl<C: Serialize + DeserializeOwned> Default for Evolution<C> {
    fn default() -> Self {
        Self::new()
    }
}

impl<C> fmt::Debug for Evolution<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Evolution")
            .field("upcasts", &Vec::from_iter(self.upcasts.iter().map(|(name, _)| name)))
            .field("retired", &self.retired)
            .finish_non_exhaustive()
    }
}
