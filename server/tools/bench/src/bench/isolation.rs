//! `waltz bench isolation`: measures how much heavy searches in one log slow down another log.
//!
//! The benchmark creates two logs and has one node serve both. A single caller appends to the first log and reads
//! small histories from it. Turns in which nothing else runs alternate with turns in which many callers search the
//! second log, so a machine whose speed drifts changes both sides of each ratio alike.

mod searchers;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Args;
use searchers::Searchers;
use serde::Serialize;
use tokio::time::{sleep, timeout};
use waltz_admin::command::connect::connect;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_client::operator::{Log, LogId, LogSettings, NodeId, OperatorRequest};
use waltz_client::{
    AppendRequest, Client, HistoryOptions, LockId, NoDatabase, PartitionId, Partitions, Query,
};
use waltz_core::cluster::ALL_LOGS;

use super::target::{Durability, ServerCost, Target, print_cost};
use super::{BenchArgs, load};
use crate::measure::disk::SyncSpeed;
use crate::measure::latency::{Latencies, Percentiles};

const TURN: Duration = Duration::from_millis(400);
/// The measured caller sleeps this long before each call. Back-to-back calls would mostly sample the fast periods.
const THINK_TIME: Duration = Duration::from_millis(1);
/// After this long without a call, nodes no longer hold searches back for the measured log.
const COOL_DOWN: Duration = Duration::from_millis(1100);
/// How long the cluster may take to create a log or to move a partition.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the cluster is asked whether a new log has its server.
const SETUP_POLL: Duration = Duration::from_millis(20);
/// How many events a small history has.
const SMALL_HISTORY: usize = 20;
/// How many events are stored together.
const BATCH: u64 = 1000;
/// The name of all events.
const EVENT: &str = "changed";
/// The measured log has only this partition.
const PARTITION: PartitionId = PartitionId(0);

#[derive(Debug, Args)]
#[command(mut_arg("in_flight", |arg| arg.help("Searches in flight at once")))]
#[command(mut_arg("partitions", |arg| arg.help("Partitions of the searched log")))]
#[command(mut_arg("log", |arg| arg.hide(true)), mut_arg("connections", |arg| arg.hide(true)))]
pub struct IsolationBench {
    #[command(flatten)]
    bench: BenchArgs,

    /// How many events the searched log has; every search matches all events of its partition
    #[arg(long, value_name = "N", default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..))]
    events: u64,

    /// The program to run as nodes, to measure another version [default: this one]
    #[arg(long, value_name = "FILE", conflicts_with = "server")]
    program: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct Report {
    bench: &'static str,
    payload_bytes: usize,
    events: u64,
    searches_in_flight: u32,
    #[serde(flatten)]
    results: Results,
    servers: ServerCost,
    durable: Durability,
    disk: SyncSpeed,
}

#[derive(Debug, Serialize)]
struct Results {
    /// Of each kind.
    turns: u32,
    append: Comparison,
    history: Comparison,
    /// Events that the searches found in a second while the measured log was not used.
    found_per_second_alone: f64,
    /// The same during the turns.
    found_per_second_beside: f64,
}

/// The latency of one kind of call to the measured log.
#[derive(Debug, Serialize)]
struct Comparison {
    idle: Percentiles,
    beside_searches: Percentiles,
    /// The median beside searches, as a multiple of the idle median.
    p50_ratio: f64,
    p99_ratio: f64,
}

impl Comparison {
    fn new(idle: &Latencies, beside_searches: &Latencies) -> Self {
        let idle = idle.percentiles();
        let beside_searches = beside_searches.percentiles();
        let p50_ratio = beside_searches.p50_ms / idle.p50_ms;
        let p99_ratio = beside_searches.p99_ms / idle.p99_ms;
        Self { idle, beside_searches, p50_ratio, p99_ratio }
    }
}

/// The caller whose latency is measured.
struct Probe {
    client: Client,
    payload: Bytes,
    /// The entity whose history it reads.
    entity: LockId,
}

/// What the probe measured in the turns of one kind.
#[derive(Default)]
struct Samples {
    appends: Latencies,
    histories: Latencies,
}

impl Probe {
    /// Stores the small history.
    async fn new(client: Client, payload: Bytes) -> anyhow::Result<Self> {
        let entity = LockId::new("entity", 0);
        for _ in 0..SMALL_HISTORY {
            let event = AppendRequest::new(payload.clone()).event(EVENT).append_lock(entity);
            client.append(PARTITION, event).await.context("could not store the events to read")?;
        }
        Ok(Self { client, payload, entity })
    }

