//! Classifies the client's errors by how a caller should react. HTTP statuses, exit codes, and the exceptions of
//! Python and Java are derived from these kinds.

use waltz_protocol::wire::OperatorRefusal;

use crate::errors::{
    AccessRefusal, AppendError, AppendRefusal, BrokenRule, ClientError, Conflict, ConnectError,
    FeedError, FetchError, NoLock, OnceError, RecordError, Refusal, RefusedAppend, SubmitError,
    UndeclaredEvent,
};
use crate::values::error::OperateError;
use crate::values::stall::StaleUntilDeadline;
use crate::values::trial::{Overloaded, TrialError};
use crate::{InDoubt, Mark, PartitionId, TransactionId};

/// What an error means to the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// An argument or a setting is wrong.
    Invalid,
    /// The transaction can't be encoded as a record.
    Malformed,
    /// The transaction exceeds a size limit.
    TooLarge,
    /// The request is well-formed, but was refused for a reason that a retry does not change.
    Refused,
    /// The caller lacks valid credentials or the required role.
    Denied(AccessRefusal),
    /// The partition, log, node, consumer or transaction does not exist.
    NotFound,
    /// The caller has to apply the conflicting transaction, and compute its own again.
    Conflict(Conflict),
    /// The append may have committed. The attempt is missing if the runtime was shut down.
    InDoubt(Option<InDoubt>),
    /// Too many appends are in flight. Nothing was appended, and a retry may succeed.
    Busy,
    /// The cluster can't serve the request now. Nothing was appended, and a retry may succeed.
    Unavailable,
    /// Like [`Self::Unavailable`], after a deadline has passed.
    TimedOut,
    /// The requested transactions were trimmed: the log starts after this mark.
    Trimmed(Mark),
    /// The caller's mark or state belongs to another log or cluster.
    OtherLog,
    /// This transaction can't be decoded, and blocks an entity.
    Unreadable(PartitionId, TransactionId),
    /// The client was closed, or the call was cancelled.
    Closed,
    /// The application's own code failed.
    Application,
    /// Any other failure.
    Failed,
}

/// An error that has an [`ErrorKind`].
pub trait Classify: std::error::Error {
    /// Returns what this error means to the caller.
    fn kind(&self) -> ErrorKind;
}

impl Classify for AppendRefusal {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Access(refusal) => ErrorKind::Denied(*refusal),
            Self::Busy => ErrorKind::Busy,
            Self::Stale | Self::Full => ErrorKind::Unavailable,
            Self::OverLimit(_) => ErrorKind::TooLarge,
            Self::ReadOnly(_) | Self::Other(_) => ErrorKind::Refused,
            Self::Ahead { .. } => ErrorKind::OtherLog,
        }
    }
}

impl Classify for RecordError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::TooLong { .. } | Self::Locks { .. } => ErrorKind::TooLarge,
            _ => ErrorKind::Malformed,
        }
    }
}

impl Classify for AppendError {
    fn kind(&self) -> ErrorKind {
        match self {
            &Self::Conflict { id, lock, exact } => {
                ErrorKind::Conflict(Conflict { id, lock, exact })
            }
            Self::Refused(RefusedAppend::Server(refusal)) => refusal.kind(),
            Self::Refused(RefusedAppend::Record(error)) => error.kind(),
            Self::Refused(RefusedAppend::Invalid(_) | RefusedAppend::Rule(_)) => ErrorKind::Refused,
            Self::Refused(RefusedAppend::TooLarge(_) | RefusedAppend::TooManyPending(0)) => {
                ErrorKind::TooLarge
            }
            Self::Refused(RefusedAppend::TooManyPending(_)) => ErrorKind::Busy,
            Self::Refused(RefusedAppend::Unchecked(cause)) => cause.kind(),
            Self::Failed(_) | Self::Refused(RefusedAppend::Outrun(_)) => ErrorKind::Unavailable,
            Self::NotMounted(_) => ErrorKind::NotFound,
            Self::TimedOut { .. } => ErrorKind::TimedOut,
            Self::AheadOfLog { .. } => ErrorKind::OtherLog,
            Self::Trimmed { start, .. } => ErrorKind::Trimmed(*start),
            Self::Closed | Self::Cancelled => ErrorKind::Closed,
            Self::InDoubt(attempt) => ErrorKind::InDoubt(Some(*attempt)),
            Self::Abandoned => ErrorKind::InDoubt(None),
        }
    }
}

