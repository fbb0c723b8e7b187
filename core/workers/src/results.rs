//! What a handler produces, and what can become of it.

use std::fmt;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::record::{Draft, Labels, RecordView};
use waltz_protocol::time::WallTime;

use crate::planted::WorkerBug;
use crate::queue::definitions::Definitions;
use crate::queue::format::{
    CANCELLATION, DELIVERY, LONGEST_DELAY, MESSAGE, Name, Origin, TIMER, timer_deadline,
};
use crate::record::{AppendOutcome, Request};

/// Returns the idempotency key of a job. It is the same in every attempt and after a restore.
pub fn job_id(
    name: &Name,
    partition: PartitionId,
    job: &RecordView<'_>,
    definitions: &Definitions,
    planted: Planted,
) -> String {
    // A restore can deliver a message again as another transaction, so the id comes from the message itself.
    let has_origin = job.labels().event() == Some(DELIVERY)
        && definitions.is_upgraded_at(job.id())
        && !planted.has(WorkerBug::MessageIdFromDelivery);
    let origin = job.labels().get("from").filter(|_| has_origin).and_then(Origin::parse);
    // The salt tells transactions apart that have the same id in different logs or forks.
    let (partition, id, salt) = match origin {
        Some(Origin { partition, sent, .. }) => (partition, sent.id, sent.time.0),
        None => {
            let time = job.time().unwrap_or_default();
            (partition, job.id(), job.req_id().client.0 ^ time.0)
        }
    };
    format!("{}-{}-{}-{salt:016x}", name.text, partition.0, id.0)
}

/// How an attempt has ended.
#[derive(Debug)]
pub enum Outcome {
    Done(Box<Output>),
    /// The handler has failed with this error, which stays out of the log.
    Failed(String),
    /// The worker itself has failed the attempt. The log stores this reason.
    Aborted(String),
    /// The handler has read a stale snapshot. The job runs again, as after a conflict.
    Stale(String),
    /// The handler says that no retry can help.
    FinalFailure(String),
    /// The job has met a change that this process can't read. It waits, and uses no attempt.
    Unreadable(String),
    /// The worker itself knows that no retry can help. The log stores this reason.
    Hopeless(String),
}

/// One source of a job's result: what the handler has returned, or its decisions on entities.
#[derive(Debug, Default)]
pub struct ResultPart {
    pub request: Option<Request>,
    pub unless: Option<Query>,
    /// The mark of the state that it was computed from, if it declares one.
    pub at: Option<Mark>,
}

/// A job's result.
#[derive(Debug, Clone, Default)]
pub struct Output {
    pub request: Option<Request>,
    pub unless: Option<Query>,
    /// The result's locks and conditions are checked against this mark.
    pub read_at: Mark,
    /// The lock of the job's timer, which makes the result conflict with a cancellation.
    pub timer: Option<LockId>,
    /// Whether the application's client commits it, and not the member. Without a request, it stands for a final decision.
    pub is_submitted: bool,
    /// Where the job goes on, if this is the result of a [part](crate::parts) that is not the last one.
    pub next_part: Option<usize>,
}

impl Output {
    /// Combines the parts of the result of an attempt, whose handler began with the application at `began_at`.
    pub fn new(
        name: &Name,
        job: &RecordView<'_>,
        began_at: Mark,
        returned: ResultPart,
        entities: ResultPart,
        planted: Planted,
    ) -> Self {
        let handler_mark = returned.at.map_or(began_at, |at| at.min(began_at));
        let handler_can_conflict = returned.unless.is_some()
            || returned.request.as_ref().is_some_and(Request::has_checked_locks);
        let read_at = match entities.at {
            None => handler_mark,
            Some(_) if planted.has(WorkerBug::JobChangesStaleEntity) => {
                Mark::before(TransactionId(u64::MAX))
            }
            Some(at) if handler_can_conflict => at.min(handler_mark),
            // The entities were read after the attempt began. Changes in between are no reason to run it again.
            Some(at) => at,
        };
        let labels = job.labels();
        let timer = labels.get("key").filter(|_| labels.event() == Some(TIMER));
        let requests = entities.request.into_iter().chain(returned.request);
        Self {
            request: requests.reduce(Request::followed_by),
            unless: returned.unless.into_iter().chain(entities.unless).reduce(Query::or),
            read_at,
            timer: timer.map(|key| name.timer_lock(key).id()),
            is_submitted: false,
            next_part: None,
        }
    }

