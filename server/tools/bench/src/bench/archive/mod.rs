//! `waltz bench archive`: measures writing and reading a log that is much larger than the node's journal.
//!
//! One node archives a long log of JSON records. A new client reads all of it back, and then single old records.
//! Optionally a second node restores it. `cost.rs` counts object store requests under a light load.

pub(super) mod cost;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use serde::Serialize;
use waltz_admin::command::connect::connect;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_admin::command::window::Window;
use waltz_admin::values::parse_bytes;
use waltz_client::{
    AppendRequest, Client, ClientConfig, FeedOptions, Mark, NoDatabase, PartitionId, Partitions,
    TransactionId,
};
use waltz_core::log::archiving::ARCHIVE_CONSUMER;
use waltz_core::time::Random;

use super::load::Payloads;
use crate::cluster::{ClusterPlan, LocalCluster};
use crate::measure::latency::{Latencies, Percentiles};
use crate::working_directory;

const PARTITION: PartitionId = PartitionId(0);
/// How long the archive may take to receive all records.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(120);
/// How often the archive's progress is read.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a node may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of bytes in flight.
const IN_FLIGHT_BYTES: usize = 2 << 20;
/// Appends wait for the archive after each such part of what the node keeps.
const STEPS: u64 = 8;
/// So many single records are read.
const SINGLES: u32 = 100;

#[derive(Debug, Args)]
pub struct ArchiveBench {
    /// Bytes of data in the whole history
    #[arg(long, value_name = "SIZE", default_value = "4G", value_parser = parse_bytes)]
    history: u64,

    /// Size limit for the log in the node's journal
    #[arg(long, value_name = "SIZE", default_value = "900M", value_parser = parse_bytes)]
    keep: u64,

    /// Bytes of data in each record
    #[arg(long, value_name = "N", default_value_t = 4000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    payload: u32,

    /// Where the node keeps its data [default: the current directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Where to create the temporary archive [default: the current directory]
    #[arg(long, value_name = "DIR")]
    store: Option<PathBuf>,

