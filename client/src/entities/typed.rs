//! Implements `Model` for Rust types, with `serde_json`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::attachments::Subject;
use super::model::{Change, Difference, Model, Proposal, Rejected};
use super::outline::Outline;
use super::{DecideError, Entity, EntityError};
use crate::connection::dynamic::said_by;
use crate::values::context::TransactionBuilder;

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

    fn outline_of(&self, state: &E) -> Result<Outline, EntityError> {
        let outline = self.outline.expect("snapshots and the check add the outline");
        outline(state).map_err(|error| EntityError::Application(error.to_string()))
    }

    fn codec(&self) -> &Codec<E> {
        self.snapshots.as_ref().expect("a snapshot version is set together with the codec")
    }
}

impl<E: Entity> Model for Typed<E> {
    type State = E;
    type Decision = Arc<dyn Decide<E>>;

    fn kind(&self) -> &str {
        E::KIND
    }

    async fn home(&self, key: &str) -> Result<String, EntityError> {
        Ok(E::home(key).to_owned())
    }

    async fn initial(&self) -> Result<E, EntityError> {
        Ok(E::default())
    }

    async fn copy(&self, state: &E) -> Result<E, EntityError> {
        Ok(state.clone())
    }

    async fn apply(
        &self,
        mut state: Option<&mut E>,
        changes: &[Bytes],
    ) -> Result<Option<Rejected>, EntityError> {
        for (index, data) in changes.iter().enumerate() {
            match serde_json::from_slice(data) {
                Ok(change) => state.iter_mut().for_each(|state| state.apply(&change)),
                Err(error) => return Ok(Some(Rejected { index, reason: error.to_string() })),
            }
        }
        Ok(None)
    }

    async fn decide(
        &self,
        decision: &Self::Decision,
        states: &[&E],
        subject: &Subject,
    ) -> Result<Proposal, EntityError> {
        Ok(decision.run(states, subject))
    }

    async fn save(&self, state: &E) -> Result<Bytes, EntityError> {
        (self.codec().encode)(state)
            .map(Bytes::from)
            .map_err(|error| EntityError::Application(error.to_string()))
    }

    async fn restore(&self, snapshot: Bytes) -> Result<E, EntityError> {
        (self.codec().decode)(&snapshot)
            .map_err(|error| EntityError::Application(error.to_string()))
    }

    async fn compare(&self, state: &E, other: &E) -> Result<Option<Difference>, EntityError> {
        let is_equal = self.equals.map(|equals| equals(state, other));
        if is_equal == Some(true) {
            return Ok(None);
        }
        let hidden = is_equal.map(|_| Difference {
            path: String::new(),
            detail: "is not equal by `PartialEq`, perhaps in a field that serde skips".to_owned(),
            is_certain: true,
        });
        Ok(self.outline_of(state)?.difference(&self.outline_of(other)?).or(hidden))
    }

    async fn fields(&self, state: &E) -> Result<Vec<String>, EntityError> {
        Ok(self.outline_of(state)?.fields())
    }

    async fn contents(&self, state: &E) -> Result<Vec<(String, String)>, EntityError> {
        Ok(self.outline_of(state)?.contents())
    }
}

/// A decision without the types of its closure and result.
pub(super) trait Decide<E>: Send + Sync {
    fn run(&self, states: &[&E], subject: &Subject) -> Proposal;
}

type Decided<T, R> = Result<T, DecideError<R>>;

/// A closure over `N` entities, and the result of its latest run. A closure that attaches something creates a builder.
pub(super) struct Decider<F, T, R, const N: usize>(Mutex<(F, Option<Decided<T, R>>)>);

impl<F, T, R, const N: usize> Decider<F, T, R, N> {
    pub(super) fn new(decide: F) -> Arc<Self> {
        Arc::new(Self(Mutex::new((decide, None))))
    }

    pub(super) fn take_result(&self) -> Decided<T, R> {
        let (_, latest) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        latest.take().expect("a decision that succeeded has run")
    }
}

impl<E: Entity, F, T: Send, R: Send, const N: usize> Decide<E> for Decider<F, T, R, N>
where
    F: FnMut(
            [&E; N],
            &Subject,
            &mut Option<TransactionBuilder>,
        ) -> Result<([Vec<E::Change>; N], T), R>
        + Send,
{
    fn run(&self, states: &[&E], subject: &Subject) -> Proposal {
        let (decide, latest) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let states = std::array::from_fn(|index| states[index]);
        let mut builder = None;
        let decided = match catch_unwind(AssertUnwindSafe(|| decide(states, subject, &mut builder)))
        {
            Ok(Ok((changes, value))) => {
                encode_all(&changes).map(|all| (all, value)).map_err(Into::into)
            }
            Ok(Err(reason)) => Err(DecideError::Declined(reason)),
            Err(panic) => Err(EntityError::Panicked(said_by(&*panic).to_owned()).into()),
        };
        let (changes, result) = match decided {
            Ok((changes, value)) => (changes, Ok(value)),
            Err(error) => (Vec::new(), Err(error)),
        };
        if let Some(builder) = builder.as_mut().filter(|_| result.is_err()) {
            let discarded = std::mem::replace(builder, subject.builder());
            builder.names = discarded.names;
            builder.checks = discarded.checks;
        }
        *latest = Some(result);
        Proposal { changes, builder }
    }
}

fn encode_all<C: Serialize>(changes: &[Vec<C>]) -> Result<Vec<Change>, EntityError> {
    let entities = changes.iter().enumerate();
    entities.flat_map(|(index, its)| its.iter().map(move |one| Ok((index, encode(one)?)))).collect()
}

pub(super) fn encode(change: impl Serialize) -> Result<Bytes, EntityError> {
    serde_json::to_vec(&change)
        .map(Bytes::from)
        .map_err(|error| EntityError::Unwritable(error.to_string()))
}
