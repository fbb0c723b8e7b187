//! The errors of workers and jobs.

use thiserror::Error;
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_workers::results::refusal_text;

use super::registry::IsolatedJob;
use crate::entities::EntityError;
use crate::values::error::{
    AppendError, CallbackError, ClientError, FeedError, FetchError, OperateError,
};

/// Why a worker can't be opened, inspected or changed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// The options are invalid, or differ from those that the log records.
    #[error("{0}")]
    Invalid(String),
    /// There is no such worker or job.
    #[error("{0}")]
    NotFound(String),
    /// A record of the worker can't be decoded.
    #[error("the worker's transaction {id} in partition {partition} can't be read: {reason}")]
    Unreadable {
        /// The partition.
        partition: PartitionId,
        /// The transaction.
        id: TransactionId,
        /// What is wrong with it.
        reason: String,
    },
    /// An explicit trim has removed the worker's checkpoint.
    #[error(
        "partition {0} was trimmed beyond the worker's state, so its unfinished jobs and timers are unknown; restore the log. A worker with a new name would have no timers, and would run finished jobs again with new ids unless it starts at the end"
    )]
    StateTrimmed(PartitionId),
    /// Commit times never decrease, so they stand still after the nodes' clocks were set back.
    #[error(
        "the timers of partition {0} are late, because its commit time is ahead of the nodes' clocks and stands still; check those clocks"
    )]
    ClockStuck(PartitionId),
    /// This process has an earlier definition of the worker, and no newer process runs.
    #[error(
        "job {}/{id} waits for a newer process, because this one lacks its event; to go back to this definition for good, raise its version",
        partition.0
    )]
    Outdated {
        /// The partition.
        partition: PartitionId,
        /// The job's transaction.
        id: TransactionId,
    },
    /// A job has met a change of an entity that this process can't read, and no process that can read it runs.
    #[error(
        "job {}/{id} waits, because this process can't read one of its changes; deploy the release that wrote the change. If \
         no release can read it, repair the entity, or park and discard the job",
        partition.0
    )]
    UnreadableChange {
        /// The partition.
        partition: PartitionId,
        /// The job's transaction.
        id: TransactionId,
    },
    /// Jobs from after a change of the key wait for all earlier events, and one of those is parked.
    #[error(
        "all jobs since the worker's key was changed wait for the parked job {}/{id}; retry or discard it",
        partition.0
    )]
    OldKey {
        /// The partition.
        partition: PartitionId,
        /// The parked job's transaction.
        id: TransactionId,
    },
    /// A job runs alone, so that a further crash can be attributed to it. All other handlers of the client wait.
    #[error(
        "job {}/{id} of worker {worker:?} runs in isolation, because two processes have died while it ran; this process leaves other jobs to other processes until it ends",
        partition.0
    )]
    Isolated {
        /// The job's worker.
        worker: String,
        /// The partition.
        partition: PartitionId,
        /// The job's transaction.
        id: TransactionId,
    },
    /// The worker can't be removed, because one of its processes is alive or may be.
    #[error("{0}")]
    Running(String),
    /// [`Client::wait_for_jobs`](crate::Client::wait_for_jobs) found a job that has failed or does not finish.
    #[error("{0}")]
    Unfinished(String),
    /// The log can't be read.
    #[error(transparent)]
    Read(#[from] FeedError),
    /// A transaction can't be fetched.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// A record of the worker can't be appended.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The worker's consumers can't be changed.
    #[error("the worker's retention hold can't be changed: {0}")]
    Hold(#[from] OperateError),
    /// The cluster does not answer.
    #[error(transparent)]
    Cluster(#[from] ClientError),
}

impl WorkerError {
    /// Whether waiting for the cluster can't help.
    #[doc(hidden)]
    pub fn is_permanent(&self) -> bool {
        matches!(
            self,
            Self::Invalid(_)
                | Self::Unreadable { .. }
                | Self::StateTrimmed(_)
                | Self::Hold(OperateError::Denied(_))
        )
    }
}

impl From<IsolatedJob> for WorkerError {
    fn from(IsolatedJob { worker, partition, id }: IsolatedJob) -> Self {
        Self::Isolated { worker, partition, id }
    }
}

/// Return this error from a job's handler or final decision, or pass it to [`Job::fail_with`](super::Job::fail_with), if
/// no retry can help. The job's attempts are then used up. Unless the worker
/// [ends such jobs](super::Worker::run_with), it is parked at once, and later jobs of its key wait for it.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct FinalFailure(#[source] CallbackError);

impl FinalFailure {
    /// Creates the error from its reason, which admins see.
    pub fn new(reason: impl Into<CallbackError>) -> Self {
        Self(reason.into())
    }
}

/// How a binding reports that a job has met a change which its program can't read.
#[doc(hidden)]
#[derive(Debug, Error)]
#[error("{0}")]
pub struct UnreadableChange(#[source] pub CallbackError);

/// Whether an error, or one of its causes, says that this program can't read a change.
pub(super) fn is_unreadable(error: &CallbackError) -> bool {
    let first: &(dyn std::error::Error + 'static) = &**error;
    std::iter::successors(Some(first), |error| error.source()).any(|error| {
        error.is::<UnreadableChange>()
            || matches!(error.downcast_ref(), Some(EntityError::Unreadable { .. }))
    })
}

/// Tells the function that ends a job that the job's attempts are used up.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Exhaustion {
    /// The number of failed attempts, including those of this function.
    pub attempts: u32,
    /// The reason of the last failure, as the log stores it. It never has the text of the application's error.
    pub reason: String,
    /// Whether the handler's call to another system may have taken effect, or may still do so. This is always true,
    /// because a call can succeed although its attempt fails. Look the call up or undo it by the job's id.
    pub call_may_have_happened: bool,
}

impl Exhaustion {
    pub(super) fn new(attempts: u32, reason: String) -> Self {
        Self { attempts, reason, call_may_have_happened: true }
    }
}

/// Why the outcome of an attempt was not recorded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JobError {
    /// The attempt timed out, its timer was cancelled, the database went back, or another process took the job over.
    #[error(
        "this attempt no longer has the job: it timed out, was cancelled or was taken over; nothing was appended"
    )]
    Lost,
    /// A lock or condition of the result has a conflict. The job runs again. 16 conflicts in a row count as one
    /// failed attempt.
    #[error("the job's result conflicts with transaction {0}; the job will run again")]
    Conflict(TransactionId),
    /// The handler has failed with [`StaleSnapshot`](crate::errors::StaleSnapshot), which counts like a conflict.
    #[error("the job's snapshot was stale, so the job will run again: {0}")]
    Stale(String),
    /// The result can't be appended, for example because it is too large, the database has refused it in a trial, or the
    /// final decision has failed. The attempt counts as failed.
    #[error("{}", refusal_text(.0))]
    Refused(String),
    /// The job has met a change that this process can't read. It has used no attempt, and waits for a process that can.
    #[error("the job waits for a process that can read its changes: {0}")]
    Unreadable(String),
    /// The worker lost contact with the log. The job runs again unless its result was committed.
    #[error("the job's result may have been committed; if not, the job will run again")]
    InDoubt,
}
