//! The state that a worker's handles share with its partition tasks, and the task that starts those.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::sync::{Notify, Semaphore, oneshot};
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::time::{Time, WallTime};

use super::companion::Companion;
use super::format::Name;
use super::gauges::AttemptMetrics;
use super::member::{Assignment, Demand, LONG_ATTEMPT, Member, Outcome, PAUSE, Ticket};
use super::options::Policy;
use super::queue::Queue;
use super::registry::Registry;
use super::{JobError, WorkerError, WorkerOptions, task};
use crate::connection::channel::call::Call;
use crate::connection::client::Client;
use crate::connection::taps::{Tap, locked};
use crate::values::planted::ClientBug;

/// A job is not started while this process still runs so many of its earlier attempts.
const MOST_OVERLAPS: usize = 2;
/// How long a handler gets to react to its timeout before it counts as stuck.
const CANCELLATION_TIME: Duration = Duration::from_millis(200);

pub(super) type Waiter = oneshot::Sender<Result<(), JobError>>;

pub(super) struct Engine {
    /// The application's client.
    pub(super) client: Client,
    /// The client that reads and appends: the same one, or its [`Companion`].
    pub(super) log: Client,
    pub(super) started_at: WallTime,
    pub(super) missing_key_warning: Once,
    pub(super) options: WorkerOptions,
    pub(super) name: Name,
    pub(super) registry: Arc<Registry>,
    state: Mutex<State>,
    /// Wakes a caller that waits for a job.
    pub(super) jobs: Notify,
    /// Signals changes of the tasks, their partitions and their problems.
    changed: Notify,
    /// A semaphore without permits; closing it ends all tasks. A watch channel would wake them in a random order,
    /// which a simulation can't repeat.
    stopped: Arc<Semaphore>,
}

/// A partition whose state is loaded.
pub(super) struct Loaded {
    pub(super) member: Member,
    /// The log that the state was read from.
    pub(super) log: Option<CreationId>,
    pub(super) tap: Arc<Tap>,
    pub(super) metrics: AttemptMetrics,
    pub(super) waiters: BTreeMap<Ticket, Waiter>,
    /// Callers whose outcome is committed, each with the mark that the application has to apply before they are told.
    pub(super) committed: VecDeque<(Mark, Waiter)>,
}

impl Drop for Loaded {
    fn drop(&mut self) {
        self.committed.drain(..).for_each(|(_, waiter)| _ = waiter.send(Ok(())));
    }
}

/// A handler or final decision that has not returned. Its attempt may have lost the job.
pub(super) struct Handler {
    pub(super) partition: PartitionId,
    pub(super) job: TransactionId,
    pub(super) deadline: Time,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) partitions: BTreeMap<PartitionId, Loaded>,
    pub(super) tasks: BTreeSet<PartitionId>,
    /// The partitions that are not loaded, and whose servers did not answer when they were last asked.
    pub(super) unavailable: BTreeSet<PartitionId>,
    /// Whether the application has been told that the worker is open.
    pub(super) has_opened: bool,
    /// Since when a job of any of the client's workers runs in isolation.
    isolated_since: Option<Time>,
    /// By the number of the partition's tap, and the attempt's ticket.
    pub(super) handlers: BTreeMap<(u64, Ticket), Handler>,
    /// The last error in each partition, and when it happened.
    pub(super) problems: BTreeMap<PartitionId, (WorkerError, Time)>,
    /// How many callers wait for a job.
    pub(super) takers: usize,
    /// When a caller last waited for a job or had one.
    pub(super) active_at: Option<Time>,
    pub(super) is_closing: bool,
    pub(super) has_discarded_while_closing: bool,
    /// The partition of the last job, for round-robin.
    turn: u32,
}

impl State {
    /// Takes a job. The tap's number tells its member from a later one of the same partition.
    pub(super) fn take(
        &mut self,
        policy: Policy,
        now: Time,
    ) -> Option<(PartitionId, u64, Assignment)> {
        let last = PartitionId(self.turn);
        let ranges =
            [(Bound::Excluded(last), Bound::Unbounded), (Bound::Unbounded, Bound::Included(last))];
        let mut taken = ranges.into_iter().find_map(|range| {
            self.partitions.range_mut(range).find_map(|(partition, it)| {
                Some((*partition, it.tap.number, it.member.take(policy, now)?))
            })
        })?;
        self.turn = taken.0.0;
        self.active_at = Some(now);
        let (partition, _, assignment) = &mut taken;
        let is_same = |it: &&Handler| (it.partition, it.job) == (*partition, assignment.job);
        if assignment.attempt > 1
            && self.handlers.values().filter(is_same).count() >= MOST_OVERLAPS
            && !self.partitions[partition].member.queue.planted.has(ClientBug::RetryWhileStuck)
        {
            let error = "two earlier attempts have timed out, and their handlers still run";
            assignment.verdict.get_or_insert(Outcome::Failed(error.to_owned()));
        }
        Some(taken)
    }

    pub(super) fn stuck(&self, now: Time) -> impl Iterator<Item = &Handler> {
        self.handlers.values().filter(move |it| now.since(it.deadline) >= CANCELLATION_TIME)
    }

    pub(super) fn demand(&self, options: &WorkerOptions, now: Time) -> Demand {
        if self.is_closing {
            Demand::Closing
        } else if self.isolated_since.is_some_and(|then| now.since(then) >= LONG_ATTEMPT) {
            Demand::Idle
        } else if self.takers > 0
            || self.active_at.is_some_and(|then| now.since(then) < options.lease)
        {
            Demand::Wanted
        } else {
            Demand::Idle
        }
    }

