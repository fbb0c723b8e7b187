//! The task that drives a worker's [`Member`] in one partition. It supplies the committed transactions and the
//! application's position, and performs appends, deliveries, checkpoints and retention holds. After a read error it loads the state again.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, FutureExt, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::time::Time;

use super::budget::Usage;
use super::engine::{Engine, Loaded, State};
use super::format::{BACKLOG_CONSUMER, micros};
use super::gauges::{AttemptMetrics, Gauges};
use super::log_clock::Now;
use super::member::{BATCH_JOBS, Demand, Member, PAUSE, Write};
use super::opening::watch_availability;
use super::queue::Queue;
use super::relay::Relayed;
use super::roster::mix;
use super::store::Store;
use super::{WorkerError, relay};
use crate::connection::mark_checks::Checked;
use crate::connection::taps::Tap;
use crate::connection::watches::FeedPlace;
use crate::values::envelope::STATE_CONSUMER;
use crate::values::error::{AppendError, FeedError};
use crate::values::transaction::Transaction;

/// The wait after an error.
const RETRY: Duration = Duration::from_secs(1);
/// A dormant member waits one [`PAUSE`] for every so many workers of its client, up to the longest wait.
const WORKERS_PER_PAUSE: usize = 8;
const LONGEST_DORMANT_WAIT: Duration = Duration::from_secs(1);

enum Event {
    Appended(u64, Result<TransactionId, AppendError>),
    /// `None` if the delivery failed.
    Relayed(PartitionId, Option<Relayed>),
    Checked(Checked),
    Checkpointed,
    Confirmed,
    /// The events up to a mark that this process lacks, unless the search failed.
    FoundUnknown(Option<(Vec<TransactionId>, Mark)>),
    /// The marks of the consumers, if they were stored.
    Reported(Option<[Mark; 2]>),
}

