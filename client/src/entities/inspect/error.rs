//! The errors of an `Inspector`.

use thiserror::Error;
use waltz_core_client::Conflict;
use waltz_protocol::id::{Mark, TransactionId};

use super::EntityId;
use crate::entities::error::EntityError;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::error::{AppendError, FeedError};

/// Why a call of an [`Inspector`](super::Inspector) has failed. Nothing was appended, unless the error is
/// [`Self::Failed`] with a cause that [is in doubt](EntityError::is_in_doubt).
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum InspectError {
    /// The log has no layout record of this kind.
    #[error(
        "this log has no entities of the kind {0:?}; a kind exists once its application has changed an entity"
    )]
    UnknownKind(String),
    /// An argument is wrong.
    #[error("{0}")]
    Invalid(String),
    /// An entity does not have the version that the call requires.
    #[error(
        "{entity} is at version {current}, not {expected}, so nothing was appended; read it, and decide again"
    )]
    Stale {
        /// The entity.
        entity: EntityId,
        /// The version that the call has named.
        expected: Mark,
        /// The entity's version.
        current: Mark,
    },
    /// A change up to [`PageOptions::after`](super::PageOptions::after) has been replaced since that version.
    #[error(
        "transaction {repair} has repaired transaction {replaced}, which you have already read; read the entity's \
         changes from their beginning"
    )]
    Repaired {
        /// The transaction whose changes no longer count.
        replaced: TransactionId,
        /// The repair.
        repair: TransactionId,
    },
    /// A repair names a transaction that is not among the entity's changes.
    #[error("transaction {1} is not among the changes of {0}, so nothing was appended")]
    NoSuchChange(EntityId, TransactionId),
    /// The entity has no history, and only the application's code knows its partition.
    #[error(
        "{0} has no changes, and the home of its kind is a function of the application, so its partition is unknown; \
         let the application make its first change"
    )]
    Unplaced(EntityId),
    /// One of the entity's newest transactions can't be read, so nobody can know its state.
    #[error("nothing was appended, because transaction {id} blocks {entity}: {reason}")]
    Blocked {
        /// The entity.
        entity: EntityId,
        /// The transaction.
        id: TransactionId,
        /// A description of the problem and of its remedy.
        reason: String,
    },
    /// The call has failed as a decision would.
    #[error(transparent)]
    Failed(#[from] EntityError),
    /// The workers can't be read.
    #[error("the timers and jobs can't be read: {0}")]
    Jobs(String),
}

impl From<FeedError> for InspectError {
    fn from(error: FeedError) -> Self {
        Self::Failed(error.into())
    }
}

impl From<AppendError> for InspectError {
    fn from(error: AppendError) -> Self {
        Self::Failed(error.into())
    }
}

impl Classify for InspectError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::UnknownKind(_) | Self::NoSuchChange(..) => ErrorKind::NotFound,
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::Stale { entity, current, .. } => ErrorKind::Conflict(Conflict {
                id: current.id().unwrap_or(TransactionId(0)),
                lock: entity.name().lock(),
                exact: current.id().is_some(),
            }),
            Self::Repaired { .. } | Self::Unplaced(_) | Self::Blocked { .. } => ErrorKind::Refused,
            Self::Failed(cause) => cause.kind(),
            Self::Jobs(_) => ErrorKind::Unavailable,
        }
    }
}
