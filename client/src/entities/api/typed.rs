//! Implements `Model` for Rust types, with `serde_json`.

use std::future::ready;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::changes::{catching, decode_change};
use super::entity::{Entity, declared_home};
use super::outline::Outline;
use crate::entities::error::EntityError;
use crate::entities::home::Home;
use crate::entities::model::{Called, Decision, Difference, Model, Rejected, State};

/// Holds the operations that need more bounds than [`Entity`] has. The methods with those bounds add them.
#[derive(Clone)]
pub(super) struct Typed<E> {
    snapshots: Option<Codec<E>>,
    outline: Option<fn(&E) -> serde_json::Result<Outline>>,
    equals: Option<fn(&E, &E) -> bool>,
}

#[derive(Clone)]
struct Codec<E> {
    encode: fn(&E) -> serde_json::Result<Vec<u8>>,
    decode: fn(&[u8]) -> serde_json::Result<E>,
}

impl<E> Typed<E> {
    pub(super) fn new() -> Self {
        Self { snapshots: None, outline: None, equals: None }
    }

    pub(super) fn add_snapshots(&mut self)
    where
        E: Serialize + DeserializeOwned,
    {
        self.snapshots =
            Some(Codec { encode: serde_json::to_vec, decode: |data| serde_json::from_slice(data) });
        self.add_outline();
    }

    pub(super) fn add_outline(&mut self)
    where
        E: Serialize,
    {
        self.outline = Some(Outline::of);
    }

    pub(super) fn add_equality(&mut self)
    where
        E: PartialEq,
    {
        self.equals = Some(E::eq);
    }

    fn outline_of(&self, state: &E) -> serde_json::Result<Outline> {
        self.outline.expect("snapshots and the check add the outline")(state)
    }

    fn codec(&self) -> &Codec<E> {
        self.snapshots.as_ref().expect("a snapshot version is set together with the codec")
    }
}

impl<E: Entity> Model for Typed<E> {
    fn home<'a>(&'a self, key: &'a str) -> Called<'a, String> {
        call(|| Ok(E::home(key).to_owned()))
    }

    fn declared_home(&self, key: &str) -> Option<Home<String>> {
        declared_home::<E>(key).map(Home::owned)
    }

    fn initial(&self) -> Called<'_, State> {
        call(|| Ok(Box::new(E::default()) as State))
    }

    fn copy<'a>(&'a self, state: &'a State) -> Called<'a, State> {
        call(|| Ok(Box::new(state_of::<E>(state).clone()) as State))
    }

    /// `Clone` has no way to refuse a value, and trying it would double the cost of a large state.
    fn try_copy<'a>(&'a self, _: &'a State) -> Called<'a, ()> {
        call(|| Ok(()))
    }

    fn apply<'a>(
        &'a self,
        state: Option<&'a mut State>,
        changes: &'a [Bytes],
        origin: Option<&'a dyn Decision>,
        is_strict: bool,
    ) -> Called<'a, Option<Rejected>> {
        // `encode_change` has compared a new change with its original, which is the stronger check.
        let is_strict = is_strict && origin.is_none();
        let mut state =
            state.map(|state| state.downcast_mut::<E>().expect("a model gets only its own states"));
        let rejected = changes.iter().enumerate().find_map(|(index, data)| {
            let mut was_decoded = false;
            let applied = catching(|| {
                let change =
                    decode_change::<E>(data, is_strict).map_err(|error| error.to_string())?;
                was_decoded = true;
                state.iter_mut().for_each(|state| state.apply(&change));
                Ok(())
            });
            applied.flatten().err().map(|reason| Rejected { index, reason, was_decoded })
        });
        Box::pin(ready(Ok(rejected)))
    }

    fn save<'a>(&'a self, state: &'a State) -> Called<'a, Bytes> {
        call(|| (self.codec().encode)(state_of(state)).map(Bytes::from))
    }

    fn restore(&self, snapshot: Bytes) -> Called<'_, State> {
        call(|| Ok(Box::new((self.codec().decode)(&snapshot)?) as State))
    }

    fn compare<'a>(&'a self, state: &'a State, other: &'a State) -> Called<'a, Option<Difference>> {
        let (state, other) = (state_of(state), state_of(other));
        call(|| {
            let is_equal = self.equals.map(|equals| equals(state, other));
            if is_equal == Some(true) {
                return Ok(None);
            }
            let hidden = is_equal.map(|_| Difference {
                path: String::new(),
                detail: "is not equal by `PartialEq`, perhaps in a field that serde skips"
                    .to_owned(),
                is_certain: true,
            });
            Ok(self.outline_of(state)?.difference(&self.outline_of(other)?).or(hidden))
        })
    }

    fn fields<'a>(&'a self, state: &'a State) -> Called<'a, Vec<String>> {
        call(|| Ok(self.outline_of(state_of(state))?.fields()))
    }

    fn contents<'a>(&'a self, state: &'a State) -> Called<'a, Vec<(String, String)>> {
        call(|| Ok(self.outline_of(state_of(state))?.contents()))
    }
}

pub(super) fn state_of<E: Entity>(state: &State) -> &E {
    state.downcast_ref().expect("a model gets only its own states")
}

fn call<'a, T: Send + 'a>(code: impl FnOnce() -> serde_json::Result<T>) -> Called<'a, T> {
    let result = catching(|| code().map_err(|error| error.to_string()));
    Box::pin(ready(result.flatten().map_err(EntityError::Application)))
}
