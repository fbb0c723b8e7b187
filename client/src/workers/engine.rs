//! Runs a [`WorkerMachine`] for many tasks and threads. Whoever has an input takes the lock, steps the machine, and
//! performs the effects, so a job passes through no further task or channel.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::sync::{Notify, OnceCell, Semaphore, oneshot};
use waltz_protocol::id::{CreationId, PartitionId};
use waltz_protocol::time::{Time, WallTime};
use waltz_protocol::wire::job_errors::{JobErrorId, JobErrorReport};
use waltz_workers::queue::Queue;
use waltz_workers::queue::format::Name;
use waltz_workers::results::{AttemptError, Discard};
use waltz_workers::{
    AttemptId, AttemptInput, Effect, FeedPosition, Input, Io, PartitionInput, Reply, Report,
    WorkerMachine,
};

use super::companion::Companion;
use super::error_texts::ErrorTexts;
use super::gauges::AttemptMetrics;
use super::registry::{Permit, Registry};
use super::{JobError, WorkerError, WorkerOptions, convert};
use crate::connection::channel::call::Call;
use crate::connection::client::Client;
use crate::connection::taps::{Tap, locked};
use crate::connection::telemetry::Count;

/// The buffer for effects is reused, but gives back what a rare large step has added beyond this.
const KEPT_EFFECTS: usize = 1024;
/// Conflicts are normal for a busy entity, and their jobs run again. So only one in this time is logged as a warning.
const CONFLICT_WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) type Answer = Result<(), JobError>;

pub(super) struct Engine {
    /// The application's client.
    pub(super) client: Client,
    /// The client that reads and appends: the same one, or its [`Companion`].
    pub(super) log: Client,
    pub(super) started_at: WallTime,
    pub(super) missing_key_warning: Once,
    conflict_warned_at: Mutex<Option<Time>>,
    /// It is set once the process has found that it may create the worker without a `start`.
    pub(super) start_check: OnceCell<()>,
    /// It is set once no partition has refused the events that this process adds to the worker.
    pub(super) added_events_check: OnceCell<()>,
    pub(super) options: WorkerOptions,
    pub(super) name: Name,
    pub(super) registry: Arc<Registry>,
    state: Mutex<State>,
    /// Wakes a caller that waits for a job.
    pub(super) jobs: Notify,
    /// Signals changes of the partitions and their problems, stuck handlers, and the beginning of a close.
    pub(super) changed: Notify,
    /// A semaphore without permits; closing it ends all tasks. A watch channel would wake them in a random order,
    /// which a simulation can't repeat.
    stopped: Arc<Semaphore>,
}

/// The machine, and the channels and permits that its effects refer to.
pub(super) struct State {
    machine: WorkerMachine,
    /// Empty between steps. It is kept so that a step allocates nothing.
    effects: Vec<Effect>,
    pub(super) loaded: BTreeMap<PartitionId, Loaded>,
    /// The callers that wait for [`Effect::Proceed`] or [`Effect::Answer`].
    waiters: BTreeMap<AttemptId, oneshot::Sender<Answer>>,
    /// Each is held until [`Effect::Released`].
    pub(super) permits: BTreeMap<AttemptId, Permit>,
    /// The last error in each partition, and when it happened.
    pub(super) problems: BTreeMap<PartitionId, (WorkerError, Time)>,
    /// Whether the application has been told that the worker is open.
    pub(super) has_opened: bool,
}

/// The driver's side of a partition that the machine has loaded.
pub(super) struct Loaded {
    /// The log that the state was read from.
    pub(super) log: Option<CreationId>,
    pub(super) tap: Arc<Tap>,
    pub(super) metrics: AttemptMetrics,
    pub(super) error_texts: ErrorTexts,
}

impl State {
    pub(super) fn machine(&self) -> &WorkerMachine {
        &self.machine
    }

    /// Registers a caller for the attempt's next [`Effect::Proceed`] or [`Effect::Answer`].
    pub(super) fn wait_for_answer(&mut self, attempt: AttemptId) -> oneshot::Receiver<Answer> {
        let (sender, receiver) = oneshot::channel();
        self.waiters.insert(attempt, sender);
        receiver
    }

    pub(super) fn repeat_error_texts(&mut self, log: &Client, partition: PartitionId, now: Time) {
        if let (Some(loaded), Some(queue)) =
            (self.loaded.get_mut(&partition), self.machine.queue(partition))
        {
            loaded.error_texts.repeat(log, queue, now);
        }
    }