pub(super) async fn run(engine: &Engine, partition: PartitionId) {
    while let Some(Some((store, tap, queue))) =
        engine.unless_closing(Box::pin(keep_loading(engine, partition))).await
    {
        let result = serve(engine, &store, tap, queue).await;
        engine.unload(partition);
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
        while loaded.is_none() && !engine.state().is_closing && engine.is_mounted(partition) {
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
    engine.client.clock().sleep(RETRY).await;
    None
}

async fn load(
    engine: &Engine,
    partition: PartitionId,
) -> Result<(Store<'_>, Arc<Tap>, Queue), WorkerError> {
    let client = &engine.log;
    let watches = &engine.log.shared.watches;
    let mounted = async {
        loop {
            let moved = watches.moved();
            let also_moved = engine.client.shared.watches.moved();
            match (watches.place(partition), engine.client.shared.watches.place(partition)) {
                (FeedPlace { log: Some(log), applied: Some(_), .. }, other)
                    if other.log == Some(log) =>
                {
                    return Some(log);
                }
                _ => _ = select(pin!(moved), pin!(also_moved)).await,
            }
        }
    };
    let log = client.clock().timeout(30 * RETRY, mounted).await;
    let log = log.ok_or_else(|| {
        FeedError::TimedOut(format!("the client has not mounted partition {partition}"))
    })?;
    client.need_records();
    let tap = client.shared.taps.open(partition);
    if engine.client.has_callbacks {
        engine.client.shared.taps.wake_also(partition, &tap);
    }
    let store = Store { log, ..Store::new(client, &engine.options, partition) };
    let queue = store.open(engine).await?;
    Ok((store, tap, queue))
}

async fn serve(
    engine: &Engine,
    store: &Store<'_>,
    tap: Arc<Tap>,
    queue: Queue,
) -> Result<(), WorkerError> {
    let Store { client, partition, log, .. } = *store;
    let seed = client.id().0 ^ mix(tap.number);
    if partition.0 == 0 && !queue.definitions.is_upgraded() && !engine.options.keeps_first_format {
        let text = "the worker has the format of version 0.1.2; run `waltz worker upgrade` once no process needs that";
        tracing::warn!(worker = engine.name.text, "{text}");
    }
    let member = Member::new(queue, &engine.options, engine.client.has_callbacks, seed);
    let metrics = AttemptMetrics::register(&engine.name.text);
    engine.change(|state| {
        state.unavailable.remove(&partition);
        state.problems.remove(&partition);
        let (waiters, committed) = Default::default();
        let loaded = Loaded { member, log, tap: tap.clone(), metrics, waiters, committed };
        state.partitions.insert(partition, loaded);
    });
    let now = client.clock().now();
    let (io, relaying) = Default::default();
    let mut task = Task {
        engine,
        store,
        tap,
        io,
        relaying,
        checkpointed_at: Some(now),
        report_at: Some(now),
        reported: None,
        is_confirming: false,
        is_searching: false,
        gauges: Gauges::register(&engine.name.text, partition),
        upkeep_at: now,
        usage: engine.options.memory.clone().map(Usage::new),
    };
    task.serve().await
}

struct Task<'a> {
    engine: &'a Engine,
    store: &'a Store<'a>,
    tap: Arc<Tap>,
    io: FuturesUnordered<BoxFuture<'a, Event>>,
    relaying: BTreeSet<PartitionId>,
    /// `None` while a checkpoint is being written.
    checkpointed_at: Option<Time>,
    /// `None` while the consumers are being advanced.
    report_at: Option<Time>,
    reported: Option<[Mark; 2]>,
    is_confirming: bool,
    is_searching: bool,
    gauges: Gauges,
    /// When the gauges and the definition are next looked at.
    upkeep_at: Time,
    usage: Option<Usage>,
}

impl Task<'_> {
    fn with_member<T>(&self, work: impl FnOnce(&mut Member) -> T) -> T {
        let mut state = self.engine.state();
        work(
            &mut state
                .partitions
                .get_mut(&self.store.partition)
                .expect("only this task unloads it")
                .member,
        )
    }

    /// Returns when the worker is closed, or the client stops following this log.
    async fn serve(&mut self) -> Result<(), WorkerError> {
        let client = self.store.client;
        let mut beginnings = None;
        loop {
            let tapped = self.tap.take();
            let place = client.shared.watches.place(self.store.partition);
            let of_application = self.engine.client.shared.watches.place(self.store.partition).log;
            let is_same_log = [place.log, of_application] == [self.store.log; 2];
            let Some(applied) = place.applied.filter(|_| is_same_log) else {
                return Ok(());
            };
            for run in &tapped.runs {
                self.catch_up(Mark::before(run.first)).await?;
                self.with_member(|member| {
                    run.records()
                        .try_for_each(|record| self.store.apply(&mut member.queue, &record))
                })?;
            }
            // A feed may skip transactions when it begins again.
            let has_begun = beginnings.replace(place.beginnings) != Some(place.beginnings);
            self.catch_up(if has_begun { applied } else { tapped.applied }).await?;
            self.scan().await?;
            let Some(wait) = self.poll_member() else { return Ok(()) };
            self.wait(wait).await;
        }
    }

    /// Reads the control records that the tap has left out.
    async fn catch_up(&mut self, upto: Mark) -> Result<(), WorkerError> {
        while let Some(after) =
            Some(self.with_member(|member| member.queue.mark)).filter(|mark| *mark < upto)
        {
            let page = self.store.control_page(after, upto).await?;
            self.with_member(|member| self.store.apply_page(&mut member.queue, &page))?;
        }
        Ok(())
    }

    /// Reads one page of the events that are not in memory.
    async fn scan(&mut self) -> Result<(), WorkerError> {
        if let Some(scan) = self.with_member(|member| member.queue.next_scan()) {
            let page = self.store.event_page(scan).await?;
            self.with_member(|member| member.queue.scan(page.transactions, page.mark));
            self.tap.wake.notify_one();
        }
        Ok(())
    }

    /// Starts all I/O that is due. Returns how long to wait, or `None` once the closing member has left.
    fn poll_member(&mut self) -> Option<Duration> {
        let engine = self.engine;
        let Store { client, partition, .. } = self.store;
        let now = Now { time: client.clock().now(), wall: client.clock().wall_time() };
        let mut guard = engine.state();
        let state = &mut *guard;
        let demand = state.demand(&engine.options, now.time);
        let destinations = state.partitions.get(partition)?.member.queue.outbox.keys().copied();
        let reachable = destinations.filter(|to| state.partitions.contains_key(to)).collect();
        if now.time >= self.upkeep_at {
            let stuck = state.stuck(now.time).filter(|it| it.partition == *partition).count();
            self.gauges.update(
                &state.partitions.get(partition)?.member.queue,
                client.partitions(),
                stuck,
            );
            self.upkeep_at = now.time + RETRY / 2;
            self.start_confirmation(state);
            self.start_search_for_unknown(&state.partitions.get(partition)?.member);
        }
        let Loaded { member, waiters, committed, metrics, .. } =
            state.partitions.get_mut(partition)?;
        let place = engine.client.shared.watches.place(*partition);
        member.observe(place, now.time);
        member.reachable = reachable;
        let mut writes = Vec::new();
        let wait = member.poll(now, demand, &mut writes);
        if member.failures > 0 {
            metrics.failures.increment(std::mem::take(&mut member.failures));
        }
        if member.start_check(now.time) {
            self.io.push(Box::pin(engine.client.check_database(*partition).map(Event::Checked)));
        }
        if let Some(usage) = &mut self.usage {
            member.queue.backlog.is_short_of_memory = usage.set(member.queue.backlog.bytes());
        }
        for Write { flight, request, unless, at } in writes {
            self.io.push(Box::pin(async move {
                Event::Appended(
                    flight,
                    client.append_unless(*partition, request, &unless, at).await,
                )
            }));
        }
        // A caller need not wait for its outcome.
        for ticket in member.prepared.drain(..) {
            let _ = waiters.remove(&ticket).map(|waiter| waiter.send(Ok(())));
        }
        for (ticket, ending) in member.settled.drain(..) {
            match waiters.remove(&ticket).filter(|waiter| !waiter.is_closed()) {
                Some(waiter) if ending.is_ok() => committed.push_back((member.queue.mark, waiter)),
                Some(waiter) => _ = waiter.send(ending),
                None => {}
            }
        }
        while let Some((_, waiter)) =
            committed.pop_front_if(|(mark, _)| place.applied >= Some(*mark))
        {
            let _ = waiter.send(Ok(()));
        }
        if state.takers > 0 || member.is_running() {
            state.active_at = Some(now.time);
        }
        if member.has_job() {
            engine.jobs.notify_one();
        }
        if state.problems.get(partition).is_some_and(|(_, time)| now.time.since(*time) > 5 * RETRY)
        {
            state.problems.remove(partition);
        }
        self.start_relays(member);
        self.start_checkpoint(member, now.time);
        self.start_report(member, now.time);
        let is_dormant = committed.is_empty() && member.is_dormant(now.time);
        let has_ended =
            demand == Demand::Closing && member.has_left() && member.are_results_applied();
        let notices = std::mem::take(&mut member.notices);
        let problem = member.problem(*partition);
        let discarded = std::mem::take(&mut member.discarded);
        discarded.iter().for_each(|(_, why)| state.note_discard(why));
        drop(guard);
        discarded.iter().for_each(|(job, why)| engine.report_discard(*partition, *job, why));
        for (id, text) in notices {
            tracing::warn!(worker = engine.name.text, "job {}/{id}: {text}", partition.0);
        }
        problem.into_iter().for_each(|problem| engine.report(*partition, problem));
        (!has_ended).then(|| if is_dormant { self.dormant_wait(now.time).max(wait) } else { wait })
    }

    /// The time until a dormant member's next poll. It is longer in a client with many workers, whose polls would
    /// otherwise keep the processor busy. A transaction or a close still wakes the task at once.
    fn dormant_wait(&self, now: Time) -> Duration {
        let workers = self.store.client.shared.taps.count_in(self.store.partition);
        // Polls renew `State::active_at`, which expires after a lease.
        let longest = LONGEST_DORMANT_WAIT.min(self.engine.options.lease / 3);
        let wait = longest.min(PAUSE * (workers / WORKERS_PER_PAUSE) as u32);
        self.report_at.map_or(wait, |due| wait.min(due.since(now)))
    }

    /// Repeats a changed definition once all partitions have it, so that later processes can open without some of them.
    fn start_confirmation(&mut self, state: &State) {
        let Self { engine, store, .. } = *self;
        let queue = &state.partitions[&store.partition].member.queue;
        let mark = queue.mark;
        let current = queue.definitions.current();
        if !self.is_confirming
            && !queue.definitions.is_confirmed()
            && state.partitions.len() == store.client.partitions() as usize
            && state.partitions.values().all(|it| it.member.queue.definitions.current() == current)
        {
            let define = store.define(mark, current.clone());
            self.is_confirming = true;
            self.io.push(Box::pin(async move {
                or_report(engine, store.partition, define.await).await;
                Event::Confirmed
            }));
        }
    }

    fn start_search_for_unknown(&mut self, member: &Member) {
        if !self.is_searching
            && let Some(scan) = member.next_search_for_unknown()
        {
            self.is_searching = true;
            // A failure only costs roll calls until a later search succeeds.
            self.io.push(Box::pin(self.store.event_page(scan).map(|page| {
                Event::FoundUnknown(
                    page.ok()
                        .map(|it| (it.transactions.iter().map(Transaction::id).collect(), it.mark)),
                )
            })));
        }
    }

    fn start_relays(&mut self, member: &Member) {
        let Self { engine, store, .. } = *self;
        for (to, ids) in member.outgoing() {
            let ids: Vec<_> =
                ids.take(if self.relaying.contains(&to) { 0 } else { BATCH_JOBS }).collect();
            if !ids.is_empty() {
                self.relaying.insert(to);
                self.io.push(Box::pin(async move {
                    Event::Relayed(
                        to,
                        or_report(
                            engine,
                            store.partition,
                            relay::deliver(engine, store, to, ids).await,
                        )
                        .await,
                    )
                }));
            }
        }
    }

    /// A checkpoint is due when the work since the last one outweighs its size, so its cost per job is constant. In a
    /// quiet log less work suffices, so that retention can advance. Members of higher rank wait longer.
    fn start_checkpoint(&mut self, member: &Member, now: Time) {
        let engine = self.engine;
        let store = self.store;
        let queue = &member.queue;
        let (head, published) = &queue.head;
        let (Some(rank), Some(last)) = (member.rank(), self.checkpointed_at) else { return };
        let window = engine.options.window as u64;
        let least = if now.since(last) >= 6 * engine.options.report_every {
            // Checkpoints take up to two records for each part, and may be only half of the work. Many idle workers
            // would otherwise make each other's checkpoints due for ever.
            window.min(128.max(4 * queue.checkpoint_parts))
        } else {
            window
        };
        let work = queue.mark.count() - published.count() + queue.finished;
        // A checkpoint that has scanned less than its predecessor could refer to trimmed events.
        if work >= (least + queue.checkpoint_cost()) * (1 + rank as u64)
            && queue.scanned >= head.scanned
        {
            let write = store.write_checkpoint(queue.checkpoint(), head.partitions);
            self.checkpointed_at = None;
            self.io.push(Box::pin(async move {
                or_report(engine, store.partition, write.await).await;
                // The queue has to see the new head before the next check.
                store.client.clock().sleep(PAUSE).await;
                Event::Checkpointed
            }));
        }
    }

    fn start_report(&mut self, member: &Member, now: Time) {
        let engine = self.engine;
        let store = self.store;
        let queue = &member.queue;
        if member.rank().is_none() || self.report_at.take_if(|due| *due <= now).is_none() {
            return;
        }
        let marks =
            [queue.head.0.hold, queue.oldest().map_or(queue.mark, Mark::before).min(queue.scanned)];
        let reported = self.reported;
        self.io.push(Box::pin(async move {
            let advance = async {
                for (index, consumer) in [STATE_CONSUMER, BACKLOG_CONSUMER].into_iter().enumerate()
                {
                    if reported.is_none_or(|reported| reported[index] != marks[index]) {
                        store.hold(consumer, marks[index]).await?;
                    }
                }
                Ok(marks)
            };
            Event::Reported(or_report(engine, store.partition, advance.await).await)
        }));
    }

    async fn wait(&mut self, longest: Duration) {
        let tap = self.tap.clone();
        let mut woken = pin!(tap.wake.notified());
        let mut timer = pin!(self.store.client.clock().sleep(longest));
        poll_fn(|cx| {
            let mut has_changed = woken.as_mut().poll(cx).is_ready();
            while let Poll::Ready(Some(event)) = self.io.poll_next_unpin(cx) {
                self.handle(event);
                has_changed = true;
            }
            if has_changed { Poll::Ready(()) } else { timer.as_mut().poll(cx) }
        })
        .await;
    }

    fn handle(&mut self, event: Event) {
        let clock = self.store.client.clock();
        match event {
            Event::Appended(flight, outcome) => {
                match &outcome {
                    Ok(_) if self.with_member(|member| member.is_clock_stuck()) => {
                        self.engine.report(
                            self.store.partition,
                            WorkerError::ClockStuck(self.store.partition),
                        )
                    }
                    Ok(_) | Err(AppendError::Conflict { .. } | AppendError::Closed) => {}
                    Err(error) => self.engine.report(self.store.partition, error.clone().into()),
                }
                self.with_member(|member| member.appended(flight, outcome));
            }
            Event::Relayed(to, relayed) => {
                self.relaying.remove(&to);
                if let Some(relayed) = relayed {
                    self.with_member(|member| member.relayed(to, relayed));
                }
            }
            Event::Checked(outcome) => {
                self.with_member(|member| member.checked(outcome, clock.now()))
            }
            Event::Checkpointed => self.checkpointed_at = Some(clock.now()),
            Event::Confirmed => self.is_confirming = false,
            Event::FoundUnknown(found) => {
                self.is_searching = false;
                if let Some((events, upto)) = found {
                    self.with_member(|member| member.found_unknown(&events, upto));
                }
            }
            Event::Reported(marks) => {
                let rank = self.with_member(|member| member.rank()).unwrap_or(0) as u32;
                // All workers of a client report at the same moments, so that the node can batch their changes.
                let now = clock.now();
                let interval = self.engine.options.report_every;
                let passed =
                    Duration::from_micros(micros(now.since(Time::ZERO)) % micros(interval));
                self.report_at = Some(now + (interval * (1 + rank)).saturating_sub(passed));
                self.reported = marks;
            }
        }
    }
}
