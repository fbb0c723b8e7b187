//! The messages of a trial, in which decisions are applied to a database before they are appended
//! (`docs/contributing/trials.md`).

use std::time::Duration;

use waltz_protocol::id::{Mark, TransactionId};

use crate::call::{CallId, Conflict, Draft};
use crate::events::EventHash;

/// What the database's side of a trial asks of the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TrialRequest {
    /// Asks whether a decision is waiting that may join the trial.
    HasNext,
    /// Reports that the partition's row is locked at this mark. The reply is `No`, or `Decided` with the committed
    /// records that the trial has to apply before its decisions.
    Start {
        mark: Mark,
        /// If the trial reads a snapshot, that was taken at least this long after the latest `HasNext`. Later calls
        /// can't join, because they might miss what their callers have written.
        snapshot_after: Option<Duration>,
    },
    /// Reports that the records from `Start` have to be applied as an ordinary batch.
    Defer,
    /// Executes the next decision. The reply is `Decided` or `Interrupted`.
    Decide,
    /// Reports a transient failure, and asks whether the latest decision has caused too many and must be rejected.
    Suspect,
    /// Discards all decisions of the trial, which are then executed again.
    Restart,
    /// Appends the trial's records, or goes on waiting after `Pending`. The reply is `Commit`, `Pending` or `No`.
    ///
    /// It is `Decided` if the log has committed the records, but the tried rows are not what applying it gives. The trial
    /// may then undo all its rows, apply the log's records, and ask again.
    Append,
    /// Reports that the database has committed up to this mark.
    Committed(Mark),
    /// Reports that the latest decision has failed in a transaction that it shares with others. If the reply is `Yes`, the
    /// trial has to [restart](Self::Restart), and the decision gets one of its own. Otherwise the failure is final.
    RetryAlone,
    /// Asks for an event that the trial's mark passes without applying it, and that it has not asked about yet. The reply
    /// is `Event` or `No`.
    NextPassedEvent,
}

/// The client's reply to a [`TrialRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TrialReply {
    Yes,
    No,
    /// The application has to apply `count` records, and the mark is expected at `end`.
    Decided {
        count: usize,
        end: Mark,
    },
    /// The decision was evicted or has left the trial, and may still be using the connection.
    Interrupted,
    /// The trial's rows are what applying the log up to this mark would give.
    Commit(Mark),
    /// The log has not answered yet. The trial may ask again, or roll back and leave the records to the feed.
    Pending,
    Event(EventHash),
}

/// The records of a trial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrialAppend {
    /// The mark at which the trial began.
    pub at: Mark,
    pub drafts: Vec<(CallId, Draft)>,
    /// Whether a conflict or a refusal may be due to another decision, so that it must not fail any call.
    pub is_shared: bool,
}

/// What the log has done with a [`TrialAppend`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrialVerdict {
    /// The last record has this id.
    Committed(TransactionId),
    Conflict(Conflict),
    Refused,
    /// The records were not sent, were lost, or are in doubt.
    Unconfirmed,
}
