//! The applier task of one partition, which runs the application's callbacks: it reads the database's mark and applies
//! committed transactions. Between batches it runs the partition's trials.
//!
//! For each committed context the order is: `on_completion(true)`, the transaction is applied,
//! the high-water mark moves, `on_application`.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use waltz_core_client::{Attachment, FeedStart, LogFork, NotApplied, Start};
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;
use waltz_runtime::Timer;

use super::context_slot::ContextSlot;
use super::trials::Queue;
use super::{Event, in_words};
use crate::connection::channel::call::Appended;
use crate::connection::channel::permits::Taken;
use crate::connection::channel::waiter::{End, Waiter};
use crate::connection::client::Client;
use crate::connection::dynamic::{AnyCallbacks, Fed};
use crate::connection::interrupt::Interrupt;
use crate::connection::mark_checks::{Access, CheckRequest, Checked, Stamp};
use crate::connection::shared::Shared;
use crate::connection::skipped_imports;
use crate::connection::telemetry::{Count, PartitionTelemetry, Telemetry};
use crate::values::error::FeedError;
use crate::values::stall::{DatabaseWentBack, is_caused_by, not_applied};
use crate::values::transaction::{Loader, Transaction};

/// A batch that takes this long is logged, and again whenever its time has doubled.
const SLOW_BATCH: Duration = Duration::from_secs(10);

pub(crate) enum Work {
    Begin {
        attachment: Attachment,
        /// Searches the log for the imports that the callbacks are set to skip, if there are any.
        searcher: Option<Client>,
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
    Check(CheckRequest),
    /// The log has forked, and the application has applied transactions beyond the fork.
    Forked(LogFork),
    /// The feed has ended for good.
    End(FeedError),
    Detach,
}

/// A committed call of this client whose transaction is not applied yet.
pub(crate) struct Committed {
    id: TransactionId,
    /// When the call was made.
    since: Time,
    /// Whether the commit was traced, and the context's `on_completion` was called.
    completed: bool,
    call: Owned,
}

pub(crate) enum Owned {
    Append(Appended),
    Context(Box<ContextSlot>),
}

/// The state of the partition's feed, as far as mark checks depend on it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Feed {
    Stopped,
    Running(Attachment),
    /// The feed did not start at the database's mark, so a restart would skip transactions.
    FromNewest,
    /// The database went back. A batch that is already queued would leave a gap.
    Rewinding,
}

pub(crate) struct Applier<T: Timer> {
    partition: PartitionId,
    callbacks: Arc<dyn AnyCallbacks>,
    shared: Arc<Shared>,
    loader: Option<Loader>,
    events: UnboundedSender<Event>,
    /// Ascending by id.
    committed: VecDeque<Committed>,
    batch: Vec<Transaction>,
    telemetry: PartitionTelemetry,
    /// Whether the partition is stalled: the callbacks got the next transaction, and did not apply it.
    stands_still: bool,
    feed: Feed,
    /// When the last check of this feed began, and its outcome.
    last_check: Option<(Stamp, Checked)>,
    /// False for a stream, whose batches wait for its reader.
    logs_slow_batches: bool,
    trials: Option<Arc<Queue>>,
    timer: T,
}