    /// A conditional result has a mark and conflicts of its own, so it can't share an append with other results.
    pub fn is_conditional(&self) -> bool {
        self.unless.is_some() || self.request.as_ref().is_some_and(Request::has_checked_locks)
    }

    /// Whether the result needs a progress record of its own.
    pub(crate) fn is_sent_alone(&self) -> bool {
        self.is_conditional() || self.next_part.is_some()
    }

    /// Whether a client that tries its decisions in the database has to submit this result, so that it is tried too.
    pub fn needs_trial(&self, planted: Planted) -> bool {
        self.request.is_some() && !planted.has(WorkerBug::SkipResultTrial)
    }

    /// The mark that a submission has to declare for this result. Its own mark is newer than what the handler has read.
    pub fn declared_mark(&self, planted: Planted) -> Option<Mark> {
        let is_needed =
            self.is_conditional() && !planted.has(WorkerBug::TriedResultIgnoresHandlerMark);
        is_needed.then_some(self.read_at)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.request.as_ref().map_or(0, |it| it.draft.data_bytes())
    }
}

/// Checks the timers and messages in a job's result. `now` is called only for a timer.
///
/// # Errors
/// Why one of them could never run.
pub fn check_result(result: &Draft, now: impl Fn() -> WallTime) -> Result<(), &'static str> {
    result.members().try_for_each(|record| check_record(&record.labels, &now))
}

fn check_record(labels: &Labels, now: impl Fn() -> WallTime) -> Result<(), &'static str> {
    let delay =
        |now| Some(timer_deadline(|name| labels.get(name), Some(now))?.0.saturating_sub(now.0));
    match labels.event() {
        Some(TIMER | MESSAGE | CANCELLATION) if labels.get("key").is_none() => {
            Err("it has a timer or message without the label `key`")
        }
        Some(TIMER) if delay(now()).is_none_or(|delay| delay > LONGEST_DELAY) => {
            Err("it has a timer without a valid deadline within 1,000 years")
        }
        Some(MESSAGE) if labels.get("to").is_none_or(|to| to.parse::<u32>().is_err()) => {
            Err("it has a message without a valid destination")
        }
        _ => Ok(()),
    }
}

/// How the submission of a result has ended.
#[derive(Debug)]
pub enum Verdict {
    /// It is committed, has a conflict, or is in doubt.
    Sent(AppendOutcome),
    /// The final decision has nothing to append.
    Declined,
    /// The result's request name is already in the log.
    Repeated,
    /// The database has refused the result, or the final decision has failed.
    Refused(String),
    /// The final decision has failed, and says that no retry can help.
    Hopeless(String),
    /// The final decision has broken a rule of the client's gate, which parks the job.
    BrokeRule(String),
    /// The final decision has met a change that this process can't read.
    Unreadable(String),
    /// The attempt no longer has its job.
    Lost,
}

/// Why the outcome of an attempt was not recorded. The client's `JobError` describes each case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AttemptError {
    Lost,
    Conflict(TransactionId),
    Stale(String),
    Refused(String),
    Unreadable(String),
    InDoubt,
}

/// The error of an attempt whose result was refused.
pub fn refusal_text(reason: &str) -> String {
    format!("the job's result was refused: {reason}")
}

/// Why a result is not committed. Each case is logged, because the handler may have called other systems and the log has
/// no record of those calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Discard {
    Error(AttemptError),
    /// The result's request name is already in the log.
    Repeated,
}

impl Discard {
    /// A repeated result completes its job, and a refused one is recorded like any other failure. All others are lost.
    pub(crate) fn is_loss(&self) -> bool {
        !matches!(self, Self::Repeated | Self::Error(AttemptError::Refused(_)))
    }
}

impl fmt::Display for Discard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Repeated => write!(f, "because its request name is already in the log"),
            Self::Error(AttemptError::Lost) => write!(f, "because its attempt had lost the job"),
            Self::Error(AttemptError::Conflict(rival)) => write!(
                f,
                "because it conflicts with transaction {rival}; a handler that calls another system should end with a final decision"
            ),
            Self::Error(AttemptError::Stale(error)) => {
                write!(f, "because its snapshot was stale: {error}")
            }
            Self::Error(AttemptError::Refused(error)) => {
                write!(f, "because it was refused: {error}")
            }
            Self::Error(AttemptError::Unreadable(error)) => {
                write!(f, "because its final decision has met an unreadable change: {error}")
            }
            Self::Error(AttemptError::InDoubt) => {
                write!(f, "unless it has reached the log; the worker got no answer")
            }
        }
    }
}
