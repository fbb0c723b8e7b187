//! Takes an assignment from its member to its handler, and its outcome back.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::time::Time;

use super::definitions::Definitions;
use super::discards::Discard;
use super::engine::{Engine, Handler, Loaded, State};
use super::format::{CANCELLATION, Control, DELIVERY, KeyHash, erased_person};
use super::member::{Assignment, Outcome, PAUSE, Ticket, Verdict, is_unfit};
use super::queue::{MALFORMED, Queue};
use super::registry::{IsolatedJob, Permit};
use super::store::Store;
use super::submission::SHORTEST_TIMEOUT;
use super::{Completion, Job, JobError, WorkerError, relay};
use crate::values::context::AppendRequest;
use crate::values::envelope::{MESSAGE, TIMER};
use crate::values::error::FeedError;
use crate::values::import_labels::is_exempt_from_jobs;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

/// Holds an attempt's ticket, and returns it to the member when dropped.
pub(super) struct AttemptHandle {
    pub(super) engine: Arc<Engine>,
    pub(super) partition: PartitionId,
    job: TransactionId,
    /// Tells the attempt's member from a later one of the same partition.
    tap: u64,
    ticket: Ticket,
    timeout: Duration,
    /// When the handler started.
    began: Option<Time>,
    has_ended: bool,
    /// Whether a drop gives the job back. It still fails the attempt if the handler has panicked.
    pub(super) is_cancellable: bool,
}

/// Returns the job for a handler, or `None` if the attempt has ended without one.
pub(super) async fn start(
    engine: &Arc<Engine>,
    (partition, tap, assignment): (PartitionId, u64, Assignment),
    timeout: Duration,
) -> Option<Job> {
    let Assignment { ticket, job, attempt, cached, definitions, runs_alone, lacks_key, verdict } =
        assignment;
    let engine = engine.clone();
    let began = None;
    let has_ended = false;
    let mut handle = AttemptHandle {
        engine,
        partition,
        job,
        tap,
        ticket,
        timeout,
        began,
        has_ended,
        is_cancellable: false,
    };
    if let Some(outcome) = verdict {
        drop(handle.finish(outcome));
        return None;
    }
    let transaction = match cached {
        Some(transaction) => transaction,
        None => Box::pin(handle.fetch()).await?,
    };
    // A queue has such an event only if version 0.1.2 created the worker after the import had begun.
    if is_exempt_from_jobs(&transaction.view(), handle.engine.client.planted) {
        drop(handle.finish(Outcome::Done(Box::default())));
        return None;
    }
    if !handle.is_for_handler(&transaction) {
        Box::pin(handle.end_without_handler(transaction, &definitions)).await;
        return None;
    }
    if handle.would_overtake_its_person(&transaction) {
        let now = handle.engine.client.clock().now();
        handle.end(|loaded, ticket| loaded.member.defer(ticket, now));
        return None;
    }
    let mark = handle.begin(runs_alone).await?;
    if lacks_key {
        handle.warn_of_missing_key();
    }
    Some(Job { handle, transaction, definitions, attempt, mark, additions: Default::default() })
}

