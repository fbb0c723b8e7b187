//! The messages that handles send to the driver, and the state that both share.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, oneshot, watch};
use tracing::Span;
use waltz_core::client::{
    Answer, CallId, Conflict, Draft, InDoubt, NodeQuestion, Partitions, Patience, Unanswered,
};
use waltz_core::id::{ClusterKey, LogId, Mark, NodeId, PartitionId, TransactionId};
use waltz_core::query::Search;
use waltz_core::wire::OperatorRequest;

use crate::context::{TransactionContext, compute};
use crate::error::{AppendError, CallbackError, ClientEnd, FetchError, Outcome, SubmitError};
use crate::feed::Begun;
use crate::queue::CallSender;
use crate::standstill::Standstills;
use crate::telemetry::Telemetry;
use crate::waiter::Waiter;
use crate::watches::Watches;

/// A call of a handle.
pub(crate) enum Call {
    Submit {
        call: CallId,
        partition: PartitionId,
        patience: Patience,
        submission: Submitted,
    },
    Append {
        call: CallId,
        partition: PartitionId,
        draft: Draft,
        at: Option<Mark>,
        patience: Patience,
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
    pub(crate) waiter: Waiter<Outcome>,
    pub(crate) span: Span,
}

/// The end of an append. Its error is boxed, as every append under way has room for one.
pub(crate) type AppendEnd = Result<TransactionId, Box<AppendError>>;

/// An append that was called, with its waiter.
pub(crate) struct Appended {
    pub(crate) waiter: Waiter<AppendEnd>,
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
        self.waiter.end(Err(Box::new(error)));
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
    pub(crate) standstills: Standstills,
    /// The locks whose changes somebody waits for.
    pub(crate) watches: Watches,
    /// Why the client has ended, once it has.
    pub(crate) end: watch::Sender<Option<ClientEnd>>,
    pub(crate) telemetry: Telemetry,
    /// Numbers calls.
    calls: AtomicU64,
    held: Mutex<Held>,
    max_pending: usize,
    max_pending_bytes: usize,
    /// Told, one at a time, that a call gave its room back.
    freed: Notify,
    /// How many wait for that.
    waiting: AtomicUsize,
}

/// The room that pending calls take.
#[derive(Debug, Default)]
struct Held {
    calls: usize,
    bytes: usize,
}

impl Shared {
    pub(crate) fn new(
        max_pending: usize,
        max_pending_bytes: usize,
        telemetry: Telemetry,
    ) -> Arc<Self> {
        Arc::new(Self {
            partitions: AtomicU32::new(0),
            cluster: OnceLock::new(),
            log: OnceLock::new(),
            spent: AtomicBool::new(false),
            marks: HighWaterMarks::default(),
            standstills: Standstills::default(),
            watches: Watches::default(),
            end: watch::Sender::new(None),
            telemetry,
            calls: AtomicU64::new(0),
            held: Mutex::default(),
            max_pending,
            max_pending_bytes,
            freed: Notify::new(),
            waiting: AtomicUsize::new(0),
        })
    }

    /// The name of the next call.
    pub(crate) fn next_call(&self) -> CallId {
        CallId(self.calls.fetch_add(1, Ordering::Relaxed))
    }

    /// Room for one more call that holds so many bytes; `Err`: how many are pending. Who gets none
    /// takes none either, not even for a moment: another one would wait for it and never be told.
    pub(crate) fn permit(self: &Arc<Self>, bytes: usize) -> Result<Permit, usize> {
        let mut held = self.held();
        let bytes_then = held.bytes.saturating_add(bytes);
        if held.calls >= self.max_pending || bytes_then > self.max_pending_bytes {
            return Err(held.calls);
        }
        *held = Held { calls: held.calls + 1, bytes: bytes_then };
        drop(held);
        self.telemetry.pending.increment(1);
        Ok(Permit { shared: Some(self.clone()), bytes })
    }

    /// Gives the room of many calls back at once.
    pub(crate) fn free_all(&self, permits: impl Iterator<Item = Permit>) {
        let mut freed = Held::default();
        for mut permit in permits {
            permit.shared = None;
            freed = Held { calls: freed.calls + 1, bytes: freed.bytes + permit.bytes };
        }
        if freed.calls > 0 {
            self.free(&freed);
        }
    }

