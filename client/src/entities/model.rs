//! `Model`, the application's part of an entity type. It is all that differs between Rust, Python and Java.

use std::fmt;
use std::pin::Pin;

use bytes::Bytes;

use super::EntityError;
use super::attachments::Subject;
use crate::values::context::TransactionBuilder;

/// A change as JSON, with the index of its entity among the keys of a decision.
pub type Change = (usize, Bytes);

/// A task that runs rounds of decisions. Any thread may poll it.
pub type RoundTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// What one run of a decision wants to append.
#[derive(Debug, Default)]
pub struct Proposal {
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// What it has attached to [`Subject::builder`].
    pub builder: Option<TransactionBuilder>,
}

/// A change that the application can't decode or apply.
#[derive(Debug)]
pub struct Rejected {
    /// The change's index among those that were passed.
    pub index: usize,
    /// The application's error.
    pub reason: String,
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

/// The result of calling the application. An error fails all decisions of the current round.
pub trait Called<T>: Future<Output = Result<T, EntityError>> + Send {}

impl<T, F: Future<Output = Result<T, EntityError>> + Send> Called<T> for F {}

/// The operations on an entity type's states. Changes and snapshots pass only as JSON, so an instance applies exactly
/// what other instances will read.
pub trait Model: Clone + Send + Sync + 'static {
    /// The state of one entity, or a reference to it.
    type State: Send + Sync;
    /// A decision. It keeps the result of its latest run for its caller.
    type Decision: Send + Sync;

    /// The name of the entity type in the log.
    fn kind(&self) -> &str;

    /// Runs a task on an executor of the model's own, or returns it for the client's runtime.
    fn try_spawn(&self, task: RoundTask) -> Option<RoundTask> {
        Some(task)
    }

    /// Returns the part of a key that selects the partition.
    fn home(&self, key: &str) -> impl Called<String>;

    /// Creates the state of an entity without changes.
    fn initial(&self) -> impl Called<Self::State>;

    /// Copies a state.
    fn copy(&self, state: &Self::State) -> impl Called<Self::State>;

    /// Decodes changes in order, and applies them to the state if one is given. After a rejection the state is dropped.
    fn apply(
        &self,
        state: Option<&mut Self::State>,
        changes: &[Bytes],
    ) -> impl Called<Option<Rejected>>;

    /// Runs a decision. If it declines or fails, it has no changes and attaches only its request names.
    fn decide(
        &self,
        decision: &Self::Decision,
        states: &[&Self::State],
        subject: &Subject,
    ) -> impl Called<Proposal>;

    /// Encodes a state for a snapshot.
    fn save(&self, state: &Self::State) -> impl Called<Bytes>;

    /// Decodes a snapshot.
    fn restore(&self, snapshot: Bytes) -> impl Called<Self::State>;

    /// Finds what `other` has differently from `state`. A type's own equality decides, if it has one.
    fn compare(&self, state: &Self::State, other: &Self::State) -> impl Called<Option<Difference>>;

    /// Describes the fields of the state's type and of each type inside the state, with one text for each type. The
    /// order and repetitions don't matter.
    fn fields(&self, state: &Self::State) -> impl Called<Vec<String>>;

    /// Returns each field of the state with a text that changes whenever anything inside that field is modified.
    fn contents(&self, state: &Self::State) -> impl Called<Vec<(String, String)>>;
}

/// Like [`Model::apply`], for changes that are about to be appended. Returns why they must not be, if so.
pub(super) async fn try_out<M: Model>(
    model: &M,
    state: Option<&mut M::State>,
    changes: &[Bytes],
) -> Result<Option<EntityError>, EntityError> {
    // A serializer of Java may accept its own output although no other language does.
    let invalid = |data: &Bytes| serde_json::from_slice::<serde::de::IgnoredAny>(data).err();
    let reason = match changes.iter().find_map(invalid) {
        Some(error) => Some(error.to_string()),
        None => model.apply(state, changes).await?.map(|rejected| rejected.reason),
    };
    Ok(reason.map(|reason| {
        EntityError::Unwritable(format!(
            "it could not be read back, so nothing was appended: {reason}"
        ))
    }))
}
