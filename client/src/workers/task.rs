//! The task that drives one partition of a worker's machine. It loads the partition's state, supplies the committed
//! transactions, polls the machine, and performs the I/O that a poll asks for. After a read error it loads the state again.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, FutureExt, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::time::Time;
use waltz_workers::queue::Queue;
use waltz_workers::queue::format::BACKLOG_CONSUMER;
use waltz_workers::queue::roster::mix;
use waltz_workers::{Input, Io, IoOutcome, PartitionInput, Reply, Surroundings};

use super::budget::Usage;
use super::engine::{Engine, Loaded, Stepper};
use super::error_texts::ErrorTexts;
use super::gauges::{AttemptMetrics, Gauges};
use super::opening::watch_availability;
use super::store::{Store, append};
use super::{WorkerError, convert, relay};
use crate::connection::taps::Tap;
use crate::connection::watches::FeedPlace;
use crate::values::envelope::STATE_CONSUMER;
use crate::values::error::{AppendError, FeedError};

/// The wait after an error.
const RETRY_WAIT: Duration = Duration::from_secs(1);
/// A partition that the client has not mounted within this time is reported as a problem.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(30);
/// A problem that has not been reported again within this time has ended.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(5);
const GAUGE_INTERVAL: Duration = Duration::from_millis(500);
/// The time that the queue gets to see a new checkpoint. Until it does, another checkpoint would seem to be due.
const CHECKPOINT_FEED_WAIT: Duration = Duration::from_millis(100);

pub(super) async fn run(engine: &Engine, partition: PartitionId) {
    while let Some(Some((store, tap, queue))) =
        engine.unless_closing(Box::pin(keep_loading(engine, partition))).await
    {
        let serve = Task::new(engine, &store, tap, queue).serve();
        let result = match select(pin!(serve), pin!(store.await_exact_keys(engine))).await {
            Either::Left((result, _)) => result,
            Either::Right((never, _)) => match never {},
        };
        engine.change(|state| state.unload(partition));
        or_report(engine, partition, result).await;
    }
}

/// Tries to load the partition until the worker closes or the client unmounts it.
async fn keep_loading(
    engine: &Engine,
    partition: PartitionId,
) -> Option<(Store<'_>, Arc<Tap>, Queue)> {
    let attempts = async {
        let mut loaded = None;
        while loaded.is_none()
            && !engine.state().machine().is_closing()
            && engine.is_mounted(partition)
        {
            loaded = or_report(engine, partition, load(engine, partition).await).await;
        }
        loaded
    };
    match select(pin!(attempts), pin!(watch_availability(engine, partition))).await {
        Either::Left((loaded, _)) => loaded,
        Either::Right(_) => None,
    }
}

/// Reports an error and waits, so that the caller can try again.
async fn or_report<T>(
    engine: &Engine,
    partition: PartitionId,
    result: Result<T, WorkerError>,
) -> Option<T> {
    match result {
        Ok(value) => return Some(value),
        Err(error) => engine.report(partition, error),
    }
    engine.client.clock().sleep(RETRY_WAIT).await;
    None
}

async fn load(
    engine: &Engine,
    partition: PartitionId,
) -> Result<(Store<'_>, Arc<Tap>, Queue), WorkerError> {
    let client = &engine.log;
    let own = &client.shared.watches;
    let application = &engine.applier().shared.watches;
    // After a restore or fork, the two clients may follow different logs for a while.
    let mounted = async {
        loop {
            let own_moved = own.moved();
            let application_moved = application.moved();
            if let FeedPlace { log: Some(log), applied: Some(_), .. } = own.place(partition)
                && application.place(partition).log == Some(log)
            {
                return log;
            }
            select(pin!(own_moved), pin!(application_moved)).await;
        }
    };
    let log = client.clock().timeout(MOUNT_TIMEOUT, mounted).await.ok_or_else(|| {
        FeedError::TimedOut(format!("the client has not mounted partition {partition}"))
    })?;
    client.need_records();
    // The tap is opened before the state is read, so that it has every transaction after that state.
    let tap = client.shared.taps.open(partition);
    if engine.applier().has_callbacks {
        engine.client.shared.taps.wake_also(partition, &tap);
    }
    let store = Store { log: Some(log), ..Store::new(client, &engine.options, partition) };
    let queue = store.open(engine).await?;
    Ok((store, tap, queue))
}