    /// Alternates appends and histories for one turn.
    async fn measure(&self, turn: Duration, samples: &mut Samples) -> anyhow::Result<()> {
        let query = Query::new().lock(self.entity);
        let end = Instant::now() + turn;
        loop {
            sleep(THINK_TIME).await;
            let began = Instant::now();
            self.client.append(PARTITION, AppendRequest::new(self.payload.clone())).await?;
            samples.appends.record(began.elapsed());

            sleep(THINK_TIME).await;
            // Nodes do not cache a history that is read backwards, so this one comes from the journal.
            let options = HistoryOptions::new().newest_first();
            let began = Instant::now();
            let history = self.client.history_with(PARTITION, &query, options).await?;
            samples.histories.record(began.elapsed());
            let found = history.transactions.len();
            ensure!(found == SMALL_HISTORY, "a history has {found} of {SMALL_HISTORY} events");
            if Instant::now() >= end {
                return Ok(());
            }
        }
    }
}

pub(super) async fn run(args: IsolationBench) -> anyhow::Result<Exit> {
    let IsolationBench { bench, events, program } = args;
    ensure!(bench.log.is_none(), "this benchmark creates two logs of its own; leave --log out");
    let cluster = BenchArgs { partitions: 1, ..bench.clone() };
    let target = Target::start_of(&cluster, program, |_| Vec::new()).await?;
    let disk = target.sync_speed()?;
    let durable = target.durability().await?;
    let config = target.config().log(ALL_LOGS).partitions(Partitions::none());
    let operator = connect(config, NoDatabase::newest()).await?;
    let names = LogNames {
        measured: format!("bench-measured-{}", operator.id()),
        searched: format!("bench-searched-{}", operator.id()),
    };
    let results = async {
        create_logs(&operator, &names, bench.partitions, durable.replicas as u32).await?;
        measure(&target, &bench, &names, events).await
    };
    let results = results.await;
    let deleted = delete_logs(&operator, &names).await;
    operator.close().await;
    let servers = target.cost(None, None, 0);
    target.stop().await?;
    let report = Report {
        bench: "isolation",
        payload_bytes: bench.payload,
        events,
        searches_in_flight: bench.in_flight,
        results: results?,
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
    deleted.with_context(|| {
        format!("could not delete the logs {} and {}", names.measured, names.searched)
    })?;
    Ok(Exit::Success)
}

struct LogNames {
    /// The log whose latencies are measured.
    measured: String,
    /// The log that the competing searches read.
    searched: String,
}

/// Creates the measured log and the searched log, and has one node serve the first partition of both.
async fn create_logs(
    operator: &Client,
    LogNames { measured, searched }: &LogNames,
    partitions: u32,
    replicas: u32,
) -> anyhow::Result<()> {
    let mut served = Vec::new();
    for (name, partitions) in [(measured, 1), (searched, partitions)] {
        let settings = LogSettings::default();
        let log = Log { name: name.clone(), partitions, replicas, settings };
        let created = operator.operate(OperatorRequest::CreateLog { log }).await;
        created.with_context(|| format!("could not create the log {name}"))?;
        served.push(wait_for_server(operator, name, None).await?);
    }
    let (_, node) = served[0];
    let partitions = served.iter().map(|(log, _)| PartitionId::of(*log, 0)).collect();
    operator.operate(OperatorRequest::Prefer { node, partitions, preferred: true }).await?;
    wait_for_server(operator, searched, Some(node)).await?;
    Ok(())
}

/// Waits until the first partition of a log has a server: the `wanted` one, if one is named.
async fn wait_for_server(
    operator: &Client,
    name: &str,
    wanted: Option<NodeId>,
) -> anyhow::Result<(LogId, NodeId)> {
    let served = async {
        loop {
            let logs = operator.logs().await?;
            let view = operator.cluster().await?;
            let served = logs.iter().find(|(_, log)| log.name == name).and_then(|(id, _)| {
                let first = PartitionId::of(*id, 0);
                Some((*id, view.partitions.iter().find(|one| one.partition == first)?.owner?))
            });
            match served.filter(|(_, node)| wanted.is_none_or(|wanted| wanted == *node)) {
                Some(served) => return Ok(served),
                None => sleep(SETUP_POLL).await,
            }
        }
    };
    let served = timeout(SETUP_TIMEOUT, served).await;
    served.with_context(|| format!("the log {name} did not get its server; see `waltz status`"))?
}

async fn delete_logs(operator: &Client, names: &LogNames) -> anyhow::Result<()> {
    for (id, log) in operator.logs().await? {
        if log.name == names.measured || log.name == names.searched {
            operator.operate(OperatorRequest::DeleteLog { name: log.name, id }).await?;
        }
    }
    Ok(())
}

async fn measure(
    target: &Target,
    bench: &BenchArgs,
    LogNames { measured, searched }: &LogNames,
    events: u64,
) -> anyhow::Result<Results> {
    let payload = load::Payloads::same(bench.payload).of(0);
    let writer = connect(target.config().log(searched), NoDatabase::newest()).await?;
    fill(&writer, bench.partitions, events, &payload).await?;
    writer.close().await;
    let config = target.config().log(searched).partitions(Partitions::none());
    let searchers = Searchers::connect(config, bench.partitions, bench.in_flight).await?;
    // The first searches wait until the index is built.
    searchers.start().await?.stop().await?;
    let client = connect(target.config().log(measured), NoDatabase::newest()).await?;
    let probe = Probe::new(client, payload).await?;
    probe.measure(Duration::ZERO, &mut Samples::default()).await?;
    tokio::join!(target.wait_until_quiet(), sleep(COOL_DOWN));

    let turn = TURN.min(bench.duration);
    let turns = (bench.duration.div_duration_f64(TURN).ceil() as u32).max(1);
    let running = searchers.start().await?;
    sleep(bench.duration.min(3 * TURN)).await;
    let found_per_second_alone = running.stop().await?;

    let mut idle = Samples::default();
    let mut busy = Samples::default();
    let mut rates = 0.0;
    for _ in 0..turns {
        probe.measure(turn, &mut idle).await?;
        let running = searchers.start().await?;
        probe.measure(turn, &mut busy).await?;
        rates += running.stop().await?;
    }
    probe.client.close().await;
    searchers.close().await;
    Ok(Results {
        turns,
        append: Comparison::new(&idle.appends, &busy.appends),
        history: Comparison::new(&idle.histories, &busy.histories),
        found_per_second_alone,
        found_per_second_beside: rates / f64::from(turns),
    })
}

/// Stores the events that are searched.
async fn fill(
    client: &Client,
    partitions: u32,
    events: u64,
    payload: &Bytes,
) -> anyhow::Result<()> {
    let append = |number: u64| {
        let partition = PartitionId((number % u64::from(partitions)) as u32);
        client.append(partition, AppendRequest::new(payload.clone()).event(EVENT))
    };
    for first in (0..events).step_by(BATCH as usize) {
        for append in (first..events.min(first + BATCH)).map(append).collect::<Vec<_>>() {
            append.await.context("could not store the events to search")?;
        }
    }
    Ok(())
}

fn print(output: &mut Output, report: &Report) -> std::io::Result<()> {
    let Report { events, payload_bytes, searches_in_flight, results, .. } = report;
    let Results { turns, append, history, found_per_second_alone, found_per_second_beside } =
        results;
    output.line(format_args!(
        "load     {searches_in_flight} searches at once in another log of {events} events of \
         {payload_bytes} B, in {turns} of {} turns",
        2 * turns
    ))?;
    for (name, comparison) in [("append", append), ("history", history)] {
        let Comparison { idle, beside_searches, p50_ratio, p99_ratio } = comparison;
        output.line(format_args!("{name:8} idle:            {idle}"))?;
        output.line(format_args!("{:8} beside searches: {beside_searches}", ""))?;
        output.line(format_args!("{:8} ratio: p50 {p50_ratio:.2}, p99 {p99_ratio:.2}", ""))?;
    }
    output.line(format_args!(
        "searches {found_per_second_alone:.0} events/s alone, {found_per_second_beside:.0} beside \
         the measured log"
    ))?;
    print_cost(output, &report.servers, &report.durable, &report.disk)
}
