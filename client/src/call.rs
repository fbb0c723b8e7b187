//! The messages that handles send to the driver, and the state that both share.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use tracing::Span;
use waltz_core::client::{
    Answer, CallId, CallLimits, Conflict, Draft, InDoubt, NodeQuestion, Partitions, Unanswered,
};
use waltz_core::id::{ClusterKey, LogId, Mark, NodeId, PartitionId, TransactionId};
use waltz_core::query::Search;
use waltz_core::wire::OperatorRequest;

use crate::applied::ProgressSignals;
use crate::context::{SubmitOptions, TransactionContext, compute};
use crate::error::{AppendError, CallbackError, ClientEnd, FetchError, SubmitError};
use crate::feed::Begun;
use crate::health::Monitor;
use crate::permits::{CallPermits, Taken};
use crate::queue::CallSender;
use crate::stall::Stalls;
use crate::telemetry::Telemetry;
use crate::waiter::{End, Waiter};
use crate::watches::Watches;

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
        patience: CallLimits,
        append: Appended,
    },
    /// The handle of a call was dropped.
    Cancel {
        call: CallId,
    },
    /// A feed with a machine of its own.
    Feed(Box<Begun>),
    Ask {
        question: Question,
        done: oneshot::Sender<Result<Answer, Unanswered>>,
    },
    /// A task for the client's runtime.
    Spawn(crate::driver::erased::Boxed<'static, ()>),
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

/// Asks the driver; a driver that is gone counts as closed.
pub(crate) async fn ask(calls: &CallSender, question: Question) -> Result<Answer, Unanswered> {
    let (done, answer) = oneshot::channel();
    calls.send(Call::Ask { question, done }).map_err(|_| Unanswered::Closed)?;
    answer.await.unwrap_or(Err(Unanswered::Closed))
}

/// Fetches a whole record.
pub(crate) async fn fetch(
    calls: &CallSender,
    partition: PartitionId,
    id: TransactionId,
) -> Result<Bytes, FetchError> {
    match ask(calls, Question::Fetch { partition, id }).await {
        Ok(Answer::Record(record)) => Ok(record),
        Ok(other) => unreachable!("a fetch is answered by a record, not {other:?}"),
        Err(why) => Err(FetchError::new(partition, id, why)),
    }
}

/// A context that computes; it comes back with what came of that.
pub(crate) trait Execution: Future<Output = (Box<dyn AnyContext>, Ran)> + Send {}

impl<F: Future<Output = (Box<dyn AnyContext>, Ran)> + Send> Execution for F {}

/// What an execution came to.
pub(crate) enum Ran {
    Append {
        draft: Draft,
        /// The mark of what the context has read, if it says so.
        at: Option<Mark>,
    },
    Ignored,
    Failed(CallbackError),
}

/// A context without its type.
pub(crate) trait AnyContext: Send {
    /// Computes the context's transaction at a mark of its partition.
    fn execute(self: Box<Self>, partition: PartitionId, at: Mark) -> Pin<Box<dyn Execution>>;
    fn on_completion(&mut self, committed: bool);
    fn on_application(&mut self);
    fn on_exception(&mut self, error: &SubmitError);
    fn on_lock_failure(&mut self, conflict: &Conflict);
    fn on_in_doubt(&mut self, in_doubt: &InDoubt);
}

/// Calls a context back. It is told what is so: a panic in it changes nothing, and is only logged.
pub(crate) fn tell(context: &mut dyn AnyContext, what: impl FnOnce(&mut dyn AnyContext)) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| what(context))) {
        let said = said_by(&*panic);
        tracing::error!("a transaction context panicked when it was called back: {said}");
    }
}

/// The text of a panic.
pub(crate) fn said_by(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("without a text")
}

impl<C: TransactionContext> AnyContext for C {
    fn execute(mut self: Box<Self>, partition: PartitionId, at: Mark) -> Pin<Box<dyn Execution>> {
        Box::pin(async move {
            let ran = match compute(&mut *self, partition, at).await {
                Ok(Some((draft, at))) => Ran::Append { draft, at },
                Ok(None) => Ran::Ignored,
                Err(error) => Ran::Failed(error),
            };
            (self as Box<dyn AnyContext>, ran)
        })
    }