struct Task<'a> {
    engine: &'a Engine,
    store: &'a Store<'a>,
    tap: Arc<Tap>,
    io: FuturesUnordered<BoxFuture<'a, IoOutcome>>,
    gauges: Gauges,
    gauges_due_at: Time,
    usage: Option<Usage>,
}

impl<'a> Task<'a> {
    /// Loads the queue into the machine.
    fn new(engine: &'a Engine, store: &'a Store<'a>, tap: Arc<Tap>, queue: Queue) -> Self {
        let Store { client, partition, log, .. } = *store;
        let seed = client.id().0 ^ mix(tap.number);
        let metrics = AttemptMetrics::register(&engine.name.text);
        engine.change(|state| {
            state.problems.remove(&partition);
            state.loaded.insert(
                partition,
                Loaded { log, tap: tap.clone(), metrics, error_texts: ErrorTexts::default() },
            );
            let loaded = PartitionInput::Loaded { queue: Box::new(queue), seed };
            state.step(Input::Partition(partition, loaded));
        });
        Self {
            engine,
            store,
            tap,
            io: FuturesUnordered::new(),
            gauges: Gauges::register(&engine.name.text, partition),
            gauges_due_at: Time::ZERO,
            usage: engine.options.memory.clone().map(Usage::new),
        }
    }

    /// Returns when the worker is closed, or the client stops following this log.
    async fn serve(mut self) -> Result<(), WorkerError> {
        let Store { client, partition, log, .. } = *self.store;
        let mut beginnings = None;
        loop {
            let tapped = self.tap.take();
            let place = client.shared.watches.place(partition);
            let application_log = self.engine.applier().shared.watches.place(partition).log;
            let is_same_log = place.log == log && application_log == log;
            let Some(applied) = place.applied.filter(|_| is_same_log) else { return Ok(()) };
            for run in &tapped.runs {
                self.catch_up(Mark::before(run.first)).await?;
                self.supply(PartitionInput::Fed(run.records()))?;
            }
            // A feed may skip transactions when it begins again.
            let has_begun = beginnings.replace(place.beginnings) != Some(place.beginnings);
            self.catch_up(if has_begun { applied } else { tapped.applied }).await?;
            if let Some(scan) = self.with_queue(Queue::next_scan) {
                let page = self.store.event_page(scan).await?;
                self.supply(PartitionInput::EventPage(page))?;
            }
            let Some(wait) = self.poll() else { return Ok(()) };
            self.wait(wait).await;
        }
    }

    fn with_queue<T>(&self, read: impl FnOnce(&Queue) -> T) -> T {
        self.engine.with_queue(self.store.partition, read).expect("only this task unloads it")
    }

    /// Gives records to the machine.
    fn supply(&self, records: PartitionInput<'_>) -> Result<(), WorkerError> {
        let partition = self.store.partition;
        match self.engine.step(Input::Partition(partition, records)) {
            Some(Reply::Unreadable(record)) => Err(convert::unreadable(partition, record)),
            _ => Ok(()),
        }
    }

    /// Reads the control records that the tap has left out.
    async fn catch_up(&mut self, upto: Mark) -> Result<(), WorkerError> {
        while let Some(after) =
            Some(self.with_queue(|queue| queue.mark)).filter(|mark| *mark < upto)
        {
            let page = self.store.control_page(after, upto).await?;
            self.supply(PartitionInput::ControlPage(page))?;
        }
        Ok(())
    }

    /// Starts all I/O that is due. Returns how long to wait, or `None` once the closing worker has left the partition.
    fn poll(&mut self) -> Option<Duration> {
        let Store { client, partition, .. } = *self.store;
        let workers = client.shared.taps.count_in(partition);
        let mut state = self.engine.stepper();
        let surroundings = Surroundings {
            wall_time: client.clock().wall_time(),
            application: self.engine.application(partition),
            log_partitions: client.partitions(),
            workers,
        };
        let reply = state.step(Input::Partition(partition, PartitionInput::Poll(surroundings)));
        self.update_diagnostics(&mut state);
        self.update_memory(&mut state);
        let io = std::mem::take(&mut state.io);
        drop(state);
        for io in io {
            self.io.push(perform(self.engine, self.store, io));
        }
        match reply {
            Some(Reply::Sleep(wait)) => Some(wait),
            Some(Reply::Left) => None,
            other => unreachable!("a poll is not answered with {other:?}"),
        }
    }

