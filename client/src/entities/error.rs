//! The errors of decisions on entities.

use std::time::Duration;

use thiserror::Error;
use waltz_protocol::id::{PartitionId, TransactionId};

use crate::connection::applied::WaitError;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::error::{AppendError, FeedError, OperateError};

/// Why a decision on an entity did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecideError<R> {
    /// The closure declined, based on the entity's latest state.
    #[error("{0}")]
    Declined(R),
    /// The decision could not be run or committed.
    // Unlike `transparent`, this makes the error a source, which a worker can recognize whatever `R` is.
    #[error("{0}")]
    Failed(#[from] EntityError),
}

/// Why a stored change can't be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{reason}")]
pub struct ChangeError {
    reason: String,
    is_partial: bool,
}

impl ChangeError {
    pub(super) fn unreadable(reason: String) -> Self {
        Self { reason, is_partial: false }
    }

    pub(super) fn partial(reason: String) -> Self {
        Self { reason, is_partial: true }
    }

    pub(super) fn at(self, place: &str) -> Self {
        Self { reason: format!("{place}: {}", self.reason), ..self }
    }

    /// Whether the change is understood in part: it has a field that the type lacks, or a value that the type rounds.
    pub fn is_partial(&self) -> bool {
        self.is_partial
    }
}

/// Why an operation on an entity failed. Its changes are not in the log, unless [`Self::is_in_doubt`] is true.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EntityError {
    /// The entity's history can't be read.
    #[error("the history can't be read: {0}")]
    Read(#[from] FeedError),
    /// The append of the changes failed or ended in doubt.
    #[error("the changes can't be appended: {0}")]
    Append(#[from] AppendError),
    /// A transaction in the entity's history can't be decoded or applied as changes of this entity type.
    #[error(
        "transaction {id} of partition {partition} has a change that this program can't read: {reason}; \
         if a newer version wrote it, upgrade this one; if an older one did, give each new field a default; otherwise \
         skip or replace it with `repair`, and give future transactions that are not changes the label `waltz-changes=none`"
    )]
    Unreadable {
        /// The partition.
        partition: PartitionId,
        /// The transaction.
        id: TransactionId,
        /// The decoding error.
        reason: String,
    },
    /// A change would not come back from its JSON as it is, as with a float that is not finite.
    #[error("a change can't be written as JSON: {0}")]
    Unwritable(String),
    /// [`Entity::apply`](crate::Entity::apply) has panicked at one of the decision's changes, on the entity's latest state.
    #[error("the entity does not accept a change, so nothing was appended: {0}")]
    Rejected(String),
    /// The decision panicked.
    #[error("the decision panicked: {0}")]
    Panicked(String),
    /// The client's feed made no progress towards the entity's latest change.
    #[error(
        "this client applies nothing of partition {0}: the log has fewer partitions than the entities need, or the client \
         does not mount it, can't reach it, or its callbacks fail"
    )]
    NotFed(PartitionId),
    /// Two entities are in different partitions.
    #[error(
        "{0:?} and {1:?} are in different partitions; give them the same home key, or decide in two steps"
    )]
    Apart(String, String),
    /// The same key was passed twice.
    #[error("{0:?} is named twice in one decision")]
    Twice(String),
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
    /// The runtime was shut down.
    #[error("the decision was abandoned: whether its changes are in the log is not known")]
    Abandoned,
    /// The program would look for entities in other partitions than the ones that store them.
    #[error(
        "this program spreads the entities {kind:?} over {partitions} partitions, but {found}; use the number of \
         partitions and the `home` that they were written with"
    )]
    Layout {
        /// The entity type.
        kind: String,
        /// The program's number of partitions.
        partitions: u32,
        /// What the log has instead.
        found: String,
    },
    /// The log has fewer partitions than this program spreads the entities over.
    #[error(
        "this program spreads the entities {kind:?} over {partitions} partitions, but the log has only {in_log}. Pass \
         {in_log} as their number of partitions if none of them exists yet, or else add the missing partitions with \
         `waltz admin partition add --total {partitions}`"
    )]
    TooFewPartitions {
        /// The entity type.
        kind: String,
        /// The program's number of partitions.
        partitions: u32,
        /// The log's number of partitions.
        in_log: u32,
    },
    /// The log does not tell this program which partition has an entity.
    #[error("the entities {kind:?} can't be located: {reason}")]
    Unlocatable {
        /// The entity type.
        kind: String,
        /// What the log has.
        reason: String,
    },
    /// The retention hold, which comes before an entity type's first change, could not be registered.
    #[error("partition {0} could not be protected from trimming, so nothing was appended: {1}")]
    Hold(PartitionId, OperateError),
    /// A repair was asked for an entity that can be read, and whose read model does not refuse that transaction.
    #[error(
        "{0:?} is not blocked by transaction {1}, and no read model of this client refuses its changes there, so nothing was \
         appended; it may already be repaired"
    )]
    NotBlocked(String, TransactionId),
    /// The application could not create, copy or convert a state, or find a key's home.
    #[error("the entity type's code failed: {0}")]
    Application(String),
    /// The decision was discarded, because this transaction has its [request name](crate::TransactionBuilder::once).
    #[error("this request was already appended as transaction {0}; nothing was appended now")]
    Repeated(TransactionId),
    /// The decision was discarded, because this transaction has its request name and another
    /// [fingerprint](crate::Request::fingerprint).
    #[error(
        "transaction {0} has the same request name for a different request, so nothing was appended; give each \
         request its own name"
    )]
    Reused(TransactionId),
    /// Other writers have kept changing an entity, although this call has claimed it.
    #[error(
        "other writers have changed {key:?} during each attempt for {seconds} s, so nothing was appended. An attempt takes \
         {attempt:.0?}, and other instances wait for at most {lease} s: make the decision faster or run it closer to the \
         cluster, and let all frequent writers of this entity use decisions of Waltz 0.2 or later",
        seconds = waltz_entities::GIVE_UP_AFTER.as_secs(),
        lease = waltz_entities::LONGEST_LEASE.as_secs()
    )]
    Contended {
        /// The entity's key.
        key: String,
        /// How long the last attempt has taken, from loading the entity to the answer of the log.
        attempt: Duration,
    },
    /// The decision has attached something invalid, or can't be part of its job.
    #[error("the decision was refused: {0}")]
    Invalid(String),
    /// A job has tried to decide on an entity of another partition.
    #[error(
        "{key:?} is in partition {partition}, so a job of partition {job} can't decide on it atomically; send a \
         message to partition {partition}, and decide in that message's job"
    )]
    OutsideJob {
        /// The entity's key.
        key: String,
        /// The entity's partition.
        partition: PartitionId,
        /// The job's partition.
        job: PartitionId,
    },
    /// The call's [timeout](crate::Entities::with_timeout) passed before its changes were sent.
    #[error(
        "the timeout passed while the call waited for partition {0} or for earlier decisions; nothing was appended"
    )]
    TimedOut(PartitionId),
    /// The timeout of [`Entities::wait_until`](crate::Entities::wait_until) has passed.
    #[error("the timeout passed before the state of {0:?} has met the condition")]
    Unmet(String),
    /// The call's timeout passed while its changes were being appended.
    #[error(
        "the timeout passed while the changes were being appended to partition {0}; they may still be committed"
    )]
    InDoubt(PartitionId),
    /// The read model has not applied an entity's changes in time. They are in the log nevertheless.
    #[error("the read model lacks the entity's changes: {0}")]
    NotApplied(WaitError),
    /// A call has tried to wait for a read model of this kind, and its client has none.
    #[error(
        "this client has no read model of the entities {0:?}; connect it with a database that has one"
    )]
    NoReadModel(String),
    /// The [check](crate::Entities::check) has found a mistake in the entity type.
    #[error("the check of the {kind} entity {key:?} has failed: {finding}")]
    Mistake {
        /// The entity type.
        kind: String,
        /// The entity that shows the mistake.
        key: String,
        /// Describes the mistake, and how to correct it.
        finding: String,
    },
}

