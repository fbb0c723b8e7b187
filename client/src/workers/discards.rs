//! Logs and counts the results that are not committed. Their handlers may have called other systems, and the log has no
//! record of those calls.

use std::fmt;

use waltz_protocol::id::{PartitionId, TransactionId};

use super::JobError;
use super::engine::{Engine, State};
use crate::connection::telemetry::Count;

/// Why a result is not committed.
#[derive(Debug)]
pub(super) enum Discard {
    Error(JobError),
    /// The result's request name is already in the log.
    Repeated,
}

impl Discard {
    /// A repeated result completes its job, and a refused one is recorded like any other failure. All others are lost.
    pub(super) fn is_loss(&self) -> bool {
        !matches!(self, Self::Repeated | Self::Error(JobError::Refused(_)))
    }
}

impl fmt::Display for Discard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Repeated => write!(f, "because its request name is already in the log"),
            Self::Error(JobError::Lost) => write!(f, "because its attempt had lost the job"),
            Self::Error(JobError::Conflict(rival)) => write!(
                f,
                "because it conflicts with transaction {rival}; a handler that calls another system should end with a final decision"
            ),
            Self::Error(JobError::Stale(error)) => {
                write!(f, "because its snapshot was stale: {error}")
            }
            Self::Error(JobError::Refused(error)) => write!(f, "because it was refused: {error}"),
            Self::Error(JobError::InDoubt) => {
                write!(f, "unless it has reached the log; the worker got no answer")
            }
        }
    }
}

impl State {
    /// Remembers a discard for the result of a close. Call it under the same lock that takes the discard from its
    /// member, so that a close on another thread finds it in one of the two places.
    pub(super) fn note_discard(&mut self, why: &Discard) {
        self.has_discarded_while_closing |= self.is_closing && why.is_loss();
    }
}

impl Engine {
    pub(super) fn report_discard(&self, partition: PartitionId, job: TransactionId, why: &Discard) {
        self.client.shared.telemetry.add(Count::DiscardedResults, 1);
        let worker = &self.name.text;
        let partition = partition.0;
        tracing::warn!(worker, "job {partition}/{job}: a result is discarded, {why}");
    }
}
