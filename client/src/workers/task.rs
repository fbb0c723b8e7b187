//! The task that drives a worker's [`Member`] in one partition. It supplies the transactions that the client has applied,
//! and performs appends, deliveries, checkpoints and retention holds. After a read error it loads the state again.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::time::Time;

use super::engine::{Engine, Loaded};
use super::format::{BACKLOG_CONSUMER, STATE_CONSUMER};
use super::gauges::Gauges;
use super::log_clock::Now;
use super::member::{BATCH_JOBS, Demand, Member, PAUSE, Write};
use super::roster::mix;
use super::store::Store;
use super::{WorkerError, relay};
use crate::error::{AppendError, FeedError};
use crate::taps::Tap;

/// The wait after an error.
const RETRY: Duration = Duration::from_secs(1);

enum Event {
    Appended(u64, Result<TransactionId, AppendError>),
    /// The last message that was delivered, unless the delivery failed.
    Relayed(PartitionId, Option<TransactionId>),
    Checkpointed,
    /// The marks of the consumers, if they were stored.
    Reported(Option<[Mark; 2]>),
}

pub(super) async fn run(engine: &Engine, partition: PartitionId) {
    while !engine.state().is_closing && engine.is_mounted(partition) {
        let result = load_and_serve(engine, partition).await;
        engine.change(|state| _ = state.partitions.remove(&partition));
        or_report(engine, partition, result).await;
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

async fn load_and_serve(engine: &Engine, partition: PartitionId) -> Result<(), WorkerError> {
    let client = &engine.client;
    let mounted = async {
        loop {
            let moved = client.shared.watches.moved();
            match client.shared.watches.place(partition) {
                place if place.log.is_some() && place.applied.is_some() => return place.log,
                _ => moved.await,
            }
        }
    };
    let log = client.clock().timeout(30 * RETRY, mounted).await;
    let log = log.ok_or_else(|| {
        FeedError::TimedOut(format!("the client has not mounted partition {partition}"))
    })?;
    client.need_records();
    let tap = client.shared.taps.open(partition);
    let store = Store { log, ..Store::new(client, &engine.options, partition) };
    let member =
        Member::new(store.open().await?, engine.options.clone(), client.id().0 ^ mix(tap.number));
    engine.change(|state| {
        state.problems.remove(&partition);
        state
            .partitions
            .insert(partition, Loaded { member, tap: tap.clone(), waiters: BTreeMap::new() });
    });
    let now = client.clock().now();
    let (io, relaying) = Default::default();
    let mut task = Task {
        engine,
        store: &store,
        tap,
        io,
        relaying,
        checkpointed_at: Some(now),
        report_at: Some(now),
        reported: None,
        gauges: Gauges::register(&engine.name.text, partition),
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
    gauges: Gauges,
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
        let (client, mut beginnings) = (self.store.client, None);
        loop {
            let (tapped, place) =
                (self.tap.take(), client.shared.watches.place(self.store.partition));
            let Some(applied) = place.applied.filter(|_| place.log == self.store.log) else {
                return Ok(());
            };
            for run in &tapped.runs {
                self.catch_up(Mark::before(run.first)).await?;
                self.with_member(|member| {
                    run.records()
                        .try_for_each(|record| self.store.apply(&mut member.queue, &record))
                })?;
            }
            // A feed that begins again skips what another instance has applied to a shared database.
            let has_begun = beginnings.replace(place.beginnings) != Some(place.beginnings);
            self.catch_up(if has_begun { applied } else { tapped.applied }).await?;
            self.scan().await?;
            let Some(wait) = self.poll_member(applied) else { return Ok(()) };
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
        let range = self.with_member(|Member { queue, .. }| {
            queue.wants_scan().then_some((queue.scanned, queue.mark))
        });
        if let Some((after, upto)) = range {
            let page = self.store.event_page(&self.engine.options.definition, after, upto).await?;
            self.with_member(|member| member.queue.scan(&page.transactions, page.mark));
            self.tap.wake.notify_one();
        }
        Ok(())
    }

    /// Starts all I/O that is due. Returns how long to wait, or `None` once the closing member has left.
    fn poll_member(&mut self, applied: Mark) -> Option<Duration> {
        let (engine, Store { client, partition, .. }) = (self.engine, self.store);
        let now = Now { time: client.clock().now(), wall: client.clock().wall_time() };
        let state = &mut *engine.state();
        let mut demand = state.demand(&engine.options, now.time);
        let Loaded { member, waiters, .. } = state.partitions.get_mut(partition)?;
        // A process whose database is being rebuilt could not run its share of the jobs.
        if demand == Demand::Wanted && applied < member.queue.mark {
            demand = Demand::Idle;
        }
        let mut writes = Vec::new();
        let wait = member.poll(now, demand, &mut writes);
        for Write { flight, request, unless, at } in writes {
            self.io.push(Box::pin(async move {
                Event::Appended(
                    flight,
                    client.append_unless(*partition, request, &unless, at).await,
                )
            }));
        }
        for (ticket, ending) in member.settled.drain(..) {
            // The caller need not wait for the outcome.
            let _ = waiters.remove(&ticket).map(|waiter| waiter.send(ending));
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
        (demand != Demand::Closing || !member.has_left()).then_some(wait)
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
        let (engine, store, queue) = (self.engine, self.store, &member.queue);
        let (head, published) = &queue.head;
        let (Some(rank), Some(last)) = (member.rank(), self.checkpointed_at) else { return };
        let window = engine.options.window as u64;
        let least = if now.since(last) >= 6 * engine.options.report_every {
            window.min(128)
        } else {
            window
        };
        let work = queue.mark.count() - published.count() + queue.finished;
        // A checkpoint that has scanned less than its predecessor could refer to trimmed events.
        if work >= (least + queue.size() / 4) * (1 + rank as u64) && queue.scanned >= head.scanned {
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
        let (engine, store, queue) = (self.engine, self.store, &member.queue);
        if member.rank().is_none() || self.report_at.take_if(|due| *due <= now).is_none() {
            return;
        }
        let marks =
            [queue.head.0.hold, queue.oldest().map_or(queue.mark, Mark::before).min(queue.scanned)];
        self.gauges.update(queue);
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
        let (mut woken, mut timer) =
            (pin!(tap.wake.notified()), pin!(self.store.client.clock().sleep(longest)));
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
            Event::Relayed(to, last) => {
                self.relaying.remove(&to);
                if let Some(last) = last {
                    self.with_member(|member| member.delivered(to, last));
                }
            }
            Event::Checkpointed => self.checkpointed_at = Some(clock.now()),
            Event::Reported(marks) => {
                let rank = self.with_member(|member| member.rank()).unwrap_or(0) as u32;
                self.report_at = Some(clock.now() + self.engine.options.report_every * (1 + rank));
                self.reported = marks;
            }
        }
    }
}
