//! `waltz bench check`: runs the self-checking load of [`checked`](crate::checked) while a separate reader verifies the
//! log.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::timeout;
use waltz_admin::command::connect::connect;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_client::{Feed, Mark, PartitionId, Partitions};
use waltz_runtime::Runtime;
use waltz_runtime_tokio::TokioRuntime;

use super::BenchArgs;
use super::load::pace::{Pace, until};
use super::target::Target;
use crate::checked::{Findings, InMemory, Lane, Ledger, Load, Told};
use crate::measure::latency::{Latencies, Percentiles};

/// How long the reader may take for the rest of the log once nothing is appended any more.
const TIMEOUT: Duration = Duration::from_secs(60);

/// More mistakes than these are not told.
const MOST: usize = 20;

#[derive(Debug, Args)]
pub struct CheckBench {
    #[command(flatten)]
    bench: BenchArgs,

    /// How many counters are changed in each partition: the fewer, the more conflicts
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    locks: u32,

    /// Start this many transactions per second, up to the --in-flight limit
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,
}

#[derive(Debug, Serialize)]
struct Report {
    bench: &'static str,
    seconds: f64,
    /// Acknowledged, and found in the log.
    committed: u64,
    /// Not acknowledged: each is in the log once or never.
    unacknowledged: u64,
    /// How often a transaction was computed again.
    executions: u64,
    /// Why the first one failed, if one did.
    #[serde(skip_serializing_if = "Option::is_none")]
    failed: Option<String>,
    latency: Percentiles,
    /// What must not be.
    wrong: Vec<String>,
}

pub(super) async fn run(args: CheckBench) -> anyhow::Result<Exit> {
    let target = Target::start(&args.bench).await?;
    let run = TokioRuntime::current().random() as u32;
    let ledger = Arc::new(Ledger::new(run));
    let counters = InMemory::new(run);
    let partitions: Vec<_> = (0..args.bench.partitions).map(PartitionId).collect();
    let config = target.config().partitions(partitions.iter().copied().collect::<Partitions>());
    let client = connect(config, counters.clone()).await?;
    client.flush().await.context("the cluster did not open all of its partitions")?;
    let mark = |partition: &PartitionId| client.high_water_mark(*partition).unwrap_or(Mark::NONE);

    let (end, ended) = watch::channel(None);
    let readers: Vec<_> = partitions
        .iter()
        .map(|partition| {
            let feed = client.feed(*partition, mark(partition));
            tokio::spawn(read(feed, ledger.clone(), ended.clone()))
        })
        .collect();
    let load = Arc::new(Load::new(client.clone(), counters, run, args.bench.payload));
    let latencies = submit(&args, &load, &ledger).await?;
    client.flush().await.context("the log could not be followed to its end")?;
    end.send_replace(Some(
        partitions.iter().map(|partition| (*partition, mark(partition))).collect(),
    ));
    for reader in readers {
        let read = timeout(TIMEOUT, reader).await;
        read.context("the log could not be read to its end in time")???;
    }
    client.close().await;
    target.stop().await?;
    print(&args, &latencies, load.executions(), ledger.close())
}

/// Submits for as long as was asked for.
async fn submit(
    args: &CheckBench,
    load: &Arc<Load<InMemory>>,
    ledger: &Arc<Ledger>,
) -> anyhow::Result<Latencies> {
    let end = Instant::now() + args.bench.duration;
    let lanes = args.bench.in_flight;
    let lane = |number: u32| {
        let lane = Lane::new(load, number.into(), 0..args.bench.partitions, 0..args.locks);
        let pace = args.rate.map(|rate| Pace::of_one(rate, lanes as usize, number as usize));
        tokio::spawn(keep_submitting(lane, pace, end, ledger.clone()))
    };
    let lanes: Vec<_> = (0..lanes).map(lane).collect();
    let mut latencies = Latencies::new();
    for lane in lanes {
        latencies.add(&lane.await.context("a load task failed")?);
    }
    Ok(latencies)
}

async fn keep_submitting(
    mut lane: Lane<InMemory>,
    mut pace: Option<Pace>,
    end: Instant,
    ledger: Arc<Ledger>,
) -> Latencies {
    let mut latencies = Latencies::new();
    loop {
        let began = begin(&mut pace).await;
        if began >= end {
            return latencies;
        }
        let (name, told) = lane.submit().await;
        if let Told::Committed(_) = told {
            latencies.record(began.elapsed());
        }
        ledger.told(name, told);
    }
}

/// Waits until the next transaction is due; from when on it counts.
async fn begin(pace: &mut Option<Pace>) -> Instant {
    let Some(pace) = pace else { return Instant::now() };
    loop {
        if let Some(began) = pace.begin(Instant::now()) {
            // Whatever is due while this one is in flight is late.
            pace.next(false);
            return began;
        }
        until(pace.next(true)).await;
    }
}

/// Where each partition ends, once nothing more is appended.
type Ends = BTreeMap<PartitionId, Mark>;

/// Enters what the log has, up to its end.
async fn read(
    mut feed: Feed,
    ledger: Arc<Ledger>,
    mut ended: watch::Receiver<Option<Ends>>,
) -> anyhow::Result<()> {
    let partition = feed.partition();
    loop {
        let end = ended.borrow().as_ref().and_then(|ends| ends.get(&partition).copied());
        if end.is_some_and(|end| feed.mark() >= Some(end)) {
            return Ok(());
        }
        tokio::select! {
            next = feed.next() => {
                let transaction = next.context("the feed ended before the log")??;
                ledger.enter(&transaction).await?;
            }
            _ = ended.changed(), if end.is_none() => {}
        }
    }
}

fn print(
    args: &CheckBench,
    latencies: &Latencies,
    executions: u64,
    found: Findings,
) -> anyhow::Result<Exit> {
    let Findings { committed, unacknowledged, why: failed, unsound, untrue, .. } = found;
    let wrong = unsound.into_iter().chain(untrue).take(MOST).collect();
    let report = Report {
        bench: "check",
        seconds: args.bench.duration.as_secs_f64(),
        committed,
        unacknowledged,
        executions,
        failed,
        latency: latencies.percentiles(),
        wrong,
    };
    let mut output = Output::new();
    if args.bench.json {
        output.json(&report)?;
    } else {
        output.line(format_args!(
            "checked  {committed} transactions: acknowledged, and in the log once and in order"
        ))?;
        output.line(format_args!(
            "         {unacknowledged} more without an answer, {executions} executions"
        ))?;
        output.line(format_args!("latency  {}", report.latency))?;
        for wrong in report
            .failed
            .iter()
            .map(|why| ("FAILED", why))
            .chain(report.wrong.iter().map(|why| ("WRONG", why)))
        {
            output.line(format_args!("{:<8} {}", wrong.0, wrong.1))?;
        }
    }
    output.flush()?;
    let has_passed = report.wrong.is_empty() && report.failed.is_none() && committed > 0;
    Ok(if has_passed { Exit::Success } else { Exit::Failure })
}