impl Classify for EntityError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Read(cause) => cause.kind(),
            Self::Append(cause) => cause.kind(),
            Self::NotFed(_) => ErrorKind::Unavailable,
            Self::Hold(_, cause) => cause.kind(),
            Self::Unreadable { partition, id, .. } => ErrorKind::Unreadable(*partition, *id),
            Self::Contended { .. } => ErrorKind::Busy,
            Self::Unwritable(_)
            | Self::Rejected(_)
            | Self::Apart(..)
            | Self::Twice(_)
            | Self::Invalid(_)
            | Self::NoReadModel(_)
            | Self::OutsideJob { .. } => ErrorKind::Invalid,
            Self::Layout { .. }
            | Self::TooFewPartitions { .. }
            | Self::Unlocatable { .. }
            | Self::NotBlocked(..)
            | Self::Reused(_) => ErrorKind::Refused,
            Self::Closed => ErrorKind::Closed,
            Self::TimedOut(_) | Self::Unmet(_) => ErrorKind::TimedOut,
            Self::NotApplied(cause) => cause.kind(),
            Self::Abandoned | Self::InDoubt(_) => ErrorKind::InDoubt(None),
            _ => ErrorKind::Failed,
        }
    }
}

impl waltz_entities::Failure for EntityError {
    fn is_outage(&self) -> bool {
        matches!(self, Self::Read(FeedError::TimedOut(_)) | Self::NotFed(_))
    }
}

impl EntityError {
    /// Returns whether the changes may have been committed despite the error. It is safe to repeat a decision that has
    /// a [request name](crate::EntityDecision::request).
    pub fn is_in_doubt(&self) -> bool {
        use AppendError::{Abandoned, InDoubt};
        matches!(self, Self::Abandoned | Self::InDoubt(_) | Self::Append(InDoubt(_) | Abandoned))
    }
}
