//! Takes an attempt from the machine to its handler, and its outcome back.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::time::Time;
use waltz_workers::results::{Discard, Outcome, Verdict};
use waltz_workers::{Assignment, AttemptId, AttemptInput, Input, Record, Reply, Request, Start};

use super::convert::is_unfit;
use super::engine::Engine;
use super::registry::{IsolatedJob, Permit};
use super::store::Store;
use super::submission::SHORTEST_TIMEOUT;
use super::subscription::Changes;
use super::{Completion, Exhaustion, Job, JobError, WorkerError, relay};
use crate::values::error::FeedError;
use crate::values::gate::Handler;
use crate::values::transaction::Transaction;

/// The wait after a job's transaction could not be fetched.
const FETCH_RETRY_WAIT: Duration = Duration::from_millis(100);

/// Holds an attempt, and ends it when dropped.
pub(super) struct AttemptHandle {
    pub(super) engine: Arc<Engine>,
    attempt: AttemptId,
    job: TransactionId,
    timeout: Duration,
    /// When the handler started.
    began: Option<Time>,
    has_ended: bool,
    /// Whether a drop gives the job back. It still fails the attempt if the handler has panicked.
    pub(super) is_cancellable: bool,
}

impl AttemptHandle {
    pub(super) fn new(
        engine: Arc<Engine>,
        attempt: AttemptId,
        job: TransactionId,
        timeout: Duration,
    ) -> Self {
        Self { engine, attempt, job, timeout, began: None, has_ended: false, is_cancellable: false }
    }

    pub(super) fn partition(&self) -> PartitionId {
        self.attempt.partition
    }

    fn step(&self, input: AttemptInput) -> Option<Reply> {
        self.engine.step(Input::Attempt(self.attempt, input))
    }

    /// Returns the job for a handler, or `None` if the attempt has ended without one.
    pub(super) async fn start(mut self, mut start: Start) -> Option<Job> {
        // The rare cases are boxed, so that they don't enlarge the future of every job.
        let Assignment {
            record,
            number,
            conflicts,
            definitions,
            runs_alone,
            lacks_key,
            exhausted,
            parts_upto,
        } = loop {
            match start {
                Start::Run(assignment) => break assignment,
                Start::Fetch => start = Box::pin(self.fetch()).await?,
                Start::DeliverLate(message) => {
                    Box::pin(self.deliver_late(message)).await;
                    return None;
                }
            }
        };
        let transaction = Transaction::from_record(record);
        let changes = match self.engine.options.subscriptions.is_empty() {
            true => Changes::default(),
            false => Box::pin(self.find_changes(&transaction, parts_upto)).await?,
        };
        let mark = self.begin(runs_alone).await?;
        if lacks_key {
            self.warn_of_missing_key();
        }
        let additions = Default::default();
        let exhaustion = exhausted.map(|reason| Exhaustion::new(number - 1, reason));
        let job = Job {
            handle: self,
            transaction,
            definitions,
            attempt: number,
            conflicts,
            mark,
            additions,
            changes,
            exhaustion,
            handler: Handler::default(),
        };
        if job.has_changes() { Box::pin(job.with_change()).await } else { Some(job) }
    }

    async fn find_changes(&self, job: &Transaction, upto: Mark) -> Option<Changes> {
        let engine = &self.engine;
        let log = engine.state().loaded.get(&self.partition())?.log;
        let store = Store { log, ..Store::new(&engine.log, &engine.options, self.partition()) };
        match engine.unless_closing(pin!(store.find_changes(job, upto))).await? {
            Ok(changes) => return Some(changes),
            Err(error) => self.pause_after(error).await,
        }
        None
    }

    /// Reports that the log can't be read, and waits so that the job is not taken again at once.
    async fn pause_after(&self, error: WorkerError) {
        self.engine.report(self.partition(), error);
        if self.engine.client.pause(FETCH_RETRY_WAIT).await.is_err() {
            self.engine.begin_to_close();
        }
    }

    async fn fetch(&mut self) -> Option<Start> {
        let engine = self.engine.clone();
        match Store::new(&engine.log, &engine.options, self.partition()).fetch(self.job).await {
            Ok(transaction) => {
                let reply = self.step(AttemptInput::Fetched(transaction.into_record()));
                if let Some(Reply::Taken { start, .. }) = reply {
                    return Some(start);
                }
            }
            Err(error @ WorkerError::Read(FeedError::Trimmed { .. })) => {
                drop(self.finish(Outcome::Aborted(error.to_string())));
            }
            Err(error) => self.pause_after(error).await,
        }
        None
    }

