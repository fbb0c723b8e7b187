//! The errors of decisions on entities.

use thiserror::Error;
use waltz_core::id::{PartitionId, TransactionId};

use crate::error::{AppendError, FeedError};

/// Why a decision has no value.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecideError<R> {
    /// It declined, on the entity's newest state.
    #[error("{0}")]
    Declined(R),
    /// It could not be made.
    #[error(transparent)]
    Failed(#[from] EntityError),
}

/// Why nothing could be decided. Nothing of the decision is in the log, unless [`Self::is_in_doubt`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EntityError {
    /// The entity's history can't be read.
    #[error("the history can't be read: {0}")]
    Read(#[from] FeedError),
    /// The changes can't be appended, or nobody knows whether they are.
    #[error("the changes can't be appended: {0}")]
    Append(#[from] AppendError),
    /// A transaction changed the entity's lock, and has no changes that this program knows.
    #[error(
        "transaction {id} of partition {partition} has a change that this program can't read: {reason}; \
         if a newer version wrote it, upgrade this one"
    )]
    Unreadable {
        /// The partition.
        partition: PartitionId,
        /// The transaction.
        id: TransactionId,
        /// What is wrong with it.
        reason: String,
    },
    /// A change has no form as JSON.
    #[error("a change can't be written as JSON: {0}")]
    Unwritable(String),
    /// The decision panicked.
    #[error("the decision panicked: {0}")]
    Panicked(String),
    /// The client's feed does not come to the entity's last change.
    #[error(
        "this client applies nothing of partition {0}: it does not mount it, can't reach it, or its callbacks fail"
    )]
    NotFed(PartitionId),
    /// Two entities are in different partitions.
    #[error(
        "{0:?} and {1:?} are in different partitions; give them one home, or decide in two steps"
    )]
    Apart(String, String),
    /// A key was named twice.
    #[error("{0:?} is named twice in one decision")]
    Twice(String),
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
    /// The runtime was shut down, or [`Entity::apply`](super::Entity::apply) panicked.
    #[error("the decision was abandoned: whether its changes are in the log is not known")]
    Abandoned,
}

impl EntityError {
    /// Whether the decision's changes may be in the log all the same. A decision that knows its own request by a
    /// name in the entity's state can simply be made again.
    pub fn is_in_doubt(&self) -> bool {
        use AppendError::{Abandoned, InDoubt};
        matches!(self, Self::Abandoned | Self::Append(InDoubt(_) | Abandoned))
    }
}
