//! `Job`, one queued decision on entities: the type-erased closure, its latest result, and the channel to its caller.

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::sync::oneshot;

use super::{DecideError, Entity, EntityError};
use crate::erased::said_by;

/// A change with its entity's place among the keys, and as JSON.
pub(super) struct Encoded<E: Entity> {
    pub(super) place: usize,
    pub(super) change: E::Change,
    pub(super) data: Vec<u8>,
}

/// A decision without its types.
pub(super) trait Job<E: Entity>: Send {
    /// Whether its caller still waits.
    fn is_wanted(&self) -> bool;

    /// Decides, and keeps what the caller is told if this run counts. Returns the changes.
    fn run(&mut self, states: &[Cow<'_, E>]) -> Vec<Encoded<E>>;

    /// Tells the caller what the last run came to, or why that does not count.
    fn end(self: Box<Self>, counts: Result<(), EntityError>);
}

/// A closure over `N` entities, and its caller.
pub(super) struct Decider<F, T, R, const N: usize> {
    decide: F,
    last: Option<Result<T, DecideError<R>>>,
    caller: oneshot::Sender<Result<T, DecideError<R>>>,
}

impl<F, T, R, const N: usize> Decider<F, T, R, N> {
    pub(super) fn new(decide: F, caller: oneshot::Sender<Result<T, DecideError<R>>>) -> Self {
        Self { decide, last: None, caller }
    }
}

impl<E: Entity, F, T: Send, R: Send, const N: usize> Job<E> for Decider<F, T, R, N>
where
    F: FnMut([&E; N]) -> Result<([Vec<E::Change>; N], T), R> + Send,
{
    fn is_wanted(&self) -> bool {
        !self.caller.is_closed()
    }

    fn run(&mut self, states: &[Cow<'_, E>]) -> Vec<Encoded<E>> {
        let states = std::array::from_fn(|place| &*states[place]);
        let decided = match catch_unwind(AssertUnwindSafe(|| (self.decide)(states))) {
            Ok(Ok((changes, value))) => encode(changes).map(|all| (all, value)).map_err(Into::into),
            Ok(Err(reason)) => Err(DecideError::Declined(reason)),
            Err(panic) => Err(EntityError::Panicked(said_by(&*panic).to_owned()).into()),
        };
        let (changes, last) = match decided {
            Ok((changes, value)) => (changes, Ok(value)),
            Err(error) => (Vec::new(), Err(error)),
        };
        self.last = Some(last);
        changes
    }

    fn end(self: Box<Self>, counts: Result<(), EntityError>) {
        let Self { last, caller, .. } = *self;
        let told = counts.map_err(Into::into).and_then(|()| last.expect("what counts has run"));
        // Its caller may not wait any more.
        let _ = caller.send(told);
    }
}

fn encode<E: Entity, const N: usize>(
    changes: [Vec<E::Change>; N],
) -> Result<Vec<Encoded<E>>, EntityError> {
    let mut encoded = Vec::new();
    for (place, changes) in changes.into_iter().enumerate() {
        for change in changes {
            let data = serde_json::to_vec(&change);
            let data = data.map_err(|error| EntityError::Unwritable(error.to_string()))?;
            encoded.push(Encoded { place, change, data });
        }
    }
    Ok(encoded)
}