    /// Whether a partition that is not loaded may still lack the worker's last change. Events that are appended there
    /// before it gets that change would not become jobs.
    pub(super) fn has_unconfirmed_change(&self) -> bool {
        self.partitions.values().any(|it| !it.member.queue.definitions.is_confirmed())
    }

    /// Whether all partitions are loaded, or all that are available if the others can follow safely.
    pub(super) fn is_open(&self) -> bool {
        let is_decided = |one| self.partitions.contains_key(one) || self.unavailable.contains(one);
        self.partitions.len() == self.tasks.len()
            || !self.partitions.is_empty()
                && self.tasks.iter().all(is_decided)
                && !self.has_unconfirmed_change()
    }

    pub(super) fn wake_tasks(&self) {
        self.partitions.values().for_each(|loaded| loaded.tap.wake.notify_one());
    }
}

impl Engine {
    pub(super) fn start(client: Client, options: WorkerOptions) -> Arc<Self> {
        let name = Name::new(&options.name);
        let stopped = Arc::new(Semaphore::new(0));
        let (state, jobs, changed) = Default::default();
        let companion = Companion::of(&client);
        let engine = Arc::new(Self {
            log: companion.as_ref().map_or(&client, |companion| &companion.0).clone(),
            started_at: client.clock().wall_time(),
            missing_key_warning: Once::new(),
            registry: client.shared.extensions.get::<Registry>(),
            client,
            options,
            name,
            state,
            jobs,
            changed,
            stopped,
        });
        engine.start_tasks();
        let supervised = engine.clone();
        let guard = StopOnDrop(engine.clone());
        let mut health = HealthEntry(engine.clone(), engine.client.shared.taps.next_number());
        engine.spawn(async move {
            // The worker stops with its client or its runtime.
            let _guards = (guard, companion);
            while supervised.client.pause(2 * PAUSE).await.is_ok() {
                supervised.start_tasks();
                supervised.observe_isolation();
                health.update();
            }
        });
        engine
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_waiters();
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
        match select(work, pin!(self.wait_for(|state| state.is_closing.then_some(())))).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(_) => None,
        }
    }

    fn observe_isolation(&self) {
        let job = self.registry.isolated_job();
        let now = self.client.clock().now();
        let since = &mut self.state().isolated_since;
        *since = job.map(|_| since.unwrap_or(now));
    }

    pub(super) fn with_queue<T>(
        &self,
        partition: PartitionId,
        read: impl FnOnce(&Queue) -> T,
    ) -> Option<T> {
        self.state().partitions.get(&partition).map(|loaded| read(&loaded.member.queue))
    }

    /// Notes an error that will be retried, and logs it unless it repeats the last one.
    pub(super) fn report(&self, partition: PartitionId, error: WorkerError) {
        if self.state().problems.get(&partition).is_none_or(|(last, _)| *last != error) {
            tracing::warn!(worker = self.name.text, %partition, %error, "a worker is blocked");
        }
        self.change(|state| {
            _ = state.problems.insert(partition, (error, self.client.clock().now()))
        });
    }

    pub(super) fn is_mounted(&self, partition: PartitionId) -> bool {
        super::chains::mounts(&self.client, partition)
    }

    pub(super) fn begin_to_close(&self) {
        self.change(|state| {
            state.is_closing = true;
            state.wake_tasks();
        });
        self.jobs.notify_waiters();
    }

    fn start_tasks(self: &Arc<Self>) {
        for partition in
            (0..self.client.partitions()).map(PartitionId).filter(|one| self.is_mounted(*one))
        {
            let mut state = self.state();
            if !state.is_closing && state.tasks.insert(partition) {
                drop(state);
                let slot = TaskSlot(self.clone(), partition);
                self.spawn(async move {
                    task::run(&slot.0, partition).await;
                    drop(slot);
                });
            }
        }
    }

    /// Drops a partition's state, and reports the results that are given up with it.
    pub(super) fn unload(&self, partition: PartitionId) {
        let mut state = self.state();
        let Some(mut loaded) = state.partitions.remove(&partition) else { return };
        let discarded = loaded.member.abandon();
        discarded.iter().for_each(|(_, why)| state.note_discard(why));
        drop(state);
        discarded.iter().for_each(|(job, why)| self.report_discard(partition, *job, why));
        self.changed.notify_waiters();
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

/// Keeps a worker's stuck handlers or its isolated job in the client's health, until it is dropped.
struct HealthEntry(Arc<Engine>, u64);

impl HealthEntry {
    fn update(&mut self) {
        let Self(engine, number) = self;
        let stuck = engine.state().stuck(engine.client.clock().now()).count();
        let isolated = engine.registry.isolated_job().filter(|job| job.worker == engine.name.text);
        let mut entries = engine.client.shared.monitor.problems();
        if stuck > 0 {
            let problem = format!(
                "{stuck} of its handlers still run after their timeout; give their calls a timeout, or restart the process"
            );
            entries.insert(*number, (engine.name.text.clone(), problem));
            engine.changed.notify_waiters();
        } else if let Some(job) = isolated {
            entries.insert(*number, (engine.name.text.clone(), WorkerError::from(job).to_string()));
        } else {
            entries.remove(number);
        }
    }
}

impl Drop for HealthEntry {
    fn drop(&mut self) {
        self.0.client.shared.monitor.problems().remove(&self.1);
    }
}

/// Unregisters a partition's task, however it ends.
struct TaskSlot(Arc<Engine>, PartitionId);

impl Drop for TaskSlot {
    fn drop(&mut self) {
        self.0.unload(self.1);
        self.0.change(|state| {
            state.tasks.remove(&self.1);
            state.unavailable.remove(&self.1);
            state.problems.remove(&self.1);
        });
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