impl Classify for OnceError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Append(cause) => cause.kind(),
            Self::Search(cause) => cause.kind(),
        }
    }
}

impl Classify for SubmitError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Context(cause)
                if cause.is::<StaleUntilDeadline>() || cause.is::<Overloaded>() =>
            {
                ErrorKind::TimedOut
            }
            Self::Context(cause)
                if cause.is::<NoLock>()
                    || cause.is::<UndeclaredEvent>()
                    || cause.is::<BrokenRule>() =>
            {
                ErrorKind::Refused
            }
            Self::Context(cause) => match cause.downcast_ref() {
                Some(TrialError::TooSlow(_) | TrialError::ApplyTooSlow(_)) => ErrorKind::TimedOut,
                Some(TrialError::Unavailable(_)) => ErrorKind::Unavailable,
                Some(TrialError::Nested | TrialError::KeepsLeaving) => ErrorKind::Refused,
                None => cause.downcast_ref().map_or(ErrorKind::Application, OnceError::kind),
            },
            Self::Conflict(conflict) => ErrorKind::Conflict(*conflict),
            Self::Lost => ErrorKind::Unavailable,
            Self::TooManyPending(_) => ErrorKind::Busy,
            Self::Refused(refusal) => refusal.kind(),
            Self::Record(error) => error.kind(),
            Self::NotMounted(_) => ErrorKind::NotFound,
            Self::MountTimeout { .. } | Self::Deadline => ErrorKind::TimedOut,
            Self::AheadOfLog { .. } => ErrorKind::OtherLog,
            Self::Trimmed { start, .. } => ErrorKind::Trimmed(*start),
            Self::Cancelled | Self::Closed => ErrorKind::Closed,
        }
    }
}

impl Classify for ConnectError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::NoAddress | Self::ReadModelWithTrials | Self::Tls(_) => ErrorKind::Invalid,
            Self::Unreachable { .. } => ErrorKind::Unavailable,
            Self::Refused(Refusal::Access(refusal)) => ErrorKind::Denied(*refusal),
            Self::Refused(_) => ErrorKind::Refused,
        }
    }
}

impl Classify for ClientError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::TimedOut(_) => ErrorKind::TimedOut,
            Self::UnknownNode(_) | Self::UnknownPartition(_) => ErrorKind::NotFound,
            Self::Trimmed { start, .. } => ErrorKind::Trimmed(*start),
            Self::AheadOfLog { .. } | Self::OtherCluster { .. } => ErrorKind::OtherLog,
            Self::Denied(refusal) => ErrorKind::Denied(*refusal),
            Self::Refused(_) => ErrorKind::Refused,
            Self::Closed => ErrorKind::Closed,
        }
    }
}

impl Classify for OperateError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Refused(
                OperatorRefusal::UnknownPartition { .. }
                | OperatorRefusal::UnknownLog { .. }
                | OperatorRefusal::UnknownConsumer { .. },
            ) => ErrorKind::NotFound,
            Self::Refused(
                OperatorRefusal::NotOwner | OperatorRefusal::NoCoordinator | OperatorRefusal::Busy,
            ) => ErrorKind::Unavailable,
            Self::Refused(_) | Self::TooLong(_) => ErrorKind::Refused,
            Self::Denied(refusal) => ErrorKind::Denied(*refusal),
            Self::TimedOut(_) => ErrorKind::TimedOut,
            Self::Closed => ErrorKind::Closed,
        }
    }
}

impl Classify for FeedError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::UnknownPartition(_) => ErrorKind::NotFound,
            Self::Trimmed { start, .. } => ErrorKind::Trimmed(*start),
            Self::AheadOfLog { .. } | Self::OtherLog { .. } => ErrorKind::OtherLog,
            Self::TimedOut(_) => ErrorKind::TimedOut,
            Self::Failed(_) => ErrorKind::Failed,
            Self::Closed => ErrorKind::Closed,
        }
    }
}

impl Classify for FetchError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::NotCommitted { .. } | Self::UnknownPartition(_) => ErrorKind::NotFound,
            Self::Trimmed { start, .. } => ErrorKind::Trimmed(*start),
            Self::Failed(_) => ErrorKind::Unavailable,
            Self::TimedOut(_) => ErrorKind::TimedOut,
            Self::Closed => ErrorKind::Closed,
        }
    }
}