    /// Also restore the history into a new node, which needs disk space for all of it
    #[arg(long)]
    restore: bool,
    #[command(flatten)]
    cost: cost::CostArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Report {
    bench: &'static str,
    payload_bytes: u32,
    records: u64,
    written_bytes_per_second: f64,
    /// The most that the node's directory took.
    journal_bytes: u64,
    archive_bytes: u64,
    read_bytes_per_second: f64,
    single_record: Percentiles,
    restored_bytes_per_second: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cost: Option<cost::Cost>,
}

/// The flags of nodes that write an archive to this directory, and keep so many bytes.
pub(super) fn settings(directory: &Path, keep: u64) -> Vec<String> {
    let archive = format!("--archive={}", directory.display());
    vec![archive, format!("--archive-keep={keep}B")]
}

pub(super) async fn run(args: ArchiveBench) -> anyhow::Result<Exit> {
    let data = working_directory(args.data.as_ref())
        .context("could not create a directory for the node's data; choose with --data")?;
    let store = working_directory(args.store.as_ref())
        .context("could not create a directory for the archive; choose with --store")?;
    let program = std::env::current_exe().context("could not find this program")?;
    let plan = ClusterPlan {
        nodes: 1,
        partitions: 1,
        replicas: 1,
        arguments: [settings(store.path(), args.keep), vec!["--archive-lag=2s".to_owned()]]
            .concat(),
        ..ClusterPlan::new(program, data.path())
    };
    let mut cluster = LocalCluster::start(&plan).await?;
    let config = ClientConfig::new(cluster.addresses());
    let history = GeneratedLog::new(&args);
    let bytes = (history.records * u64::from(args.payload)) as f64;

    let client = connect(config.clone(), NoDatabase::newest()).await?;
    let began = Instant::now();
    let journal_bytes = history.write(&client, args.keep / STEPS, data.path()).await?;
    let written_bytes_per_second = bytes / began.elapsed().as_secs_f64();
    client.close().await;

    let reader = connect(config.partitions(Partitions::none()), NoDatabase::newest()).await?;
    let began = Instant::now();
    history.read(&reader).await?;
    let read_bytes_per_second = bytes / began.elapsed().as_secs_f64();
    let single_record = history.read_singles(&reader).await?;
    reader.close().await;
    cluster.stop(STOP_TIMEOUT).await?;
    let restored = match args.restore {
        true => Some(restore(&plan, store.path(), &history).await?),
        false => None,
    };
    let report = Report {
        bench: "archive",
        payload_bytes: args.payload,
        records: history.records,
        written_bytes_per_second,
        read_bytes_per_second,
        journal_bytes,
        archive_bytes: taken(store.path()),
        single_record,
        restored_bytes_per_second: restored.map(|took| bytes / took.as_secs_f64()),
        cost: cost::measure(&args.cost, &plan).await?,
    };
    print(args.json, &report)
}

/// How long `waltz restore` takes to fill a new node. The node's log is then compared with the history.
async fn restore(
    original: &ClusterPlan,
    store: &Path,
    history: &GeneratedLog,
) -> anyhow::Result<Duration> {
    let data = working_directory(Some(&original.directory))?;
    let plan = ClusterPlan {
        directory: data.path().to_owned(),
        arguments: Vec::new(),
        ..original.clone()
    };
    let mut cluster = LocalCluster::start(&plan).await?;
    let config = ClientConfig::new(cluster.addresses());
    connect(config.clone(), NoDatabase::newest()).await?.close().await;
    let mut command = tokio::process::Command::new(&plan.program);
    let began = Instant::now();
    command.arg("restore").arg(store).args(["--everything", "--server", &cluster.addresses()[0]]);
    let output = command.kill_on_drop(true).output().await?;
    let took = began.elapsed();
    ensure!(
        output.status.success(),
        "the restore has failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let reader = connect(config.partitions(Partitions::none()), NoDatabase::newest()).await?;
    history.read(&reader).await?;
    reader.close().await;
    cluster.stop(STOP_TIMEOUT).await?;
    Ok(took)
}

/// Records whose data follows from their ids.
struct GeneratedLog {
    payloads: Payloads,
    payload: usize,
    records: u64,
}

impl GeneratedLog {
    fn new(args: &ArchiveBench) -> Self {
        let records = args.history.div_ceil(args.payload.into()).max(1);
        let payload = args.payload as usize;
        Self { payloads: Payloads::json(payload), payload, records }
    }

    /// Appends all, never more than two steps ahead of the archive. Returns the most that the directory took.
    async fn write(&self, client: &Client, step_bytes: u64, data: &Path) -> anyhow::Result<u64> {
        let step = (step_bytes / self.payload as u64).max(1);
        let mut window = Window::new();
        let mut most = 0;
        for first in (0..self.records).step_by(step as usize) {
            for id in first..self.records.min(first + step) {
                if window.len() >= (IN_FLIGHT_BYTES / self.payload).min(10_000) {
                    let ((), appended) = window.next().await;
                    appended?;
                }
                window.push((), client.append(PARTITION, AppendRequest::new(self.payloads.of(id))));
            }
            while !window.is_empty() {
                window.next().await.1?;
            }
            most = taken(data).max(most);
            until_archived(client, first).await?;
        }
        until_archived(client, self.records).await?;
        Ok(most)
    }

    async fn read(&self, client: &Client) -> anyhow::Result<()> {
        let mut feed = client.feed_with(PARTITION, Mark::NONE, FeedOptions::new().until_now());
        let mut id = 0;
        while let Some(batch) = feed.next_batch().await {
            for transaction in batch? {
                ensure!(
                    transaction.loaded_bytes() == Some(&self.payloads.of(id)),
                    "record {id} has changed"
                );
                id += 1;
            }
        }
        ensure!(id == self.records, "{id} of {} records were read", self.records);
        Ok(())
    }

    /// How long a new feed takes for its first record, anywhere in the older half of the history.
    async fn read_singles(&self, client: &Client) -> anyhow::Result<Percentiles> {
        let mut latencies = Latencies::new();
        let mut random = Random::new(2);
        for _ in 0..SINGLES {
            let id = random.bits() % self.records.div_ceil(2);
            let began = Instant::now();
            let options = FeedOptions::new().credit_bytes(1);
            let mut feed = client.feed_with(PARTITION, Mark::before(TransactionId(id)), options);
            let transaction =
                feed.next().await.context("the feed ended without a transaction")??;
            latencies.record(began.elapsed());
            ensure!(
                transaction.loaded_bytes() == Some(&self.payloads.of(id)),
                "record {id} has changed"
            );
        }
        Ok(latencies.percentiles())
    }
}

/// How many records the archive has, of all partitions together.
pub(super) async fn archived(client: &Client) -> anyhow::Result<u64> {
    let marks = client.consumer_marks(ARCHIVE_CONSUMER).await?;
    Ok(marks.partitions().map(|partition| marks.mark(partition).count()).sum())
}

pub(super) async fn until_archived(client: &Client, records: u64) -> anyhow::Result<()> {
    let deadline = Instant::now() + ARCHIVE_TIMEOUT;
    while archived(client).await? < records {
        ensure!(Instant::now() < deadline, "the archive did not receive {records} records in time");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The space that a directory takes, without what is removed meanwhile.
fn taken(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.filter_map(|entry| {
        let metadata = entry.metadata().ok()?;
        Some(if metadata.is_dir() { taken(&entry.path()) } else { metadata.blocks() * 512 })
    });
    sizes.sum()
}

fn print(json: bool, report: &Report) -> anyhow::Result<Exit> {
    let mut output = Output::new();
    if json {
        output.json(report)?;
    } else {
        let Report { payload_bytes, records, .. } = *report;
        output.line(format_args!(
            "history  {:.1} GB in {records} records of {payload_bytes} B, archived at {:.0} MB/s",
            (records * u64::from(payload_bytes)) as f64 / 1e9,
            report.written_bytes_per_second / 1e6
        ))?;
        output.line(format_args!(
            "space    {} MiB of journal at most, {} MiB of archive",
            report.journal_bytes >> 20,
            report.archive_bytes >> 20
        ))?;
        let rate = report.read_bytes_per_second / 1e6;
        output.line(format_args!("read     all of it at {rate:.0} MB/s"))?;
        output.line(format_args!("a record {}", report.single_record))?;
        if let Some(rate) = report.restored_bytes_per_second {
            output.line(format_args!("restore  all of it at {:.0} MB/s", rate / 1e6))?;
        }
        if let Some(cost) = &report.cost {
            cost.print(&mut output)?;
        }
    }
    output.flush()?;
    Ok(Exit::Success)
}