    fn answer(&mut self, attempt: AttemptId, answer: Answer) {
        // A caller need not wait for its answer.
        let _ = self.waiters.remove(&attempt).map(|waiter| waiter.send(answer));
    }
}

/// The locked state, for stepping the machine.
pub(super) struct Stepper<'a> {
    // Fields are dropped in order, so the lock is released before the reports are logged. A log subscriber may block.
    state: MutexGuard<'a, State>,
    reports: Reports<'a>,
    /// It is read under the lock, so that the machine's time never goes back.
    pub(super) now: Time,
    /// The I/O that a poll has asked for.
    pub(super) io: Vec<Io>,
}

impl Deref for Stepper<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Stepper<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Stepper<'_> {
    /// Steps the machine, performs the effects that can't block, and returns the reply.
    pub(super) fn step(&mut self, input: Input<'_>) -> Option<Reply> {
        let state = &mut *self.state;
        let mut effects = std::mem::take(&mut state.effects);
        state.machine.step(self.now, input, &mut effects);
        let mut reply = None;
        for effect in effects.drain(..) {
            match effect {
                Effect::Reply(answer) => reply = Some(answer),
                Effect::Io(io) => self.io.push(io),
                Effect::Wake(partition) => state.loaded[&partition].tap.wake.notify_one(),
                Effect::Hurry(partition, mark) => {
                    // A closed client has no feed.
                    let _ = self.reports.engine.client.calls.send(Call::Hurry(partition, mark));
                }
                Effect::JobReady => self.reports.engine.jobs.notify_one(),
                Effect::Proceed(attempt) => state.answer(attempt, Ok(())),
                Effect::Answer(attempt, answer) => {
                    state.answer(attempt, answer.map_err(convert::job_error));
                }
                Effect::Released(attempt) => drop(state.permits.remove(&attempt)),
                Effect::Report(partition, Report::AttemptFailed) => {
                    state.loaded[&partition].metrics.failures.increment(1);
                }
                Effect::Report(partition, Report::ErrorText { job, reference, text }) => {
                    let report = JobErrorReport { id: JobErrorId { partition, reference }, text };
                    let loaded = state.loaded.get_mut(&partition).expect("it has an attempt");
                    loaded.error_texts.report(&self.reports.engine.log, job, report, self.now);
                }
                Effect::Report(partition, report) => self.reports.pending.push((partition, report)),
            }
        }
        effects.shrink_to(KEPT_EFFECTS);
        state.effects = effects;
        reply
    }

    /// Steps the machine with an input that [`Reply::Accepted`] may answer. If it does, returns the channel for the
    /// attempt's answer.
    pub(super) fn step_and_wait(
        &mut self,
        attempt: AttemptId,
        input: AttemptInput,
    ) -> Option<oneshot::Receiver<Answer>> {
        // The answer may come in this very step.
        let answer = self.wait_for_answer(attempt);
        if self.step(Input::Attempt(attempt, input)).is_none() {
            self.waiters.remove(&attempt);
            return None;
        }
        Some(answer)
    }

    /// Drops a partition's state. The callers that still wait there learn from their closed channels that their outcome
    /// is in doubt.
    pub(super) fn unload(&mut self, partition: PartitionId) {
        self.step(Input::Partition(partition, PartitionInput::Unloaded));
        self.loaded.remove(&partition);
        self.waiters.retain(|attempt, _| attempt.partition != partition);
        self.permits.retain(|attempt, _| attempt.partition != partition);
    }
}

/// Logs the machine's reports when it is dropped.
struct Reports<'a> {
    engine: &'a Engine,
    pending: Vec<(PartitionId, Report)>,
}

impl Drop for Reports<'_> {
    fn drop(&mut self) {
        let worker = &self.engine.name.text;
        for (partition, report) in self.pending.drain(..) {
            let number = partition.0;
            match report {
                Report::AttemptFailed | Report::ErrorText { .. } => {
                    unreachable!("it is handled under the lock")
                }
                Report::Notice { job, text } => {
                    tracing::warn!(worker, "job {number}/{job}: {text}")
                }
                Report::Discarded { job, why } => {
                    self.engine.client.shared.telemetry.add(Count::DiscardedResults, 1);
                    let text = format!("job {number}/{job}: a result is discarded, {why}");
                    let is_conflict = matches!(why, Discard::Error(AttemptError::Conflict(_)));
                    if !is_conflict || self.engine.is_conflict_warning_due() {
                        tracing::warn!(worker, "{text}");
                    } else {
                        tracing::info!(worker, "{text}");
                    }
                }
                Report::Problem(problem) => {
                    self.engine.report(partition, convert::problem(partition, problem));
                }
            }
        }
    }
}

