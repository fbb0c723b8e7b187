//! The worker task of one partition, which runs the application's callbacks: it reads the database's mark and applies
//! committed transactions.
//!
//! For each committed context the order is: `on_completion(true)`, the transaction is applied,
//! the high-water mark moves, `on_application`.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use waltz_core_client::{Attachment, FeedStart, LogFork, NotApplied, Start};
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;
use waltz_runtime::Timer;

use super::context_slot::ContextSlot;
use super::{Event, in_words};
use crate::channel::call::Appended;
use crate::channel::permits::Taken;
use crate::channel::waiter::{End, Waiter};
use crate::erased::{AnyCallbacks, Fed};
use crate::error::FeedError;
use crate::interrupt::Interrupt;
use crate::shared::Shared;
use crate::stall::not_applied;
use crate::telemetry::{Count, PartitionTelemetry, Telemetry};
use crate::transaction::{Loader, Transaction};
#[cfg(feature = "workers")]
use crate::watches::Checked;

pub(crate) enum Work {
    Begin {
        attachment: Attachment,
    },
    Follow {
        attachment: Attachment,
        log: CreationId,
    },
    Apply {
        attachment: Attachment,
        runs: Vec<Run>,
        owned: Vec<Committed>,
    },
    Skip {
        attachment: Attachment,
        upto: Mark,
        owned: Vec<Committed>,
    },
    FollowFork {
        attachment: Attachment,
        fork: LogFork,
    },
    /// Compares the database's stored mark with what was applied.
    #[cfg(feature = "workers")]
    Check(tokio::sync::oneshot::Sender<Checked>),
    /// More was applied than is left after a fork.
    Forked(LogFork),
    /// The feed has ended for good.
    End(FeedError),
    Detach,
}

/// A committed call of this client whose transaction is not applied yet.
pub(crate) struct Committed {
    id: TransactionId,
    /// When it was called.
    since: Time,
    /// Whether the commit was traced, and told to the context.
    completed: bool,
    call: Owned,
}

pub(crate) enum Owned {
    Append(Appended),
    Context(Box<ContextSlot>),
}

pub(crate) struct Worker<T: Timer> {
    partition: PartitionId,
    callbacks: Arc<dyn AnyCallbacks>,
    shared: Arc<Shared>,
    loader: Option<Loader>,
    events: UnboundedSender<Event>,
    /// Ascending by id.
    committed: VecDeque<Committed>,
    batch: Vec<Transaction>,
    telemetry: PartitionTelemetry,
    /// Whether the next transaction was given, and not applied.
    stands_still: bool,
    timer: T,
}

impl<T: Timer> Worker<T> {
    pub(crate) fn new(
        partition: PartitionId,
        callbacks: Arc<dyn AnyCallbacks>,
        shared: Arc<Shared>,
        loader: Option<Loader>,
        events: UnboundedSender<Event>,
        timer: T,
    ) -> Self {
        let (committed, batch) = (VecDeque::new(), Vec::new());
        let telemetry = shared.telemetry.partition(partition);
        Self {
            partition,
            callbacks,
            shared,
            loader,
            events,
            committed,
            batch,
            telemetry,
            stands_still: false,
            timer,
        }
    }

    pub(crate) async fn run(mut self, mut works: UnboundedReceiver<Work>, interrupt: Interrupt) {
        let _guard = PanicGuard { partition: self.partition, events: self.events.clone() };
        interrupt.run(pin!(self.serve(&mut works))).await;
        // After an interrupt, the callers of queued batches still have to learn of their commits.
        while let Ok(work) = works.try_recv() {
            if let Work::Apply { owned, .. } | Work::Skip { owned, .. } = work {
                self.committed.extend(owned);
            }
        }
        self.detach();
    }