    async fn deliver_late(&mut self, message: Record) {
        let outcome = match relay::deliver_late(&self.engine, message).await {
            Ok(()) => Outcome::Done(Box::default()),
            Err(error) if is_unfit(&error) => Outcome::Hopeless(format!(
                "the message can't be delivered; raise the limit and retry it, or discard it: {error}"
            )),
            Err(error) => Outcome::Aborted(format!("the message was not delivered: {error}")),
        };
        drop(self.finish(outcome));
    }

    /// Waits until the handler may start, and returns the mark that the database has.
    async fn begin(&mut self, runs_alone: bool) -> Option<Mark> {
        let engine = self.engine.clone();
        let mut permit = Some(match engine.registry.try_admit().filter(|_| !runs_alone) {
            Some(permit) => permit,
            None => engine.unless_closing(Box::pin(self.wait_for_isolation(runs_alone))).await??,
        });
        loop {
            let proceed = {
                let mut state = engine.stepper();
                let begin = AttemptInput::Begin(engine.application(self.partition()));
                let reply = state.step(Input::Attempt(self.attempt, begin))?;
                if let Some(permit) = permit.take() {
                    state.permits.insert(self.attempt, permit);
                }
                if let Reply::Begun(mark) = reply {
                    self.began = Some(state.now);
                    return Some(mark);
                }
                state.wait_for_answer(self.attempt)
            };
            engine.unless_closing(proceed).await?.ok()?.ok()?;
        }
    }

    /// Returns the permit of a job that runs alone. For any other job, it waits until the isolation has ended, so that
    /// the caller does not take and lose one job after another.
    async fn wait_for_isolation(&self, runs_alone: bool) -> Option<Permit> {
        let registry = &self.engine.registry;
        if runs_alone {
            let worker = self.engine.name.text.clone();
            let job = IsolatedJob { worker, partition: self.partition(), id: self.job };
            tracing::warn!(worker = job.worker, "{}", WorkerError::from(job.clone()));
            return registry.admit_alone(job).await;
        }
        self.step(AttemptInput::Excluded);
        registry.isolation_ended().await;
        None
    }

    fn warn_of_missing_key(&self) {
        let Engine { missing_key_warning, name, .. } = &*self.engine;
        missing_key_warning.call_once(|| {
            tracing::warn!(
                worker = name.text,
                "job {}/{} lacks the worker's key; all such jobs share one key, and run one at a time",
                self.partition().0,
                self.job
            );
        });
    }

    pub(super) fn finish(&mut self, outcome: Outcome) -> Completion {
        self.has_ended = true;
        let mut state = self.engine.stepper();
        if let (Some(began), Some(loaded)) = (self.began, state.loaded.get(&self.partition())) {
            loaded.metrics.durations.record(state.now.since(began));
        }
        let answer = state.step_and_wait(self.attempt, AttemptInput::Finish(outcome));
        Completion(answer.ok_or(JobError::Lost))
    }

    pub(super) fn report_discard(&self, why: Discard) {
        self.engine.step(Input::Discarded { partition: self.partition(), job: self.job, why });
    }

    pub(super) fn submission_timeout(&self) -> Duration {
        self.timeout.max(SHORTEST_TIMEOUT)
    }

    /// Lists an execution of the final decision among the handlers, so that it counts as stuck after the deadline.
    pub(super) fn count_as_handler(&self, deadline: Time) -> RunningDecision<'_> {
        self.step(AttemptInput::DecisionStarted { job: self.job, deadline });
        RunningDecision(self)
    }

    /// Returns the record that finishes the job and its mark, unless the attempt has lost the job or the log has forked.
    pub(super) fn completion_record(&self) -> Option<(Request, Mark)> {
        let log = self.engine.submitter().shared.watches.place(self.partition()).log;
        let state = self.engine.state();
        state.loaded.get(&self.partition()).filter(|loaded| loaded.log == log)?;
        state.machine().completion_record(self.attempt)
    }

    /// Tells the machine how the submission of the result has ended.
    pub(super) fn submitted(&self, verdict: Verdict) -> Completion {
        let answer =
            self.engine.stepper().step_and_wait(self.attempt, AttemptInput::Submitted(verdict));
        Completion(answer.ok_or(JobError::InDoubt))
    }
}

/// Removes a final decision from the handlers when it is dropped.
pub(super) struct RunningDecision<'a>(&'a AttemptHandle);

impl Drop for RunningDecision<'_> {
    fn drop(&mut self) {
        self.0.step(AttemptInput::DecisionEnded);
    }
}

impl Drop for AttemptHandle {
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }
        let is_cancelled = self.is_cancellable && !std::thread::panicking();
        if self.began.is_some() && !is_cancelled {
            drop(self.finish(Outcome::Aborted("the handler ended without a result".to_owned())));
        } else {
            self.step(AttemptInput::PutBack);
        }
    }
}