impl Engine {
    pub(super) fn new(
        client: Client,
        companion: Option<&Companion>,
        options: WorkerOptions,
    ) -> Self {
        let state = State {
            machine: WorkerMachine::new(options.config(&client)),
            effects: Vec::new(),
            loaded: BTreeMap::new(),
            waiters: BTreeMap::new(),
            permits: BTreeMap::new(),
            problems: BTreeMap::new(),
            has_opened: false,
        };
        Self {
            log: companion.map_or(&client, |companion| &companion.0).clone(),
            started_at: client.clock().wall_time(),
            missing_key_warning: Once::new(),
            conflict_warned_at: Mutex::new(None),
            start_check: OnceCell::new(),
            added_events_check: OnceCell::new(),
            name: Name::new(&options.name),
            registry: client.shared.extensions.get::<Registry>(),
            state: Mutex::new(state),
            jobs: Notify::new(),
            changed: Notify::new(),
            stopped: Arc::new(Semaphore::new(0)),
            client,
            options,
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    pub(super) fn stepper(&self) -> Stepper<'_> {
        let state = self.state();
        let reports = Reports { engine: self, pending: Vec::new() };
        Stepper { state, reports, now: self.client.clock().now(), io: Vec::new() }
    }

    pub(super) fn step(&self, input: Input<'_>) -> Option<Reply> {
        self.stepper().step(input)
    }

    /// Makes a change that [`Self::wait_for`] may be waiting for.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Stepper<'_>) -> T) -> T {
        let result = change(&mut self.stepper());
        self.changed.notify_waiters();
        result
    }

    pub(super) async fn wait_for<T>(&self, check: impl Fn(&State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = check(&self.state()) {
                return found;
            }
            changed.await;
        }
    }

    /// Returns `None` if the worker begins to close first.
    pub(super) async fn unless_closing<F: Future + Unpin>(&self, work: F) -> Option<F::Output> {
        let closing = self.wait_for(|state| state.machine.is_closing().then_some(()));
        match select(work, pin!(closing)).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(_) => None,
        }
    }

    pub(super) fn with_queue<T>(
        &self,
        partition: PartitionId,
        read: impl FnOnce(&Queue) -> T,
    ) -> Option<T> {
        self.state().machine.queue(partition).map(read)
    }

    /// The client whose feed the handlers depend on. A worker that reads no rows does not depend on the application's.
    pub(super) fn applier(&self) -> &Client {
        if self.options.reads_rows { &self.client } else { &self.log }
    }

    /// The client that submits results and final decisions. Only the application's client can try them.
    pub(super) fn submitter(&self) -> &Client {
        if self.client.has_trials() { &self.client } else { self.applier() }
    }

    /// How far the application has applied a partition. Read it under the lock: if the machine saw two readings out of
    /// order, it would conclude that the database has gone back.
    pub(super) fn application(&self, partition: PartitionId) -> FeedPosition {
        convert::feed_position(self.applier().shared.watches.place(partition))
    }

    /// Notes an error that will be retried, and logs it unless it repeats the last one.
    pub(super) fn report(&self, partition: PartitionId, error: WorkerError) {
        if self.state().problems.get(&partition).is_none_or(|(last, _)| *last != error) {
            tracing::warn!(worker = self.name.text, %partition, %error, "a worker is blocked");
        }
        self.change(|state| {
            let now = state.now;
            state.problems.insert(partition, (error, now));
        });
    }

    fn is_conflict_warning_due(&self) -> bool {
        let now = self.client.clock().now();
        let mut warned_at = locked(&self.conflict_warned_at);
        let is_due = warned_at.is_none_or(|then| now.since(then) >= CONFLICT_WARNING_INTERVAL);
        if is_due {
            *warned_at = Some(now);
        }
        is_due
    }

    pub(super) fn is_mounted(&self, partition: PartitionId) -> bool {
        super::chains::mounts(&self.client, partition)
    }

    pub(super) fn begin_to_close(&self) {
        self.change(|state| state.step(Input::Stop));
        self.jobs.notify_waiters();
    }

    /// Runs a task until it ends or the worker is stopped.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stopped = self.stopped.clone();
        // A closed client drops the task.
        let _ = self.client.calls.send(Call::Spawn(Box::pin(async move {
            select(pin!(async { drop(stopped.acquire().await) }), pin!(task)).await;
        })));
    }
}

/// Stops the worker as if its process had died.
pub(super) struct StopOnDrop(pub(super) Arc<Engine>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.begin_to_close();
        self.0.stopped.close();
    }
}
