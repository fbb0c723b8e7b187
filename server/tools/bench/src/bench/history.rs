//! `waltz bench history`: measures reading one entity's events, and appending based on them.

mod stored;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Args;
use serde::Serialize;
use tokio::task::JoinSet;
use waltz_admin::command::connect::connect;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_client::errors::AppendError;
use waltz_client::{
    AppendRequest, Client, Entity, History, HistoryOptions, LockId, Mark, NoDatabase, PartitionId,
    Query,
};
use waltz_core::time::Random;

use super::target::{Durability, ServerCost, Target, print_cost};
use super::{BenchArgs, load};
use crate::measure::disk::SyncSpeed;
use crate::measure::latency::{Latencies, Percentiles};

/// How many events each entity has at first.
const EVENTS_EACH: u64 = 20;
/// How many of them are stored together.
const AT_ONCE: u64 = 1000;
/// How many callers decide about one entity.
const CROWD: u32 = 1000;
/// A prime: steps of this length come to each entity once, and never to neighbours in a row.
const STRIDE: u128 = 2_654_435_761;

#[derive(Debug, Args)]
pub struct HistoryBench {
    #[command(flatten)]
    bench: BenchArgs,
    /// How many events to store before reading; each entity gets 20, spread over the log
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(EVENTS_EACH..))]
    events: u64,
    /// Measure the stored index on one node instead: after restarts, with little memory, and with most events archived
    #[arg(long, conflicts_with_all = ["server", "nodes", "partitions", "shards"])]
    stored: bool,
}

#[derive(Debug, Serialize)]
struct Report {
    bench: &'static str,
    payload_bytes: usize,
    events: u64,
    /// How long the first read of each partition took, which waits for the index.
    first_read_ms: f64,
    rows: Vec<Row>,
    servers: ServerCost,
    durable: Durability,
    disk: SyncSpeed,
}

#[derive(Debug, Serialize)]
struct Row {
    work: Work,
    callers: u32,
    per_second: f64,
    conflicts: u64,
    latency: Percentiles,
}

/// What a caller does, again and again.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum Work {
    /// Reads the events of an entity that nobody has read yet, so that all come from the journal.
    First,
    /// Reads those of a random entity.
    Read,
    /// Reads them, and appends another one on condition that none was added.
    Decide,
    /// Decides about the entity that all others decide about.
    Crowd,
}

#[derive(Debug, Clone, Default)]
struct Counter(u64);

impl Entity for Counter {
    const KIND: &str = "bench-counter";
    type Change = String;

    fn apply(&mut self, _: &String) {
        self.0 += 1;
    }
}

/// The entities of a run.
#[derive(Debug, Clone)]
struct Store {
    client: Client,
    counters: waltz_client::Entities<Counter>,
    /// Tells them from those of other runs in the same log.
    name: String,
    entities: u64,
    /// How many of them were read for the first time.
    firsts: Arc<AtomicU64>,
    partitions: u32,
    payload: Bytes,
    /// Histories are read after this mark.
    after: Mark,
}

impl Store {
    fn new(client: Client, bench: &BenchArgs, events: u64) -> Self {
        Self {
            counters: client.entities(bench.partitions).disposable(),
            name: format!("bench-{}", client.id()),
            client,
            entities: events / EVENTS_EACH,
            firsts: Arc::default(),
            partitions: bench.partitions,
            payload: load::Payloads::same(bench.payload).of(0),
            after: Mark::NONE,
        }
    }

    fn place(&self, entity: u64) -> (PartitionId, LockId) {
        (PartitionId((entity % u64::from(self.partitions)) as u32), LockId::new(&self.name, entity))
    }

    fn event(&self, lock: LockId) -> AppendRequest {
        AppendRequest::new(self.payload.clone()).event("changed").append_lock(lock)
    }

    async fn fill(&self) -> anyhow::Result<()> {
        let events = self.entities * EVENTS_EACH;
        for first in (0..events).step_by(AT_ONCE as usize) {
            let places =
                (first..events.min(first + AT_ONCE)).map(|n| self.place(n % self.entities));
            let append = |(partition, lock)| self.client.append(partition, self.event(lock));
            for append in places.map(append).collect::<Vec<_>>() {
                append.await.context("could not store the events to read")?;
            }
        }
        Ok(())
    }

    async fn read(&self, partition: PartitionId, query: &Query) -> anyhow::Result<History> {
        let history = self
            .client
            .history_with(partition, query, HistoryOptions::new().after(self.after))
            .await?;
        let found = history.transactions.len() as u64;
        ensure!(found >= EVENTS_EACH, "a history has {found} of {EVENTS_EACH} events");
        Ok(history)
    }

    /// An entity to work on. Of unread ones, only until `most` were read.
    fn draw(&self, work: Work, most: u64, random: &mut Random) -> Option<u64> {
        let Work::First = work else { return Some(random.bits() % self.entities) };
        let next = |read| (read < most).then_some(read + 1);
        let read = self.firsts.try_update(Ordering::Relaxed, Ordering::Relaxed, next).ok()?;
        Some((u128::from(read) * STRIDE % u128::from(self.entities)) as u64)
    }