    async fn serve(&mut self, works: &mut UnboundedReceiver<Work>) {
        while let Some(work) = works.recv().await {
            match work {
                Work::Begin { attachment } => self.begin(attachment).await,
                Work::Follow { attachment, log } => {
                    let result = self.callbacks.follow(self.partition, log).await;
                    self.shared.watches.follow(self.partition, result.is_ok().then_some(log));
                    let result = result.map_err(|error| in_words(&error));
                    self.tell(Event::Followed { attachment, result });
                }
                Work::FollowFork { attachment, fork } => {
                    let result = self.callbacks.follow_fork(self.partition, &fork).await;
                    self.shared.watches.follow(self.partition, result.is_ok().then_some(fork.log));
                    let result = result.map_err(|error| in_words(&error));
                    self.tell(Event::Followed { attachment, result });
                }
                #[cfg(feature = "workers")]
                Work::Check(done) => _ = done.send(self.check().await),
                Work::Forked(fork) => self.callbacks.on_fork(self.partition, &fork),
                Work::Apply { attachment, runs, owned } => {
                    self.committed.extend(owned);
                    self.apply(attachment, &runs).await;
                }
                Work::Skip { attachment, upto, owned } => {
                    self.committed.extend(owned);
                    self.skip(attachment, upto);
                }
                Work::End(error) => self.callbacks.on_feed_end(self.partition, &error),
                Work::Detach => self.detach(),
            }
        }
    }

    async fn begin(&mut self, attachment: Attachment) {
        let start = self.callbacks.feed_start(self.partition).await;
        if let Ok(FeedStart { start: Start::After(mark), .. }) = &start {
            self.telemetry.high_water_mark.set(mark.count() as f64);
        }
        self.shared.watches.follow(self.partition, start.as_ref().ok().and_then(|start| start.log));
        self.tell(Event::Began { attachment, start: start.map_err(|error| in_words(&error)) });
    }

    #[cfg(feature = "workers")]
    async fn check(&mut self) -> Checked {
        let (partition, shared) = (self.partition, &self.shared);
        match self.callbacks.stored_mark(partition).await {
            Ok(None) => Checked::Unsupported,
            Ok(Some(stored)) => {
                if shared.marks.of(partition) > Some(stored) {
                    shared.watches.went_back(partition);
                }
                Checked::Done
            }
            Err(error) => {
                tracing::warn!(%partition, %error, "jobs wait, because the database's mark can't be read");
                Checked::Failed
            }
        }
    }

    async fn apply(&mut self, attachment: Attachment, runs: &[Run]) {
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else { return };
        let (first, last) = (first.first, last.last());
        for committed in self.committed.iter_mut().take_while(|one| last.includes(one.id)) {
            committed.complete();
        }
        let began = self.timer.now();
        let fed = Fed { partition: self.partition, runs, loader: self.loader.as_ref() };
        let (applied, result) = {
            let mut applying = pin!(self.callbacks.apply(fed, &mut self.batch));
            poll_fn(|cx| {
                let applied = applying.as_mut().poll(cx);
                if applied.is_pending() {
                    report_overdue(&mut self.committed, &self.shared, &mut self.timer, cx);
                }
                applied
            })
            .await
        };
        let ended = self.timer.now();
        let applied = match result {
            Ok(()) => (last.count() - first.0) as usize,
            Err(_) => applied.min(self.batch.len() - 1),
        };
        let mark = Mark::before(TransactionId(first.0 + applied as u64));
        let runs: Vec<_> = runs.iter().filter_map(|run| run.slice(first, mark)).collect();
        self.shared.watches.applied(self.partition, &runs, self.loader.is_none());
        self.shared.marks.store(self.partition, mark);
        let failure = result.as_ref().err().map(not_applied);
        if matches!(failure, Some(NotApplied::WentBack(_))) {
            self.shared.watches.went_back(self.partition);
        }
        #[cfg(feature = "workers")]
        self.shared.taps.applied(
            self.partition,
            mark,
            if self.loader.is_none() { &runs } else { &[] },
        );
        self.telemetry.high_water_mark.set(mark.count() as f64);
        self.count(&runs, matches!(failure, Some(NotApplied::Failed(_))));
        self.stand_still(mark, failure.as_ref());
        self.shared.telemetry.applies.record(ended - began);
        self.settle(ended, mark, last);
        if let (Err(error), Some(NotApplied::Failed(_))) = (&result, &failure) {
            let (partition, failed) = (self.partition, &self.batch[applied]);
            self.callbacks.uncaught_exception(failed, error);
            let id = failed.id();
            let telemetry = &self.shared.telemetry;
            telemetry
                .say(|| format!("partition {partition}: transaction {id} fails to apply: {error}"));
        }
        self.batch.clear();
        self.finish_batch(attachment, mark, failure);
    }

