//! Translates between the client's public types and those of `waltz-workers`, which can't depend on the client.

use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::wire::AppendRefusal;
use waltz_workers::results::AttemptError;
use waltz_workers::{
    AppendOutcome, DatabaseCheck, FeedPosition, Page, Problem, Request, Unreadable,
};

use super::{JobError, WorkerError};
use crate::connection::mark_checks::Checked;
use crate::connection::watches::FeedPlace;
use crate::reading::search::History;
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, RefusedAppend};
use crate::values::transaction::Transaction;

pub(crate) fn append_request(Request { draft, reserved_label }: Request) -> AppendRequest {
    AppendRequest { draft, reserved_label, ..AppendRequest::default() }.forwarded()
}

/// Leaves out the request's mark, timeout and retries, because the worker chooses those for a whole group.
pub(super) fn request(AppendRequest { draft, reserved_label, .. }: AppendRequest) -> Request {
    Request { draft, reserved_label }
}

pub(super) fn page(history: History) -> Page {
    let records = history.transactions.into_iter().map(Transaction::into_record).collect();
    Page { records, upto: history.mark }
}

pub(super) fn feed_position(
    FeedPlace { applied, rewinds, is_behind, .. }: FeedPlace,
) -> FeedPosition {
    FeedPosition { applied, rewinds, is_behind }
}

pub(super) fn database_check(checked: Checked) -> DatabaseCheck {
    match checked {
        Checked::Done => DatabaseCheck::Done,
        Checked::Unsupported => DatabaseCheck::Unsupported,
        Checked::Failed => DatabaseCheck::Failed,
    }
}

/// Whether a smaller record might be accepted.
pub(super) fn is_unfit(error: &AppendError) -> bool {
    matches!(
        error,
        AppendError::Refused(
            RefusedAppend::Record(_)
                | RefusedAppend::Invalid(_)
                | RefusedAppend::TooLarge(_)
                | RefusedAppend::Server(AppendRefusal::OverLimit(_))
        )
    )
}

pub(super) fn append_outcome(appended: &Result<TransactionId, AppendError>) -> AppendOutcome {
    match appended {
        Ok(id) => AppendOutcome::Committed(*id),
        Err(AppendError::Conflict { id, .. }) => AppendOutcome::Conflict(*id),
        Err(AppendError::InDoubt(_) | AppendError::Abandoned) => AppendOutcome::InDoubt,
        Err(error) if is_unfit(error) => AppendOutcome::Unfit(error.to_string()),
        Err(_) => AppendOutcome::Failed,
    }
}

pub(super) fn job_error(error: AttemptError) -> JobError {
    match error {
        AttemptError::Lost => JobError::Lost,
        AttemptError::Conflict(rival) => JobError::Conflict(rival),
        AttemptError::Stale(error) => JobError::Stale(error),
        AttemptError::Refused(reason) => JobError::Refused(reason),
        AttemptError::Unreadable(error) => JobError::Unreadable(error),
        AttemptError::InDoubt => JobError::InDoubt,
    }
}

pub(super) fn problem(partition: PartitionId, problem: Problem) -> WorkerError {
    match problem {
        Problem::Outdated(id) => WorkerError::Outdated { partition, id },
        Problem::UnreadableChange(id) => WorkerError::UnreadableChange { partition, id },
        Problem::OldKey(id) => WorkerError::OldKey { partition, id },
        Problem::ClockStuck => WorkerError::ClockStuck(partition),
    }
}

pub(crate) fn unreadable(
    partition: PartitionId,
    Unreadable { id, reason }: Unreadable,
) -> WorkerError {
    WorkerError::Unreadable { partition, id, reason }
}

#[cfg(test)]
mod tests {
    use waltz_workers::queue::format;

    use crate::values::{envelope, import_labels, shared_group};

    /// The client needs these names also when it is built without workers, so both crates have them.
    #[test]
    fn the_client_and_the_workers_use_the_same_events_and_labels() {
        assert_eq!(envelope::TIMER, format::TIMER);
        assert_eq!(envelope::CANCELLATION, format::CANCELLATION);
        assert_eq!(envelope::MESSAGE, format::MESSAGE);
        assert_eq!(import_labels::IMPORT_LABEL, format::IMPORT_LABEL);
        assert_eq!(import_labels::JOB_LABEL, format::IMPORT_JOB_LABEL);
        assert_eq!(shared_group::PART_LABEL, format::PART_LABEL);
    }
}