    /// Does some work once. Whether it met a conflict.
    async fn work(&self, work: Work, entity: u64) -> anyhow::Result<bool> {
        let (partition, lock) = self.place(entity);
        match work {
            Work::First | Work::Read => drop(self.read(partition, &Query::new().lock(lock)).await?),
            Work::Decide => {
                let query = Query::new().lock(lock);
                let mark = self.read(partition, &query).await?.mark;
                match self.client.append_unless(partition, self.event(lock), &query, mark).await {
                    Err(AppendError::Conflict { .. }) => return Ok(true),
                    appended => _ = appended?,
                }
            }
            Work::Crowd => {
                let length = self.payload.len();
                let count = move |_: &Counter| Ok::<_, String>((vec!["x".repeat(length)], ()));
                self.counters.decide(&self.name, count).await?;
            }
        }
        Ok(false)
    }

    async fn measure(&self, work: Work, callers: u32, duration: Duration) -> anyhow::Result<Row> {
        // One row of first reads takes up to half of the entities, and the next one all others.
        let (most, duration) = match (work, self.firsts.load(Ordering::Relaxed)) {
            (Work::First, 1..) => (self.entities, Duration::MAX),
            _ => (self.entities.div_ceil(2), duration),
        };
        let began = Instant::now();
        let mut tasks = JoinSet::new();
        for caller in 0..callers {
            let store = self.clone();
            let mut random = Random::new(u64::from(caller) + 1);
            tasks.spawn(async move {
                let mut took = Vec::new();
                let mut conflicts = 0;
                let mut last = Instant::now();
                while last - began < duration
                    && let Some(entity) = store.draw(work, most, &mut random)
                {
                    conflicts += u64::from(store.work(work, entity).await?);
                    let before = std::mem::replace(&mut last, Instant::now());
                    took.push(last - before);
                }
                anyhow::Ok((took, conflicts))
            });
        }
        let ended = tasks.join_all().await;
        let seconds = began.elapsed().as_secs_f64();
        let mut latencies = Latencies::new();
        let mut conflicts = 0;
        for caller in ended {
            let (took, met) = caller?;
            took.into_iter().for_each(|latency| latencies.record(latency));
            conflicts += met;
        }
        let per_second = (latencies.count() - conflicts) as f64 / seconds;
        Ok(Row { work, callers, per_second, conflicts, latency: latencies.percentiles() })
    }
}

pub(super) async fn run(
    HistoryBench { bench, events, stored }: HistoryBench,
) -> anyhow::Result<Exit> {
    if stored {
        return stored::run(&bench, events).await;
    }
    let target = Target::start(&bench).await?;
    let disk = target.sync_speed()?;
    let client = connect(target.config(), NoDatabase::newest()).await?;
    let store = Store::new(client, &bench, events);
    store.fill().await?;
    let began = Instant::now();
    for entity in 0..u64::from(bench.partitions) {
        store.work(Work::Read, entity % store.entities).await?;
    }
    let first_read_ms = began.elapsed().as_secs_f64() * 1e3 / f64::from(bench.partitions);
    target.wait_until_quiet().await;
    let many = bench.in_flight;
    let mut rows = Vec::new();
    let reads = [(Work::First, 1), (Work::First, many), (Work::Read, 1), (Work::Read, many)];
    for (work, callers) in reads.into_iter().chain([(Work::Decide, many), (Work::Crowd, CROWD)]) {
        rows.push(store.measure(work, callers, bench.duration).await?);
    }
    store.client.close().await;
    let servers = target.cost(None, None, 0);
    let durable = target.durability().await?;
    target.stop().await?;
    let payload_bytes = bench.payload;
    let events = store.entities * EVENTS_EACH;
    let report = Report {
        bench: "history",
        payload_bytes,
        events,
        first_read_ms,
        rows,
        servers,
        durable,
        disk,
    };
    let mut output = Output::new();
    match bench.json {
        true => output.json(&report)?,
        false => print(&mut output, &report)?,
    }
    output.flush()?;
    Ok(Exit::Success)
}

fn print(output: &mut Output, report: &Report) -> std::io::Result<()> {
    let Report { events, payload_bytes, first_read_ms, .. } = report;
    output.line(format_args!(
        "history  {events} events of {payload_bytes} B, {EVENTS_EACH} for each entity; the first read \
         took {first_read_ms:.0} ms"
    ))?;
    for Row { work, callers, per_second, conflicts, latency } in &report.rows {
        let work = format!("{work:?}").to_lowercase();
        output.line(format_args!(
            "{work:8} {callers} at once: {per_second:.0}/s, {latency}, {conflicts} conflicts"
        ))?;
    }
    print_cost(output, &report.servers, &report.durable, &report.disk)
}