    /// Advances the high-water mark over transactions that the callbacks would ignore.
    fn skip(&mut self, attachment: Attachment, mark: Mark) {
        self.committed.iter_mut().for_each(Committed::complete);
        let before = self.shared.watches.skipped(self.partition, mark);
        self.shared.marks.store(self.partition, mark);
        self.telemetry.high_water_mark.set(mark.count() as f64);
        self.shared
            .telemetry
            .add(Count::AppliedTransactions, mark.count().saturating_sub(before.count()));
        #[cfg(feature = "workers")]
        self.shared.taps.applied(self.partition, mark, &[]);
        self.settle(self.timer.now(), mark, mark);
        self.finish_batch(attachment, mark, None);
    }

    fn finish_batch(&mut self, attachment: Attachment, mark: Mark, failure: Option<NotApplied>) {
        self.tell(Event::Applied { attachment, mark, failure });
        // Only now: a context that a caller submits next would be executed at the former mark, and then again.
        while let Some(mut committed) = self.committed.pop_front_if(|one| mark.includes(one.id)) {
            committed.tell();
        }
    }

    /// Tells health checks and metrics whether the transaction after a mark is applied, if it is there.
    fn stand_still(&mut self, mark: Mark, failure: Option<&NotApplied>) {
        if failure.is_none() && !self.stands_still {
            return;
        }
        let left = matches!(failure, Some(NotApplied::LeftToNewer(_)));
        self.telemetry.left_to_newer.set(f64::from(u8::from(left)));
        self.stands_still = failure.is_some();
        self.shared.standstills.set(self.partition, failure.map(|why| why.said_of(mark.next())));
    }

    /// Counts what came of the batch.
    fn count(&self, applied: &[Run], failed: bool) {
        let telemetry = &self.shared.telemetry;
        let bytes: usize = applied.iter().map(Run::plain_bytes).sum();
        let count = applied.iter().map(|run| u64::from(run.count)).sum();
        telemetry.add(Count::AppliedTransactions, count);
        telemetry.add(Count::AppliedBytes, bytes as u64);
        telemetry.add(Count::ApplyFailures, failed.into());
        self.telemetry.apply_failures.increment(failed.into());
    }

    /// Does all for what is applied but to tell its callers. What was given to the application and failed there
    /// is reported as committed all the same; only its `on_application` has to wait.
    fn settle(&mut self, now: Time, applied: Mark, given: Mark) {
        let shared = &*self.shared;
        let given = self.committed.iter_mut().take_while(|one| given.includes(one.id));
        let freed = given.filter_map(|committed| {
            if applied.includes(committed.id) {
                return committed.applied(shared, now);
            }
            committed.report(shared, now);
            None
        });
        shared.permits.free(freed.sum());
    }

    /// What is not applied by now will not be by this client.
    fn detach(&mut self) {
        let now = self.timer.now();
        for mut committed in self.committed.drain(..) {
            committed.complete();
            committed.report(&self.shared, now);
        }
        self.shared.marks.remove(self.partition);
        self.shared.watches.detached(self.partition);
        self.stand_still(Mark::NONE, None);
    }