    fn update_diagnostics(&mut self, state: &mut Stepper<'_>) {
        let Store { client, partition, .. } = *self.store;
        let now = state.now;
        state.repeat_error_texts(client, partition, now);
        if state
            .problems
            .get(&partition)
            .is_some_and(|(_, time)| now.since(*time) > PROBLEM_LIFETIME)
        {
            state.problems.remove(&partition);
        }
        if now >= self.gauges_due_at
            && let Some(queue) = state.machine().queue(partition)
        {
            let stuck = state.machine().stuck(now).filter(|it| it.partition == partition).count();
            self.gauges.update(queue, client.partitions(), stuck);
            self.gauges_due_at = now + GAUGE_INTERVAL;
        }
    }

    fn update_memory(&mut self, state: &mut Stepper<'_>) {
        let partition = self.store.partition;
        if let Some(usage) = &mut self.usage
            && let Some(queue) = state.machine().queue(partition)
        {
            let is_short = usage.set(queue.backlog.bytes());
            state.step(Input::Partition(partition, PartitionInput::Memory { is_short }));
        }
    }

    /// Waits until the machine has something new to look at, or at most `longest`.
    async fn wait(&mut self, longest: Duration) {
        let Self { engine, store, tap, io, .. } = self;
        let mut woken = pin!(tap.wake.notified());
        let mut timer = pin!(store.client.clock().sleep(longest));
        poll_fn(|cx| {
            let mut has_changed = woken.as_mut().poll(cx).is_ready();
            while let Poll::Ready(Some(outcome)) = io.poll_next_unpin(cx) {
                engine.step(Input::Partition(store.partition, PartitionInput::Done(outcome)));
                has_changed = true;
            }
            if has_changed { Poll::Ready(()) } else { timer.as_mut().poll(cx) }
        })
        .await;
    }
}

fn perform<'a>(engine: &'a Engine, store: &'a Store<'a>, io: Io) -> BoxFuture<'a, IoOutcome> {
    let Store { client, partition, .. } = *store;
    match io {
        Io::Append(flight, conditional) => Box::pin(async move {
            let appended = append(client, partition, *conditional).await;
            let outcome = convert::append_outcome(&appended);
            match appended {
                Ok(_) | Err(AppendError::Conflict { .. } | AppendError::Closed) => {}
                Err(error) => engine.report(partition, error.into()),
            }
            IoOutcome::Appended(flight, outcome)
        }),
        Io::CheckDatabase => {
            let checked = engine.client.check_database(partition);
            Box::pin(checked.map(convert::database_check).map(IoOutcome::Checked))
        }
        Io::Relay { to, messages } => Box::pin(async move {
            let relayed = relay::deliver(engine, store, to, messages).await;
            IoOutcome::Relayed { to, relayed: or_report(engine, partition, relayed).await }
        }),
        Io::WriteCheckpoint { checkpoint, partitions } => Box::pin(async move {
            or_report(engine, partition, store.write_checkpoint(*checkpoint, partitions).await)
                .await;
            client.clock().sleep(CHECKPOINT_FEED_WAIT).await;
            IoOutcome::Checkpointed
        }),
        Io::ConfirmDefinition { definition, at } => Box::pin(async move {
            or_report(engine, partition, store.define(at, definition, &[]).await).await;
            IoOutcome::Confirmed
        }),
        Io::Search(scan) => {
            Box::pin(store.event_page(scan).map(|page| IoOutcome::Found(page.ok())))
        }
        Io::Hold { state, backlog } => Box::pin(async move {
            let advance = async {
                for (consumer, mark) in [(STATE_CONSUMER, state), (BACKLOG_CONSUMER, backlog)] {
                    if let Some(mark) = mark {
                        store.hold(consumer, mark).await?;
                    }
                }
                Ok(())
            };
            let is_stored = or_report(engine, partition, advance.await).await.is_some();
            IoOutcome::Held { is_stored }
        }),
    }
}