    fn free(&self, freed: &Held) {
        self.telemetry.pending.decrement(freed.calls as f64);
        let mut held = self.held();
        *held = Held { calls: held.calls - freed.calls, bytes: held.bytes - freed.bytes };
        drop(held);
        // Whoever has found no room was counted before it took the lock.
        for _ in 0..freed.calls.min(self.waiting.load(Ordering::Relaxed)) {
            self.freed.notify_one();
        }
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many calls have not ended.
    pub(crate) fn pending(&self) -> usize {
        self.held().calls
    }

    /// As [`Self::permit`], once there is room; `Err` where there never will be.
    ///
    /// Whoever holds room gives it back in the end, and wakes one who waits. One that finds too
    /// little waits again: what stands in its way is held, and will be given back, too.
    pub(crate) async fn room(self: &Arc<Self>, bytes: usize) -> Result<Permit, usize> {
        if self.max_pending == 0 || bytes > self.max_pending_bytes {
            return self.permit(bytes);
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _counted = Counted(&self.waiting);
        loop {
            let mut freed = pin!(self.freed.notified());
            // From here on nothing that is freed is missed.
            freed.as_mut().enable();
            if let Ok(permit) = self.permit(bytes) {
                return Ok(permit);
            }
            freed.await;
        }
    }
}

/// One of those who wait for room.
struct Counted<'a>(&'a AtomicUsize);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Shared {
    /// Whoever has room keeps this alive, so all of it was given back.
    fn drop(&mut self) {
        let Held { calls, bytes } = *self.held();
        debug_assert_eq!((calls, bytes), (0, 0), "pending calls and their bytes");
    }
}

/// Room that a pending call takes, until it ends.
#[derive(Debug)]
pub(crate) struct Permit {
    /// `None` once it is given back with others.
    shared: Option<Arc<Shared>>,
    bytes: usize,
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(shared) = &self.shared {
            shared.free(&Held { calls: 1, bytes: self.bytes });
        }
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
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;

    #[test]
    fn pending_calls_are_bounded_in_number_and_bytes() {
        let shared = Shared::new(2, 100, Telemetry::silent());
        let first = shared.permit(60).expect("room");
        assert_eq!(shared.permit(60).expect_err("too many bytes"), 1);
        let second = shared.permit(40).expect("room");
        assert_eq!(shared.permit(0).expect_err("too many"), 2);
        drop((first, second));
        assert!(shared.permit(100).is_ok(), "ended calls give their room back");
    }

    async fn is_pending<F: Future>(mut future: Pin<&mut F>) -> bool {
        poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx).is_pending())).await
    }

    #[tokio::test]
    async fn who_waits_for_room_gets_it_in_turn() {
        let shared = Shared::new(2, 100, Telemetry::silent());
        let first = shared.permit(60).expect("room");
        let second = shared.permit(10).expect("room");
        let (mut large, mut small) = (Box::pin(shared.room(90)), Box::pin(shared.room(20)));
        assert!(is_pending(large.as_mut()).await && is_pending(small.as_mut()).await);
        drop(second);
        assert!(is_pending(large.as_mut()).await, "too little for it");
        drop(first);
        let small = small.await.expect("room");
        drop(small);
        let large = large.await.expect("room");
        assert_eq!(shared.room(101).await.expect_err("never"), 1);
        drop(large);
    }

    #[tokio::test]
    async fn room_that_is_given_back_together_lets_as_many_go_on() {
        let shared = Shared::new(3, 100, Telemetry::silent());
        let permits = [(); 3].map(|()| shared.permit(10).expect("room"));
        let mut waiting = [(); 3].map(|()| Box::pin(shared.room(30)));
        for one in &mut waiting {
            assert!(is_pending(one.as_mut()).await);
        }
        shared.free_all(permits.into_iter());
        let mut permits = Vec::new();
        for one in waiting {
            permits.push(one.await.expect("room"));
        }
        assert_eq!((shared.pending(), shared.waiting.load(Ordering::Relaxed)), (3, 0));
    }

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