impl AttemptHandle {
    fn loaded<'a>(&self, state: &'a mut State) -> Option<&'a mut Loaded> {
        state.partitions.get_mut(&self.partition).filter(|it| it.tap.number == self.tap)
    }

    async fn fetch(&mut self) -> Option<Transaction> {
        let engine = self.engine.clone();
        match Store::new(&engine.log, &engine.options, self.partition).fetch(self.job).await {
            Ok(transaction) => return Some(transaction),
            Err(error @ WorkerError::Read(FeedError::Trimmed { .. })) => {
                drop(self.finish(Outcome::Failed(error.to_string())));
            }
            Err(error) => {
                engine.report(self.partition, error);
                if engine.client.pause(PAUSE).await.is_err() {
                    engine.begin_to_close();
                }
            }
        }
        None
    }

    fn control(&self, transaction: &Transaction) -> Option<Control> {
        self.engine.name.control(&transaction.view()).ok().flatten()
    }

    fn is_for_handler(&self, transaction: &Transaction) -> bool {
        match transaction.event().unwrap_or_default() {
            TIMER | DELIVERY => !matches!(self.control(transaction), Some(Control::Malformed)),
            event => self.engine.options.definition.selection.has_event(event),
        }
    }

    /// An erasure from before the worker's upgrade does not have its person as its key, because processes of 0.1.2
    /// would disagree on its slot. So the queue does not order it, and it has to wait here.
    fn would_overtake_its_person(&self, transaction: &Transaction) -> bool {
        erased_person(transaction).is_some_and(|person| {
            let has_earlier =
                |queue: &Queue| queue.backlog.has_job_before(KeyHash::of(&person).0, self.job);
            self.engine.with_queue(self.partition, has_earlier) == Some(true)
        })
    }

    async fn end_without_handler(&mut self, transaction: Transaction, definitions: &Definitions) {
        let event = transaction.event().unwrap_or_default().to_owned();
        let outcome = match (&*event, self.control(&transaction)) {
            (MESSAGE, Some(Control::Message(_))) => {
                match relay::deliver_late(&self.engine, transaction).await {
                    Ok(()) => Outcome::Done(Box::default()),
                    Err(error) if is_unfit(&error) => Outcome::Hopeless(format!(
                        "the message can't be delivered; raise the limit and retry it, or discard it: {error}"
                    )),
                    Err(error) => {
                        Outcome::Failed(format!("the message was not delivered: {error}"))
                    }
                }
            }
            (TIMER | DELIVERY | MESSAGE | CANCELLATION, _) | (_, Some(Control::Malformed)) => {
                Outcome::Hopeless(MALFORMED.to_owned())
            }
            _ if *definitions.current() != self.engine.options.definition => {
                self.end(|loaded, ticket| loaded.member.set_aside(ticket));
                return;
            }
            _ => Outcome::Hopeless(format!(
                "the worker no longer has the event {event:?}; add it again and retry this job, or discard it"
            )),
        };
        drop(self.finish(outcome));
    }

    /// Waits until the handler may start, and returns the mark that the database has.
    async fn begin(&mut self, runs_alone: bool) -> Option<Mark> {
        let engine = self.engine.clone();
        let mut permit = match engine.registry.try_admit().filter(|_| !runs_alone) {
            Some(permit) => Some(permit),
            None => {
                Some(engine.unless_closing(Box::pin(self.wait_for_isolation(runs_alone))).await??)
            }
        };
        loop {
            let prepared = {
                let mut state = engine.state();
                let now = engine.client.clock().now();
                let loaded = self.loaded(&mut state)?;
                loaded.member.observe(engine.client.shared.watches.place(self.partition), now);
                if permit.take().is_none_or(|it| loaded.member.prepare(self.ticket, it, now)) {
                    let mark = loaded.member.begin(self.ticket, now)?;
                    let Self { partition, job, timeout, .. } = *self;
                    state.handlers.insert(
                        (self.tap, self.ticket),
                        Handler { partition, job, deadline: now + timeout },
                    );
                    self.began = Some(now);
                    return Some(mark);
                }
                let (waiter, prepared) = oneshot::channel();
                loaded.waiters.insert(self.ticket, waiter);
                loaded.tap.wake.notify_one();
                prepared
            };
            engine.unless_closing(prepared).await?.ok()?.ok()?;
        }
    }

    /// Returns the permit of a job that runs alone. Any other job is put back, so that its slot can move to another
    /// process, and the caller waits until the isolation has ended.
    async fn wait_for_isolation(&mut self, runs_alone: bool) -> Option<Permit> {
        let registry = self.engine.registry.clone();
        let worker = self.engine.name.text.clone();
        if runs_alone {
            let job = IsolatedJob { worker, partition: self.partition, id: self.job };
            tracing::warn!(worker = job.worker, "{}", WorkerError::from(job.clone()));
            return registry.admit_alone(job).await;
        }
        if !self.engine.client.planted.has(ClientBug::IsolationKeepsJobs) {
            self.end(|loaded, ticket| loaded.member.put_back(ticket));
        }
        registry.isolation_ended().await;
        None
    }

    fn warn_of_missing_key(&self) {
        let Engine { missing_key_warning, name, .. } = &*self.engine;
        missing_key_warning.call_once(|| {
            tracing::warn!(
                worker = name.text,
                "job {}/{} lacks the worker's key; all such jobs share one key, and run one at a time",
                self.partition.0,
                self.job
            );
        });
    }

    fn end<T>(&mut self, end: impl FnOnce(&mut Loaded, Ticket) -> T) -> Option<T> {
        if std::mem::replace(&mut self.has_ended, true) {
            return None;
        }
        let mut state = self.engine.state();
        state.handlers.remove(&(self.tap, self.ticket));
        let loaded = self.loaded(&mut state)?;
        loaded.tap.wake.notify_one();
        Some(end(loaded, self.ticket))
    }

    pub(super) fn finish(&mut self, outcome: Outcome) -> Completion {
        let is_result =
            self.began.is_some() && matches!(outcome, Outcome::Done(_) | Outcome::Stale(_));
        let began = self.began;
        let now = self.engine.client.clock().now();
        let receiver = self.end(|loaded, ticket| {
            if let Some(began) = began {
                loaded.metrics.durations.record(now.since(began));
            }
            let (sender, receiver) =
                loaded.member.finish(ticket, outcome, now).then(oneshot::channel)?;
            loaded.waiters.insert(ticket, sender);
            Some(receiver)
        });
        let receiver = receiver.flatten();
        if is_result && receiver.is_none() {
            self.report_discard(&Discard::Error(JobError::Lost));
        }
        Completion(receiver.ok_or(JobError::Lost))
    }

    pub(super) fn report_discard(&self, why: &Discard) {
        self.engine.state().note_discard(why);
        self.engine.report_discard(self.partition, self.job, why);
    }

    pub(super) fn submission_timeout(&self) -> Duration {
        self.timeout.max(SHORTEST_TIMEOUT)
    }

    /// Lists an execution of the final decision among the handlers, so that it counts as stuck after the deadline.
    pub(super) fn count_as_handler(&self, deadline: Time) -> RunningDecision<'_> {
        let Self { partition, job, tap, ticket, .. } = *self;
        self.engine.state().handlers.insert((tap, ticket), Handler { partition, job, deadline });
        RunningDecision(self)
    }

    /// Returns the record that finishes the job and its mark, unless the attempt has lost the job or the log has forked.
    pub(super) fn completion_record(&self) -> Option<(AppendRequest, Mark)> {
        let log = self.engine.client.shared.watches.place(self.partition).log;
        let mut state = self.engine.state();
        let loaded = self.loaded(&mut state).filter(|it| it.log == log)?;
        loaded.member.completion_record(self.ticket)
    }

    /// Tells the member how the submission of the result has ended.
    pub(super) fn submitted(&self, verdict: Verdict) -> Completion {
        let mut state = self.engine.state();
        let receiver = self.loaded(&mut state).and_then(|loaded| {
            let (sender, receiver) =
                loaded.member.submitted(self.ticket, verdict).then(oneshot::channel)?;
            loaded.waiters.insert(self.ticket, sender);
            loaded.tap.wake.notify_one();
            Some(receiver)
        });
        Completion(receiver.ok_or(JobError::InDoubt))
    }
}

/// Removes a final decision from the handlers when it is dropped.
pub(super) struct RunningDecision<'a>(&'a AttemptHandle);

impl Drop for RunningDecision<'_> {
    fn drop(&mut self) {
        self.0.engine.state().handlers.remove(&(self.0.tap, self.0.ticket));
    }
}

impl Drop for AttemptHandle {
    fn drop(&mut self) {
        let is_cancelled = self.is_cancellable && !std::thread::panicking();
        if self.began.is_some() && !self.has_ended && !is_cancelled {
            drop(self.finish(Outcome::Failed("the handler ended without a result".to_owned())));
        }
        self.end(|loaded, ticket| loaded.member.put_back(ticket));
    }
}