    fn on_completion(&mut self, committed: bool) {
        TransactionContext::on_completion(self, committed);
    }

    fn on_application(&mut self) {
        TransactionContext::on_application(self);
    }

    fn on_exception(&mut self, error: &SubmitError) {
        TransactionContext::on_exception(self, error);
    }

    fn on_lock_failure(&mut self, conflict: &Conflict) {
        TransactionContext::on_lock_failure(self, conflict);
    }

    fn on_in_doubt(&mut self, in_doubt: &InDoubt) {
        TransactionContext::on_in_doubt(self, in_doubt);
    }
}

/// What handles read and the driver writes.
#[derive(Debug)]
pub(crate) struct Shared {
    /// How many partitions the cluster has.
    pub(crate) partitions: AtomicU32,
    /// Which cluster it is, once a node has answered.
    pub(crate) cluster: OnceLock<ClusterKey>,
    /// The number of its log, once a node has told it.
    pub(crate) log: OnceLock<LogId>,
    /// Whether another client would do what this one can't any more.
    pub(crate) spent: AtomicBool,
    /// What was applied of each mounted partition.
    pub(crate) marks: HighWaterMarks,
    /// What is not applied of them.
    pub(crate) standstills: Stalls,
    /// Wakes tasks that wait for a transaction to be applied.
    pub(crate) progress: ProgressSignals,
    pub(crate) monitor: Monitor,
    /// The locks whose changes somebody waits for.
    pub(crate) watches: Watches,
    /// Why the client has ended, once it has.
    pub(crate) end: watch::Sender<Option<ClientEnd>>,
    pub(crate) telemetry: Telemetry,
    pub(crate) room: Arc<CallPermits>,
}

impl Shared {
    pub(crate) fn new(
        max_pending: usize,
        max_pending_bytes: usize,
        telemetry: Telemetry,
    ) -> Arc<Self> {
        let most = Taken { calls: max_pending, bytes: max_pending_bytes };
        Arc::new(Self {
            partitions: AtomicU32::new(0),
            cluster: OnceLock::new(),
            log: OnceLock::new(),
            spent: AtomicBool::new(false),
            marks: HighWaterMarks::default(),
            standstills: Stalls::default(),
            progress: ProgressSignals::default(),
            monitor: Monitor::default(),
            watches: Watches::default(),
            end: watch::Sender::new(None),
            room: CallPermits::new(most, telemetry.pending.clone()),
            telemetry,
        })
    }
}

/// High-water marks of mounted partitions, readable from anywhere.
#[derive(Debug, Default)]
pub(crate) struct HighWaterMarks(RwLock<BTreeMap<PartitionId, Arc<AtomicU64>>>);

impl HighWaterMarks {
    pub(crate) fn of(&self, partition: PartitionId) -> Option<Mark> {
        let marks = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let count = marks.get(&partition)?.load(Ordering::Acquire);
        Some(Mark::before(TransactionId(count)))
    }

    /// The partitions that are mounted.
    pub(crate) fn partitions(&self) -> Vec<PartitionId> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).keys().copied().collect()
    }

    pub(crate) fn store(&self, partition: PartitionId, mark: Mark) {
        let marks = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(slot) = marks.get(&partition) {
            slot.store(mark.count(), Ordering::Release);
            return;
        }
        drop(marks);
        let mut marks = self.0.write().unwrap_or_else(PoisonError::into_inner);
        marks.insert(partition, Arc::new(AtomicU64::new(mark.count())));
    }

    pub(crate) fn remove(&self, partition: PartitionId) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).remove(&partition);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_known_while_mounted() {
        let marks = HighWaterMarks::default();
        let partition = PartitionId(3);
        assert_eq!(marks.of(partition), None);
        marks.store(partition, Mark::NONE);
        marks.store(partition, Mark::at(TransactionId(7)));
        assert_eq!(marks.of(partition), Some(Mark::at(TransactionId(7))));
        marks.remove(partition);
        assert_eq!(marks.of(partition), None);
    }
}
