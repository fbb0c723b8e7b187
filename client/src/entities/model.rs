//! `Model`, the application's part of an entity type. It is all that differs between Rust, Python and Java.

use std::any::Any;
use std::fmt;
use std::pin::Pin;

use bytes::Bytes;
use serde::de::IgnoredAny;
use waltz_protocol::id::Mark;

use super::error::EntityError;
use super::home::Home;
use super::json;
use super::subject::Subject;
use crate::values::context::TransactionBuilder;

/// The state of one entity, or a reference to it. Only its [`Model`] knows the type.
pub type State = Box<dyn Any + Send + Sync>;

/// A change as JSON, with the index of its entity among those of a decision.
pub type Change = (usize, Bytes);

/// A task that works for rounds of decisions. Any thread may poll it.
pub type RoundTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// What one run of a decision wants to append.
#[derive(Debug, Default)]
pub struct Proposal {
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// What it has attached to [`Subject::builder`].
    pub builder: Option<TransactionBuilder>,
    /// The JSON of its answer, if it stores that.
    pub answer: Option<String>,
    /// Whether it is a condition that the state does not meet yet.
    pub waits: bool,
    /// See [`waltz_entities::Proposal::lost_after`].
    pub lost_after: Option<Mark>,
}

/// A change that the application can't decode or apply.
#[derive(Debug)]
pub struct Rejected {
    /// The change's index among those that were passed.
    pub index: usize,
    /// The application's error.
    pub reason: String,
    /// Whether the change was decoded, so that the error comes from `apply`.
    pub was_decoded: bool,
}

impl Rejected {
    /// The error for a change that was about to be appended.
    pub fn into_refusal(self) -> EntityError {
        match self.was_decoded {
            true => EntityError::Rejected(self.reason),
            false => unwritable(self.reason),
        }
    }
}

/// The first difference between two states. It names fields and types but no values, which may be personal data.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference {
    /// The names of the fields that lead to it, joined by dots. It is empty for the state as a whole.
    pub path: String,
    /// The rest of a sentence about that field, such as "has another value".
    pub detail: String,
    /// `false` if the states may still behave alike, for example because a part can't be compared. That is enough to
    /// refuse a snapshot, but not to fail a test.
    pub is_certain: bool,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", Place(&self.path), self.detail)
    }
}

/// Names a [`Difference::path`] in a sentence.
pub(super) struct Place<'a>(pub(super) &'a str);

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            "" => f.write_str("the state"),
            path => write!(f, "the field `{path}`"),
        }
    }
}

/// The result of calling the application. A failure of its code is an [`EntityError::Application`].
pub type Called<'a, T> = Pin<Box<dyn Future<Output = Result<T, EntityError>> + Send + 'a>>;

/// The operations on an entity type's states. Changes and snapshots pass only as JSON, so an instance applies exactly
/// what other instances will read.
pub trait Model: Send + Sync + 'static {
    /// Runs a task on an executor of the model's own, or returns it for the client's runtime.
    fn try_spawn(&self, task: RoundTask) -> Option<RoundTask> {
        Some(task)
    }

    /// Returns the part of a key that selects the partition.
    fn home<'a>(&'a self, key: &'a str) -> Called<'a, String>;

    /// Returns the declared home, or `None` if [`Self::home`] is a function of the application. `key` is any key of this
    /// type, for a model that has to try the function.
    fn declared_home(&self, key: &str) -> Option<Home<String>>;

    /// Creates the state of an entity without changes.
    fn initial(&self) -> Called<'_, State>;

    /// Copies a state.
    fn copy<'a>(&'a self, state: &'a State) -> Called<'a, State>;

    /// Fails if [`Self::copy`] would.
    fn try_copy<'a>(&'a self, state: &'a State) -> Called<'a, ()>;

    /// Decodes changes in order, and applies them to the state if one is given. If a change can't be decoded, the state
    /// keeps the earlier ones. After any other rejection the state is dropped. `origin` is the decision that has just made
    /// the changes, if they are not in the log yet. With `is_strict`, decoding follows the rule of `losses.rs`.
    fn apply<'a>(
        &'a self,
        state: Option<&'a mut State>,
        changes: &'a [Bytes],
        origin: Option<&'a dyn Decision>,
        is_strict: bool,
    ) -> Called<'a, Option<Rejected>>;

    /// Returns a copy of a state with a decision's new changes, and checks that this can be copied again. A model that
    /// pays for each call can do the three steps in one.
    fn derive<'a>(
        &'a self,
        state: &'a State,
        changes: &'a [Bytes],
        origin: Option<&'a dyn Decision>,
    ) -> Called<'a, State> {
        Box::pin(async move {
            let mut state = self.copy(state).await?;
            if let Some(rejected) = self.apply(Some(&mut state), changes, origin, true).await? {
                return Err(rejected.into_refusal());
            }
            self.try_copy(&state).await.map_err(uncopyable)?;
            Ok(state)
        })
    }

    /// Encodes a state for a snapshot.
    fn save<'a>(&'a self, state: &'a State) -> Called<'a, Bytes>;

    /// Decodes a snapshot.
    fn restore(&self, snapshot: Bytes) -> Called<'_, State>;

    /// Finds what `other` has differently from `state`. A type's own equality decides, if it has one.
    fn compare<'a>(&'a self, state: &'a State, other: &'a State) -> Called<'a, Option<Difference>>;

    /// Describes the fields of the state's type and of each type inside the state, with one text for each type. The
    /// order and repetitions don't matter.
    ///
    /// A text may end in `"\0formerly\0"` and another spelling of it, which stored snapshots may have. Version 0.1.5
    /// described a default of `None` differently on Python 3.10 and 3.11.
    fn fields<'a>(&'a self, state: &'a State) -> Called<'a, Vec<String>>;

    /// Returns each field of the state with a text that changes whenever anything inside that field is modified.
    fn contents<'a>(&'a self, state: &'a State) -> Called<'a, Vec<(String, String)>>;
}

/// The application's function of one call. It keeps the result of its latest run for its caller.
pub trait Decision: Any + Send + Sync {
    /// Runs the function. If it declines or fails, it has no changes and attaches only its request names. An error means
    /// that the function could not be given the states.
    fn run<'a>(&'a self, states: &'a [&'a State], subject: &'a Subject) -> Called<'a, Proposal>;

    /// Gets the new versions after a commit, if the entities have no code.
    fn on_commit(&self, _: &Subject) {}
}

/// Turns the error of [`Model::try_copy`] into the refusal of a change. Every instance copies a state before it changes
/// it, so a state that can't be copied would block its entity.
pub fn uncopyable(error: EntityError) -> EntityError {
    match error {
        EntityError::Application(reason) => {
            EntityError::Rejected(format!("the state after it can't be copied: {reason}"))
        }
        other => other,
    }
}

/// Checks that every language can parse a change.
pub(super) fn check_json(change: &[u8]) -> Result<(), EntityError> {
    json::check(change).map_err(unwritable)
}

/// Why a stored change is not JSON, if it is not.
pub(super) fn fault_of(change: &[u8]) -> Option<String> {
    match str::from_utf8(change) {
        Ok(text) => serde_json::from_str::<IgnoredAny>(text).err().map(|error| error.to_string()),
        Err(error) => Some(error.to_string()),
    }
}

pub(super) fn unwritable(reason: impl fmt::Display) -> EntityError {
    EntityError::Unwritable(format!("it could not be read back, so nothing was appended: {reason}"))
}