impl<T: Timer> Applier<T> {
    pub(crate) fn new(
        partition: PartitionId,
        callbacks: Arc<dyn AnyCallbacks>,
        shared: Arc<Shared>,
        loader: Option<Loader>,
        events: UnboundedSender<Event>,
        timer: T,
        logs_slow_batches: bool,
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
            feed: Feed::Stopped,
            last_check: None,
            logs_slow_batches,
            trials: None,
            timer,
        }
    }

    pub(super) fn with_trials(mut self, trials: Option<Arc<Queue>>) -> Self {
        self.trials = trials;
        self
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
        let mut before_trial = 0;
        while let Some(work) = self.next_work(works, &mut before_trial).await {
            match work {
                Work::Begin { attachment, searcher } => self.begin(attachment, searcher).await,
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
                Work::Check(request) => self.answer(request).await,
                Work::Forked(fork) => self.callbacks.on_fork(self.partition, &fork),
                Work::Apply { attachment, runs, owned } => {
                    self.committed.extend(owned);
                    if self.feed != Feed::Rewinding {
                        self.apply(attachment, &runs).await;
                    }
                }
                Work::Skip { attachment, upto, owned } => {
                    self.committed.extend(owned);
                    self.skip(attachment, upto);
                }
                Work::End(error) => {
                    self.feed = Feed::Stopped;
                    self.callbacks.on_feed_end(self.partition, &error);
                }
                Work::Detach => self.detach(),
            }
        }
    }

    /// Runs trials until there is other work. Each trial waits only for the work that was queued when the last one ended,
    /// which `before_trial` counts.
    async fn next_work(
        &mut self,
        works: &mut UnboundedReceiver<Work>,
        before_trial: &mut usize,
    ) -> Option<Work> {
        let Some(queue) = self.trials.clone() else { return works.recv().await };
        loop {
            let mut has_run = false;
            if let (0, Feed::Running(attachment)) = (*before_trial, self.feed)
                && let Some(applied) = self.shared.marks.of(self.partition)
                && !self.stands_still
                && queue.is_ready(applied)
            {
                if let Err(error) = queue.run(&*self.callbacks, applied, &mut self.timer).await {
                    self.rewind(attachment, applied, in_words(&error));
                }
                (*before_trial, has_run) = (works.len(), true);
            }
            let mut arrived = pin!(queue.arrived.notified());
            let work = poll_fn(|cx| match works.poll_recv(cx) {
                Poll::Pending if has_run || arrived.as_mut().poll(cx).is_ready() => {
                    Poll::Ready(None)
                }
                polled => polled.map(Some),
            });
            if let Some(work) = work.await {
                *before_trial = before_trial.saturating_sub(1);
                return work;
            }
        }
    }

    async fn begin(&mut self, attachment: Attachment, searcher: Option<Client>) {
        let checks = &self.shared.mark_checks;
        let began = checks.begin(self.partition, Access::Start);
        let start = async {
            if let Some(searcher) = searcher {
                Box::pin(skipped_imports::settle(searcher, &*self.callbacks)).await?;
            }
            self.callbacks.feed_start(self.partition).await
        };
        let start = match start.await {
            Ok(FeedStart { start: Start::Newest, .. }) if self.trials.is_some() => {
                Err("with trials, the feed has to start at the database's mark".into())
            }
            start => start,
        };
        checks.end(self.partition, start.is_ok().then_some(began));
        match &start {
            Ok(FeedStart { start: Start::After(mark), .. }) => {
                self.feed = Feed::Running(attachment);
                self.telemetry.high_water_mark.set(mark.count() as f64);
            }
            Ok(FeedStart { start: Start::Newest, .. }) => {
                self.feed = Feed::FromNewest;
                checks.unsupported(self.partition);
            }
            Err(_) => {}
        }
        self.shared.watches.follow(self.partition, start.as_ref().ok().and_then(|start| start.log));
        self.tell(Event::Began { attachment, start: start.map_err(|error| in_words(&error)) });
    }

    async fn answer(&mut self, CheckRequest { since, done }: CheckRequest) {
        let outcome = match self.last_check {
            Some((began, outcome)) if began > since => outcome,
            _ if done.is_closed() => return,
            _ => self.check().await,
        };
        // The caller may have stopped waiting.
        let _ = done.send(outcome);
    }

    /// Compares the database's stored mark with what was applied, and has the feed restarted if the database is behind.
    async fn check(&mut self) -> Checked {
        let (partition, shared) = (self.partition, self.shared.clone());
        let (Feed::Running(attachment), Some(applied)) = (self.feed, shared.marks.of(partition))
        else {
            return if self.feed == Feed::FromNewest {
                Checked::Unsupported
            } else {
                Checked::Done
            };
        };
        let checks = &shared.mark_checks;
        let began = checks.begin(partition, Access::Check { began: self.timer.now() });
        let stored = self.callbacks.stored_mark(partition).await;
        let is_current = matches!(stored, Ok(Some(stored)) if stored >= applied);
        let outcome = match stored {
            Ok(Some(_)) if is_current => Checked::Done,
            Ok(Some(stored)) => {
                self.rewind(
                    attachment,
                    applied,
                    format!("its mark is {stored}, but {applied} was applied"),
                );
                Checked::Done
            }
            Err(error) if is_caused_by::<DatabaseWentBack>(&error) => {
                self.rewind(attachment, applied, in_words(&error));
                Checked::Done
            }
            Ok(None) => {
                checks.unsupported(partition);
                Checked::Unsupported
            }
            Err(error) => {
                if !matches!(self.last_check, Some((_, Checked::Failed)))
                    && shared.inspect(|_| ()).is_ok()
                {
                    tracing::warn!(%partition, %error, "flushes and jobs wait, because the database's mark can't be read");
                }
                checks.failed(partition, in_words(&error));
                Checked::Failed
            }
        };
        checks.end(partition, is_current.then_some(began));
        shared.progress.notify(partition);
        self.last_check = Some((began, outcome));
        outcome
    }

    /// Reports a database that went back to the machine, as a failed batch does.
    fn rewind(&mut self, attachment: Attachment, mark: Mark, reason: String) {
        self.went_back();
        self.tell(Event::Applied {
            attachment,
            mark,
            failure: Some(NotApplied::WentBack(reason)),
            is_observing: false,
        });
    }

    fn went_back(&mut self) {
        self.feed = Feed::Rewinding;
        self.shared.watches.went_back(self.partition);
        self.shared.mark_checks.went_back();
    }

    async fn apply(&mut self, attachment: Attachment, runs: &[Run]) {
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else { return };
        // The database has what a trial has committed or seen. The machine passes the rest of the batch again.
        let stored =
            self.trials.as_ref().map(|queue| queue.stored()).filter(|it| it.includes(first.first));
        let (first, last) =
            (first.first, stored.map_or(last.last(), |stored| stored.min(last.last())));
        for committed in self.committed.iter_mut().take_while(|one| last.includes(one.id)) {
            committed.complete();
        }
        let began = self.timer.now();
        let stamp = self.shared.mark_checks.begin(self.partition, Access::Apply);
        let mut warn_at = self.logs_slow_batches.then(|| began + SLOW_BATCH);
        let fed = Fed { partition: self.partition, runs, loader: self.loader.as_ref() };
        let (applied, result) = if stored.is_some() {
            (0, Ok(()))
        } else {
            self.trials.iter().for_each(|queue| queue.caught_up());
            let mut applying = pin!(self.callbacks.apply(fed, &mut self.batch));
            poll_fn(|cx| {
                let applied = applying.as_mut().poll(cx);
                while applied.is_pending()
                    && let Poll::Ready(now) =
                        poll_deadlines(&self.committed, warn_at, &mut self.timer, cx)
                {
                    report_overdue(&mut self.committed, &self.shared, now);
                    if warn_at.is_some_and(|due| due <= now) {
                        warn_of_slow_batch(&self.shared, self.partition, first, now - began);
                        warn_at = Some(now + (now - began));
                    }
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
        match failure {
            Some(NotApplied::WentBack(_)) => self.went_back(),
            Some(NotApplied::Failed(_)) if !self.stands_still => {
                self.shared.mark_checks.check_all()
            }
            _ => {}
        }
        self.shared
            .mark_checks
            .end(self.partition, (failure.is_none() && stored.is_none()).then_some(stamp));
        #[cfg(feature = "workers")]
        self.shared.taps.applied(
            self.partition,
            mark,
            if self.loader.is_none() { &runs } else { &[] },
        );
        self.telemetry.high_water_mark.set(mark.count() as f64);
        self.count(&runs, matches!(failure, Some(NotApplied::Failed(_))));
        self.stand_still(mark, failure.as_ref());
        if stored.is_none() {
            self.shared.telemetry.applies.record(ended - began);
        }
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
        self.shared.lock_names.examine(&runs);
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
        for warning in self.shared.lock_names.take_warnings() {
            tracing::warn!("{warning}");
            self.shared.telemetry.say(|| warning);
        }
        let is_observing = failure.is_none() && self.callbacks.is_observing(self.partition);
        self.tell(Event::Applied { attachment, mark, failure, is_observing });
        // Notify callers only after the mark has moved. Otherwise their next context would execute at the old mark, and
        // have to execute again.
        while let Some(mut committed) = self.committed.pop_front_if(|one| mark.includes(one.id)) {
            committed.tell();
        }
    }

    /// Updates health checks and metrics: the partition is stalled after `mark` if there is a `failure`.
    fn stand_still(&mut self, mark: Mark, failure: Option<&NotApplied>) {
        if failure.is_none() && !self.stands_still {
            return;
        }
        let left = matches!(failure, Some(NotApplied::LeftToNewer(_)));
        self.telemetry.left_to_newer.set(f64::from(u8::from(left)));
        self.stands_still = failure.is_some();
        self.shared.standstills.set(self.partition, failure.map(|why| why.said_of(mark.next())));
    }

    /// Updates the metrics with the batch's result.
    fn count(&self, applied: &[Run], failed: bool) {
        let telemetry = &self.shared.telemetry;
        let bytes: usize = applied.iter().map(Run::plain_bytes).sum();
        let count = applied.iter().map(|run| u64::from(run.count)).sum();
        telemetry.add(Count::AppliedTransactions, count);
        telemetry.add(Count::AppliedBytes, bytes as u64);
        telemetry.add(Count::ApplyFailures, failed.into());
        self.telemetry.apply_failures.increment(failed.into());
    }

    /// Finishes the calls up to `applied`, except for notifying their callers. Calls up to `given` that failed to apply
    /// are still reported as committed; only their `on_application` has to wait.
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

    /// Handles an unmount: this client will not apply the remaining committed transactions.
    fn detach(&mut self) {
        let now = self.timer.now();
        for mut committed in self.committed.drain(..) {
            committed.complete();
            committed.report(&self.shared, now);
        }
        (self.feed, self.last_check) = (Feed::Stopped, None);
        self.trials.iter().for_each(|queue| queue.detached());
        self.shared.marks.remove(self.partition);
        self.shared.watches.detached(self.partition);
        self.stand_still(Mark::NONE, None);
    }

    fn tell(&self, event: Event) {
        // Sending fails only if the driver has stopped.
        let _ = self.events.send(event);
    }
}

/// Returns the time once a caller's deadline or `warn_at` has passed.
fn poll_deadlines(
    committed: &VecDeque<Committed>,
    warn_at: Option<Time>,
    timer: &mut impl Timer,
    cx: &mut Context<'_>,
) -> Poll<Time> {
    match committed.iter().filter_map(Committed::deadline).chain(warn_at).min() {
        Some(next) => timer.poll_until(cx, Some(next)).map(|()| timer.now().max(next)),
        None => Poll::Pending,
    }
}

/// Tells the callers whose deadline has passed while their batch is applied.
fn report_overdue(committed: &mut VecDeque<Committed>, shared: &Shared, now: Time) {
    let is_due = |one: &&mut Committed| one.deadline().is_some_and(|deadline| deadline <= now);
    committed.iter_mut().filter(is_due).for_each(|one| one.report(shared, now));
}

fn warn_of_slow_batch(
    shared: &Shared,
    partition: PartitionId,
    first: TransactionId,
    took: Duration,
) {
    let text = format!(
        "the batch from transaction {first} on is still being applied after {} s; check whether it waits for a lock or a connection",
        took.as_secs()
    );
    tracing::warn!(%partition, "{text}");
    shared.telemetry.say(|| format!("partition {partition}: {text}"));
}

/// A panic in the callbacks ends the applier. The callers of committed transactions are still notified.
impl<T: Timer> Drop for Applier<T> {
    fn drop(&mut self) {
        // No latency is recorded, because the runtime and its clock may be shutting down.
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

    /// Records the call's latency, releases its permit and notifies its caller, unless that was already done.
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
