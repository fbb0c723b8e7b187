//! `waltz bench append --explain`: breaks append latency down by stage.
//!
//! The nodes' flight recorders store each input with its time. Replaying them yields the resulting effects.

mod runs;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use rustix::process::Signal;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_trace_viewer::read_recording;

use self::runs::{Runs, Way};
use super::BenchArgs;
use super::append::WARM_UP;
use super::load::{self, Load};
use super::target::Target;
use crate::cluster::LocalCluster;
use crate::measure::disk::SyncSpeed;
use crate::measure::latency::{Latencies, Percentiles};

/// How long a node may take to write its recording.
const TIMEOUT: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// A recorder stores the data of this multiple of the appends in flight.
const ROUNDS_RECORDED: usize = 2_000;
/// But no fewer bytes, and no more.
const RECORDED_BYTES: (usize, usize) = (8 << 20, 256 << 20);

/// One part of the appends' time.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
struct Hop {
    #[serde(flatten)]
    all: Percentiles,
    /// Its median in the hundredth of the appends that the server took longest for.
    slowest_ms: f64,
}

/// The parts of an append's time.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
struct Hops {
    /// Of how many appends: a recording has the last ones.
    recorded: u64,
    /// From taking the append in to telling the client that it is committed, at its server.
    server: Hop,
    /// Until it leaves in a run.
    queue: Hop,
    /// Until the server's own disk has it.
    server_disk: Hop,
    /// Until the first other replica has answered.
    first_answer: Hop,
    /// From taking it in to having it on the disk, at the other replicas.
    replica_disk: Hop,
}

impl Hops {
    /// None where no run was committed.
    fn of(Runs { ways, replica_disks }: &Runs) -> Option<Self> {
        let mut by_time: Vec<_> = ways.iter().filter(|(_, way)| way.committed.is_some()).collect();
        by_time.sort_by_key(|(_, way)| std::cmp::Reverse(way.committed));
        let records: u64 = by_time.iter().map(|(_, way)| u64::from(way.records)).sum();
        let hop = |times: &dyn Fn(&Way, &[Duration]) -> Vec<Duration>| {
            let mut all = Latencies::new();
            let mut slowest = Latencies::new();
            let mut slower = 0;
            for (first, way) in &by_time {
                for time in times(way, replica_disks.get(first).map_or(&[], Vec::as_slice)) {
                    all.record_many(time, way.records.into());
                    if slower <= records / 100 {
                        slowest.record_many(time, way.records.into());
                    }
                }
                slower += u64::from(way.records);
            }
            Hop { all: all.percentiles(), slowest_ms: slowest.percentiles().p50_ms }
        };
        (records > 0).then(|| Self {
            recorded: records,
            server: hop(&|way, _| Vec::from_iter(way.committed)),
            queue: hop(&|way, _| vec![way.sent]),
            server_disk: hop(&|way, _| Vec::from_iter(way.durable)),
            first_answer: hop(&|way, _| Vec::from_iter(way.answered)),
            replica_disk: hop(&|_, disks| disks.to_vec()),
        })
    }
}

#[derive(Debug, Serialize)]
struct Report {
    bench: &'static str,
    payload_bytes: usize,
    in_flight: u32,
    seconds: f64,
    committed: u64,
    /// As the client sees it.
    latency: Percentiles,
    #[serde(flatten)]
    hops: Hops,
    disk: SyncSpeed,
}

