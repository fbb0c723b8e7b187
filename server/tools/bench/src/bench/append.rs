//! `waltz bench append`: measures the throughput and latency of appends.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;

use super::BenchArgs;
use super::bystanders::{BystanderArgs, Bystanders};
use super::load::{self, Load, Payloads, Tally};
use super::target::{Durability, ServerCost, Target, print_cost};
use super::turns::{self, Difference};
use crate::measure::disk::SyncSpeed;
use crate::measure::latency::Percentiles;

pub(super) const WARM_UP: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct AppendBench {
    #[command(flatten)]
    pub(super) bench: BenchArgs,

    /// Make every append change one of this many locks; a refused append counts as a conflict and is not retried
    #[arg(long, value_name = "N", default_value_t = 0)]
    locks: u64,

    /// Submit contexts, which are executed again after a conflict, instead of single appends
    #[arg(long)]
    submit: bool,

    /// Let each client also apply every transaction, like the instances of a service
    #[arg(long)]
    applying: bool,

    #[command(flatten)]
    bystanders: BystanderArgs,

    /// Start this many appends per second, up to the --in-flight limit. The latency of a delayed append counts from
    /// when it was due, so that stalls show
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,

    /// Compare nodes that archive to a directory with nodes that don't. Records are JSON, and the two clusters
    /// alternate in short turns, each for --duration in total
    #[arg(long, conflicts_with = "server")]
    archive: bool,

    /// Directory for that archive; use another disk than the nodes' for realistic results [default: as --data]
    #[arg(long, value_name = "DIR", requires = "archive")]
    store: Option<PathBuf>,

    /// Compare this build with another waltz binary, in alternating turns
    #[arg(long, value_name = "PROGRAM", conflicts_with_all = ["server", "archive"])]
    against: Option<PathBuf>,

    /// Measure a bare TCP server instead, which only syncs one file and answers
    #[arg(long, conflicts_with_all = ["server", "archive", "against", "rate", "locks", "submit", "applying", "BystanderArgs"])]
    bare: bool,

    /// Break latency down by stage (server, disks, replicas, network), with N appends in flight (1 if omitted)
    #[cfg(feature = "replay")]
    #[arg(long, value_name = "N", num_args = 0..=1, default_missing_value = "1", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    #[arg(conflicts_with_all = ["server", "in_flight", "connections", "partitions", "rate", "locks", "archive", "against", "applying", "BystanderArgs"])]
    explain: Option<u32>,
}

#[derive(Debug, Serialize)]
struct Report {
    bench: &'static str,
    payload_bytes: usize,
    in_flight: u32,
    connections: u32,
    partitions: u32,
    locks: u64,
    submit: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    rate: Option<NonZeroU32>,
    seconds: f64,
    committed: u64,
    conflicts: u64,
    failed: u64,
    committed_per_second: f64,
    latency: Percentiles,
    replayed_bytes_per_second: f64,
    servers: ServerCost,
    durable: Durability,
    disk: SyncSpeed,
}

pub(super) async fn run(args: AppendBench) -> anyhow::Result<Exit> {
    #[cfg(feature = "replay")]
    if let Some(in_flight) = args.explain {
        return super::explain::run(args.bench, in_flight).await;
    }
    if args.bare {
        return super::bare::run(&args.bench).await;
    }
    let is_by_turns = args.archive || args.against.is_some();
    let load = Load {
        payloads: if is_by_turns { Payloads::json } else { Payloads::same }(args.bench.payload),
        in_flight: args.bench.in_flight,
        connections: args.bench.connections,
        partitions: args.bench.partitions,
        locks: args.locks,
        submit: args.submit,
        applies: args.applying,
        rate: args.rate,
    };
    if is_by_turns {
        let difference =
            Difference { against: args.against, archive: args.archive, store: args.store };
        return turns::run(&args.bench, &load, args.bystanders, difference).await;
    }
    let target = Target::start(&args.bench).await?;
    let disk = target.sync_speed()?;
    let bystanders = Bystanders::start(args.bystanders, &load, target.config()).await?;
    let clients = load.connect(&target.config()).await?;
    let phase = load::timed(WARM_UP, args.bench.duration);
    let measured = async {
        tokio::time::sleep_until(phase.from.into()).await;
        let before = target.cpu_time();
        let replayed = bystanders.replayed();
        tokio::time::sleep_until(phase.to.into()).await;
        (before, target.cpu_time(), bystanders.replayed() - replayed)
    };
    let (tally, (before, after, replayed)) = tokio::join!(load.drive(&clients, phase), measured);
    let cost = target.cost(before, after, tally.committed + tally.conflicts);
    bystanders.finish().await?;
    let durable = target.durability().await?;
    for client in clients {
        client.close().await;
    }
    target.stop().await?;
    if let (0, Some(error)) = (tally.committed, &tally.first_error) {
        bail!("no append was committed: {error}");
    }
    print(&args, &report(&args, (tally, replayed), cost, durable, disk))
}

fn report(
    args: &AppendBench,
    (tally, replayed): (Tally, u64),
    servers: ServerCost,
    durable: Durability,
    disk: SyncSpeed,
) -> Report {
    let seconds = args.bench.duration.as_secs_f64();
    Report {
        bench: "append",
        payload_bytes: args.bench.payload,
        in_flight: args.bench.in_flight,
        connections: args.bench.connections,
        partitions: args.bench.partitions,
        locks: args.locks,
        submit: args.submit,
        rate: args.rate,
        seconds,
        committed: tally.committed,
        conflicts: tally.conflicts,
        failed: tally.failed,
        committed_per_second: tally.committed as f64 / seconds,
        replayed_bytes_per_second: replayed as f64 / seconds,
        latency: tally.latencies.percentiles(),
        servers,
        durable,
        disk,
    }
}

fn print(args: &AppendBench, report: &Report) -> anyhow::Result<Exit> {
    let mut output = Output::new();
    if args.bench.json {
        output.json(report)?;
    } else {
        let Report { payload_bytes, in_flight, connections, partitions, .. } = report;
        output.line(format_args!(
            "append   {payload_bytes} B, in flight: {in_flight}, connections: {connections}, \
             partitions: {partitions}, {:.1} s",
            report.seconds
        ))?;
        output.line(format_args!(
            "result   {:.0} committed/s ({} committed, {} conflicts, {} failed)",
            report.committed_per_second, report.committed, report.conflicts, report.failed
        ))?;
        output.line(format_args!("latency  {}", report.latency))?;
        if report.replayed_bytes_per_second > 0.0 {
            output.line(format_args!(
                "replayed {:.0} MB/s",
                report.replayed_bytes_per_second / 1e6
            ))?;
        }
        print_cost(&mut output, &report.servers, &report.durable, &report.disk)?;
    }
    output.flush()?;
    Ok(if report.failed == 0 { Exit::Success } else { Exit::Failure })
}
