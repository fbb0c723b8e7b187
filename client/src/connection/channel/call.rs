//! The messages that `Client` handles send to the driver task.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tracing::Span;
use waltz_core_client::{
    Answer, CallId, CallLimits, Draft, InDoubt, NodeQuestion, Partitions, Unanswered,
};
use waltz_protocol::id::{Mark, NodeId, PartitionId, TransactionId};
use waltz_protocol::search::Search;
use waltz_protocol::wire::OperatorRequest;

use crate::connection::channel::queue::{CallReceiver, CallSender, WeakCallSender};
use crate::connection::channel::waiter::{End, Waiter};
use crate::connection::dynamic::{AnyCallbacks, AnyContext, Boxed};
use crate::values::context::SubmitOptions;
use crate::values::error::{AppendError, FeedError, FetchError};
use crate::values::gate::Gate;
use crate::values::transaction::{Fetch, Fetching};

/// A request from a `Client` handle to the driver.
pub(crate) enum Call {
    Submit {
        partition: PartitionId,
        options: SubmitOptions,
        submission: Submitted,
    },
    Append {
        partition: PartitionId,
        draft: Draft,
        at: Option<Mark>,
        limits: CallLimits,
        append: Appended,
    },
    /// The handle of a call was dropped.
    Cancel {
        call: CallId,
    },
    /// Entities or workers need the records of the feed from now on.
    NeedRecords,
    /// A call waits until this mark is applied.
    Hurry(PartitionId, Mark),
    /// Tells the connected nodes the error of a failed job.
    #[cfg_attr(not(feature = "workers"), expect(dead_code, reason = "only workers have jobs"))]
    ReportJobError(waltz_protocol::wire::job_errors::JobErrorReport),
    /// Starts another client with the same configuration and no callbacks.
    Companion(
        waltz_protocol::id::ClientId,
        crate::connection::driver::CompanionScope,
        Box<crate::connection::driver::Handles>,
    ),
    /// Compares the database's stored mark with what was applied.
    CheckDatabase(PartitionId, crate::connection::mark_checks::CheckRequest),
    /// Starts a feed, which gets its own state machine and driver.
    Feed(Box<Begun>),
    Ask {
        question: Question,
        done: oneshot::Sender<Result<Answer, Unanswered>>,
    },
    /// A task for the client's runtime.
    Spawn(Boxed<'static, ()>),
    /// Signals `done` after `time` has passed on the client's runtime.
    Pause {
        time: Duration,
        done: oneshot::Sender<()>,
    },
    Close {
        done: oneshot::Sender<()>,
    },
}

/// A submitted context, with the channel for its outcome.
pub(crate) struct Submitted {
    pub(crate) context: Box<dyn AnyContext>,
    pub(crate) waiter: Waiter,
    pub(crate) span: Span,
    /// `None` for a context of the client itself.
    pub(crate) gate: Option<Gate>,
}

/// A pending append's outcome channel and tracing span.
pub(crate) struct Appended {
    pub(crate) waiter: Waiter,
    /// `None` if tracing is disabled. Boxed to keep this struct small.
    pub(crate) span: Option<Box<Span>>,
    /// Whether the application has made it, so that the metrics count it as a call.
    pub(crate) is_counted: bool,
}

impl Appended {
    /// Runs `say`, which emits a tracing event, in the append's span.
    pub(crate) fn trace(&self, say: impl FnOnce()) {
        match &self.span {
            Some(span) => span.in_scope(say),
            None => say(),
        }
    }

    /// Ends the append with an error: it has failed or is in doubt.
    pub(crate) fn fail(mut self, error: AppendError) {
        self.trace(|| match &error {
            AppendError::InDoubt(in_doubt) => tracing::debug!(%in_doubt, "in doubt"),
            error => tracing::debug!(%error, "failed"),
        });
        self.waiter.end(End::Append(Box::new(error)));
    }
}

pub(crate) enum Question {
    Flush,
    /// Resolves an attempt in doubt with this client's state machine, if that still can.
    Resolve(InDoubt),
    /// Resolves any client's attempt in doubt with a separate state machine.
    Seek(InDoubt),
    Fetch {
        partition: PartitionId,
        id: TransactionId,
    },
    Search {
        partition: PartitionId,
        search: Search,
        reads_archive: bool,
    },
    Describe {
        formed: bool,
    },
    AskNode {
        node: Option<NodeId>,
        question: NodeQuestion,
    },
    Operate(OperatorRequest),
    Choose(Partitions),
}

/// Sends a question to the driver before the future is polled. The answer is `Closed` if the driver has stopped.
pub(crate) fn ask(
    calls: &CallSender,
    question: Question,
) -> impl Future<Output = Result<Answer, Unanswered>> + use<> {
    let (done, answer) = oneshot::channel();
    // If the queue is closed, the call is dropped, which closes its reply channel.
    drop(calls.send(Call::Ask { question, done }));
    async { answer.await.unwrap_or(Err(Unanswered::Closed)) }
}

/// Fetches a whole record. The request is sent before the future is polled.
pub(crate) fn fetch(
    calls: &CallSender,
    partition: PartitionId,
    id: TransactionId,
) -> impl Future<Output = Result<Bytes, FetchError>> + use<> {
    let answer = ask(calls, Question::Fetch { partition, id });
    async move {
        match answer.await {
            Ok(Answer::Record(record)) => Ok(record),
            Ok(other) => unreachable!("a fetch is answered by a record, not {other:?}"),
            Err(why) => Err(FetchError::new(partition, id, why)),
        }
    }
}

/// The parameters with which the driver starts a new feed.
pub(crate) struct Begun {
    pub(crate) sources: Arc<dyn FeedSink>,
    pub(crate) partitions: Partitions,
    /// The name of the log to read, if it is not the client's own.
    pub(crate) of: Option<String>,
    pub(crate) headers: bool,
    pub(crate) until_now: bool,
    pub(crate) credit_bytes: Option<u32>,
    /// The search that finds the feed's backlog without a full scan.
    pub(crate) search: Option<Search>,
    pub(crate) calls: CallReceiver,
    pub(crate) weak: WeakCallSender,
}

/// Receives the transactions of a feed from the driver that runs it.
pub(crate) trait FeedSink: AnyCallbacks {
    /// Ends the feed after the transactions that were already delivered.
    fn end(&self, error: Option<FeedError>);

    /// Returns the task that runs beside the driver. It checks that the partitions exist, searches the `backlog`, and
    /// ends the feed at the current end of the log if `until_now` is set.
    fn task(
        self: Arc<Self>,
        calls: WeakCallSender,
        backlog: Option<(Search, Partitions)>,
        until_now: bool,
    ) -> Boxed<'static, ()>;
}

impl Fetch for WeakCallSender {
    fn fetch(&self, partition: PartitionId, id: TransactionId) -> Fetching<'_> {
        Box::pin(
            async move { fetch(&self.upgrade().ok_or(FetchError::Closed)?, partition, id).await },
        )
    }
}