    fn tell(&self, event: Event) {
        // A driver that is gone wants to know nothing.
        let _ = self.events.send(event);
    }
}

/// Tells the callers whose deadline passes while their batch is applied, and wakes the task at the next deadline.
fn report_overdue(
    committed: &mut VecDeque<Committed>,
    shared: &Shared,
    timer: &mut impl Timer,
    cx: &mut Context<'_>,
) {
    while let Some(deadline) = committed.iter().filter_map(Committed::deadline).min()
        && let Poll::Ready(()) = timer.poll_until(cx, Some(deadline))
    {
        let now = timer.now().max(deadline);
        let is_due = |one: &&mut Committed| one.deadline().is_some_and(|deadline| deadline <= now);
        committed.iter_mut().filter(is_due).for_each(|one| one.report(shared, now));
    }
}

/// Callbacks that panic end the worker; what is committed is told all the same.
impl<T: Timer> Drop for Worker<T> {
    fn drop(&mut self) {
        // Nothing is measured: the runtime may be going, and its clock with it.
        self.committed.iter_mut().for_each(Committed::tell);
    }
}

impl Committed {
    pub(super) fn new(id: TransactionId, since: Time, call: Owned) -> Self {
        Self { id, since, completed: false, call }
    }

    /// When its caller stops waiting for the transaction to be applied, unless the caller was told.
    fn deadline(&self) -> Option<Time> {
        match &self.call {
            Owned::Context(slot) => slot.apply_deadline.filter(|_| !slot.waiter.has_ended()),
            Owned::Append(_) => None,
        }
    }

    pub(super) fn complete(&mut self) {
        if std::mem::replace(&mut self.completed, true) {
            return;
        }
        let id = self.id;
        match &mut self.call {
            Owned::Append(append) => append.trace(|| tracing::debug!(%id, "committed")),
            Owned::Context(slot) => slot
                .tell(|| tracing::debug!(%id, "committed"), |context| context.on_completion(true)),
        }
    }

    /// Returns an append's permit to the caller. A context releases its permit immediately, because the next callback
    /// may submit another context.
    fn applied(&mut self, shared: &Shared, now: Time) -> Option<Taken> {
        let id = self.id;
        match &mut self.call {
            Owned::Append(append) => append.trace(|| tracing::debug!(%id, "applied")),
            Owned::Context(slot) => {
                slot.tell(|| tracing::debug!(%id, "applied"), |context| context.on_application());
            }
        }
        let taken = self.count(&shared.telemetry, now)?;
        if matches!(self.call, Owned::Append(_)) {
            return Some(taken);
        }
        shared.permits.free(taken);
        None
    }

    /// Tells whoever waits, and how long that took, unless they know.
    pub(super) fn report(&mut self, shared: &Shared, now: Time) {
        shared.permits.free(self.count(&shared.telemetry, now).unwrap_or_default());
        self.tell();
    }

    /// Measures how long the call took and returns its permit, unless its caller was told.
    fn count(&mut self, telemetry: &Telemetry, now: Time) -> Option<Taken> {
        let took = match &self.call {
            Owned::Append(_) => &telemetry.appends,
            Owned::Context(_) => &telemetry.submissions,
        };
        let taken = self.waiter().take_permit();
        taken.inspect(|_| took.record(now - self.since))
    }

    fn tell(&mut self) {
        let id = self.id;
        self.waiter().end(End::Committed(id));
    }

    fn waiter(&mut self) -> &mut Waiter {
        match &mut self.call {
            Owned::Append(append) => &mut append.waiter,
            Owned::Context(slot) => &mut slot.waiter,
        }
    }
}

/// Tells the driver when the callbacks panic: what they had applied by then is not known, so
/// the client can't go on.
struct PanicGuard {
    partition: PartitionId,
    events: UnboundedSender<Event>,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = self.events.send(Event::CallbacksPanicked { partition: self.partition });
        }
    }
}
