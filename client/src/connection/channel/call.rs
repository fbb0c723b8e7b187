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
use crate::values::transaction::{Fetch, Fetching};

/// A call of a handle.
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
    /// Starts another client with the same configuration, no partitions and no callbacks.
    Companion(
        waltz_protocol::id::ClientId,
        crate::connection::driver::CompanionScope,
        Box<crate::connection::driver::Handles>,
    ),
    /// Compares the database's stored mark with what was applied.
    CheckDatabase(PartitionId, crate::connection::mark_checks::CheckRequest),
    /// A feed with a machine of its own.
    Feed(Box<Begun>),
    Ask {
        question: Question,
        done: oneshot::Sender<Result<Answer, Unanswered>>,
    },
    /// A task for the client's runtime.
    Spawn(Boxed<'static, ()>),
    /// Somebody wants to be told when so much time has passed.
    Pause {
        time: Duration,
        done: oneshot::Sender<()>,
    },
    Close {
        done: oneshot::Sender<()>,
    },
}

/// A submitted context, and who waits for it.
pub(crate) struct Submitted {
    pub(crate) context: Box<dyn AnyContext>,
    pub(crate) waiter: Waiter,
    pub(crate) span: Span,
}

/// An append that was called, with its waiter.
pub(crate) struct Appended {
    pub(crate) waiter: Waiter,
    /// `None` where nobody traces, which keeps this small.
    pub(crate) span: Option<Box<Span>>,
}

impl Appended {
    /// Says something of the append to whoever traces it.
    pub(crate) fn trace(&self, say: impl FnOnce()) {
        match &self.span {
            Some(span) => span.in_scope(say),
            None => say(),
        }
    }

    /// It has not been committed, or is not known to be.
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
    /// What became of an attempt, if this client can tell.
    Resolve(InDoubt),
    /// What became of an attempt of whatever client, by a machine that asks nothing else.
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

/// Asks the driver at once, before the future is polled. A driver that is gone counts as closed.
pub(crate) fn ask(
    calls: &CallSender,
    question: Question,
) -> impl Future<Output = Result<Answer, Unanswered>> + use<> {
    let (done, answer) = oneshot::channel();
    // A call that comes too late is dropped, which closes its channel.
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

/// The driver's part of a new feed.
pub(crate) struct Begun {
    pub(crate) sources: Arc<dyn FeedSink>,
    pub(crate) partitions: Partitions,
    /// The cluster's log, if it is not the client's own one.
    pub(crate) of: Option<String>,
    pub(crate) headers: bool,
    pub(crate) until_now: bool,
    pub(crate) needs_labels: bool,
    pub(crate) credit_bytes: Option<u32>,
    /// What finds its transactions without looking at all of them.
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