/// Measures appends, so many at a time, and shows where their time goes.
///
/// # Errors
/// When the cluster can't be started, appends fail, or a node writes no recording.
pub(super) async fn run(args: BenchArgs, in_flight: u32) -> anyhow::Result<Exit> {
    let bytes = args.payload.saturating_mul(in_flight as usize * ROUNDS_RECORDED);
    let bytes = bytes.clamp(RECORDED_BYTES.0, RECORDED_BYTES.1);
    let recorder = |directory: &Path| {
        let directory = format!("--flight-recorder={}", recordings_in(directory).display());
        vec![directory, format!("--flight-recorder-bytes={bytes}")]
    };
    let target = Target::start_with(&args, recorder).await?;
    let disk = target.sync_speed()?;
    let load = Load {
        payloads: load::Payloads::same(args.payload),
        in_flight,
        connections: 1,
        partitions: 1,
        locks: 0,
        submit: false,
        applies: false,
        rate: None,
    };
    let clients = load.connect(&target.config()).await?;
    let tally = load.drive(&clients, load::timed(WARM_UP, args.duration)).await;
    let (cluster, directory) = target.own().context("--explain cannot be used with --server")?;
    let hops = explain(cluster, directory, tally.committed).await?;
    for client in clients {
        client.close().await;
    }
    target.stop().await?;
    let report = Report {
        bench: "append",
        payload_bytes: args.payload,
        in_flight,
        seconds: args.duration.as_secs_f64(),
        committed: tally.committed,
        latency: tally.latencies.percentiles(),
        hops,
        disk,
    };
    let mut output = Output::new();
    match args.json {
        true => output.json(&report)?,
        false => report.print(&mut output)?,
    }
    output.flush()?;
    Ok(Exit::Success)
}

fn recordings_in(directory: &Path) -> PathBuf {
    directory.join("recordings")
}

/// Has the nodes write their recordings, and finds the last so many appends in them.
///
/// # Errors
/// When a node writes none, or it can't be read.
async fn explain(cluster: &LocalCluster, directory: &Path, appends: u64) -> anyhow::Result<Hops> {
    for index in 0..cluster.len() {
        cluster.signal(index, Signal::USR1)?;
    }
    let directory = recordings_in(directory);
    let written = tokio::time::timeout(TIMEOUT, async {
        loop {
            let files = files(&directory)?;
            if files.len() == cluster.len() {
                return anyhow::Ok(files);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    });
    let files = written.await.context("the nodes did not write their recordings in time")??;
    let mut runs = Runs::default();
    for file in files {
        let bytes =
            std::fs::read(&file).with_context(|| format!("could not read {}", file.display()))?;
        runs.add(read_recording(&bytes)?.replay());
    }
    runs.keep_last(appends);
    Hops::of(&runs).context("the recordings have no append that was committed")
}

fn files(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "recording") {
            files.push(path);
        }
    }
    Ok(files)
}

impl Report {
    fn print(&self, output: &mut Output) -> std::io::Result<()> {
        let Hops { recorded, server, queue, server_disk, first_answer, replica_disk } = &self.hops;
        let append = &self.latency;
        let elsewhere = |of: fn(&Percentiles) -> f64| (of(append) - of(&server.all)).max(0.0);
        let p50 = elsewhere(|all| all.p50_ms);
        let p99 = elsewhere(|all| all.p99_ms);
        let of = |hop: &Hop| [hop.all.p50_ms, hop.all.p99_ms, hop.slowest_ms].map(Some);
        let rows = [
            ("append", [Some(append.p50_ms), Some(append.p99_ms), None], "as its client sees it"),
            ("  server", of(server), "from receipt to commit"),
            ("    queue", of(queue), "until it is sent in a batch"),
            ("    its disk", of(server_disk), "until it is synced there"),
            ("    replica", of(first_answer), "until the first one answers"),
            ("      its disk", of(replica_disk), "until it is synced there"),
            ("  elsewhere", [Some(p50), Some(p99), None], "client, network and wake-ups"),
            (
                "disk alone",
                [Some(self.disk.zero_filled_p50_ms), None, None],
                "4 KiB, written and synced",
            ),
        ];
        output.line(format_args!(
            "{:<18} {:>8} {:>8} {:>11}",
            "where (ms)", "p50", "p99", "slowest 1 %"
        ))?;
        for (name, figures, what) in rows {
            let [p50, p99, slowest] =
                figures.map(|ms| ms.map_or(String::new(), |ms| format!("{ms:.3}")));
            output.line(format_args!("{name:<18} {p50:>8} {p99:>8} {slowest:>11}  {what}"))?;
        }
        output
            .line(format_args!("the nodes have recorded {recorded} of {} appends", self.committed))
    }
}
