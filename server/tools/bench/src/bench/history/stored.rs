//! `waltz bench history --stored`: measures the stored index after restarts, with little memory, and in the archive.
//!
//! One node first stores nine tenths of the events, and archives and trims them. Then it stops writing the archive, so
//! that only searches send requests there. The last tenth, of other entities, stays in its journal.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde::Serialize;
use waltz_admin::command::connect::connect;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_client::errors::AppendError;
use waltz_client::operator::OperatorRequest;
use waltz_client::{ClientConfig, Mark, NoDatabase, PartitionId, Query, TransactionId};
use waltz_core::index::TableFile;
use waltz_launcher::Held;

use super::{BenchArgs, EVENTS_EACH, STRIDE, Store, Work};
use crate::bench::archive::cost::count;
use crate::bench::archive::until_archived;
use crate::cluster::{ClusterPlan, NodeProcess};
use crate::measure::latency::{Latencies, Percentiles};
use crate::working_directory;

const PARTITION: PartitionId = PartitionId(0);
/// A file of settings that sets nothing. A node refuses an empty one.
const DEFAULTS: &str = "# Defaults";
/// How long a node may take to read its journal and serve the partition.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a node may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(600);
/// The index counts as complete once its files have not changed for this long.
const SETTLED: Duration = Duration::from_secs(3);
const SAMPLES: u64 = 200;
/// The two sizes of memory alternate so many times.
const TURNS: u32 = 3;

#[derive(Debug, Serialize)]
struct Report {
    bench: &'static str,
    archived_events: u64,
    journal_events: u64,
    archive_index_bytes: u64,
    journal_index_bytes: u64,
    /// The first read after each restart, once the partition is open.
    restart: Percentiles,
    first_reads_per_second: f64,
    /// With a tenth of the index's size as `storage.index_memory`.
    first_reads_per_second_in_little_memory: f64,
    /// The first search of the archive after a restart. Its requests include those that load the filters.
    cold_archive: Reads,
    unused_key: Reads,
    archived_entity: Reads,
}

#[derive(Debug, Serialize)]
struct Reads {
    latency: Percentiles,
    mean_requests: f64,
    most_requests: f64,
}

struct Site<'a> {
    bench: &'a BenchArgs,
    /// With its port for metrics.
    node: [(NodeProcess, Held); 1],
    config: PathBuf,
}

impl Site<'_> {
    /// Starts the node with this configuration, after killing it if it runs.
    async fn restart(
        &mut self,
        config: &str,
        (name, events): (&str, u64),
    ) -> anyhow::Result<Store> {
        let [(node, _)] = &mut self.node;
        node.kill().await?;
        fs::write(&self.config, config)?;
        node.restart().await?;
        let client = connect(
            ClientConfig::new([node.address()]).mount_timeout(MOUNT_TIMEOUT),
            NoDatabase::newest(),
        )
        .await?;
        client.flush().await?;
        Ok(Store { name: name.to_owned(), ..Store::new(client, self.bench, events) })
    }

    async fn requests(&self) -> anyhow::Result<f64> {
        count(&self.node).await.map(|requests| requests.reads + requests.writes)
    }

    /// Reads entities from the log's start. Each must have `events`, and is followed by a pause.
    async fn read(
        &self,
        store: &Store,
        entities: Vec<u64>,
        events: u64,
        pause: Duration,
    ) -> anyhow::Result<Reads> {
        let mut latencies = Latencies::new();
        let mut requests = Vec::new();
        for entity in entities {
            let before = self.requests().await?;
            let began = Instant::now();
            let found = store
                .client
                .history(PARTITION, &Query::new().lock(store.place(entity).1))
                .await?
                .transactions
                .len();
            latencies.record(began.elapsed());
            ensure!(found as u64 == events, "a history has {found} events instead of {events}");
            tokio::time::sleep(pause).await;
            requests.push(self.requests().await? - before);
        }
        let mean_requests = requests.iter().sum::<f64>() / requests.len() as f64;
        Ok(Reads {
            latency: latencies.percentiles(),
            mean_requests,
            most_requests: requests.into_iter().fold(0.0, f64::max),
        })
    }
}

pub(super) async fn run(bench: &BenchArgs, events: u64) -> anyhow::Result<Exit> {
    ensure!(events >= 100 * EVENTS_EACH, "--stored needs at least {} events", 100 * EVENTS_EACH);
    let data = working_directory(bench.data.as_ref())
        .context("could not create a directory for the node's data; choose with --data")?;
    let archive = data.path().join("archive");
    let config = data.path().join("waltz.toml");
    fs::create_dir(&archive)?;
    let plan = ClusterPlan {
        nodes: 1,
        partitions: 1,
        replicas: 1,
        ..ClusterPlan::new(std::env::current_exe()?, data.path())
    };
    let mut node = NodeProcess::new(&plan, 1, None)?;
    let health = Held::new(Ipv4Addr::LOCALHOST.into())?;
    node.set("health", health.number());
    node.set("archive", archive.display());
    node.set("config", config.display());
    let journal = node.data_directory().to_owned();
    let mut site = Site { bench, node: [(node, health)], config };
    let tenth = events / 10 / EVENTS_EACH * EVENTS_EACH;
    let old = ("old", 9 * tenth);
    let recent = ("recent", tenth);
    let after = Mark::before(TransactionId(old.1));

    let store = site.restart("[archive]\nkeep = \"1G\"\nlag = \"1s\"", old).await?;
    store.fill().await?;
    until_archived(&store.client, old.1).await?;
    store.client.operate(OperatorRequest::Trim { partition: PARTITION, start: after }).await?;
    let archive_index_bytes = settled_index_bytes(&archive).await;
    store.client.close().await;

    let store = Store { after, ..site.restart(DEFAULTS, recent).await? };
    store.fill().await?;
    store.work(Work::Read, 0).await?;
    let journal_index_bytes = settled_index_bytes(&journal).await;
    store.client.close().await;

    let mut restart = Latencies::new();
    let mut first_reads_per_second = 0.0;
    let mut first_reads_per_second_in_little_memory = 0.0;
    let little_memory = format!(
        "[storage]\nindex_memory = \"{}K\"",
        (journal_index_bytes / 10).div_ceil(1024).max(1)
    );
    // The two configurations take turns, so that a drift of the machine's speed affects both alike.
    for turn in 0..2 * u64::from(TURNS) {
        let (config, rate) = match turn % 2 {
            0 => (DEFAULTS, &mut first_reads_per_second),
            _ => (little_memory.as_str(), &mut first_reads_per_second_in_little_memory),
        };
        let store = Store { after, ..site.restart(config, recent).await? };
        let began = Instant::now();
        store.work(Work::Read, turn).await?;
        restart.record(began.elapsed());
        let measured = store.measure(Work::First, bench.in_flight, bench.duration).await?;
        *rate += measured.per_second / f64::from(TURNS);
        store.client.close().await;
    }

    let store = site.restart(DEFAULTS, old).await?;
    let unused = |count| (store.entities..store.entities + count).collect();
    let used = (0..SAMPLES)
        .map(|n| (u128::from(n) * STRIDE % u128::from(store.entities)) as u64)
        .collect();
    let report = Report {
        bench: "stored history",
        archived_events: old.1,
        journal_events: recent.1,
        archive_index_bytes,
        journal_index_bytes,
        restart: restart.percentiles(),
        first_reads_per_second,
        first_reads_per_second_in_little_memory,
        cold_archive: site.read(&store, unused(1), 0, SETTLED).await?,
        unused_key: site.read(&store, unused(SAMPLES), 0, Duration::ZERO).await?,
        archived_entity: site.read(&store, used, EVENTS_EACH, Duration::ZERO).await?,
    };
    check_uniqueness(&store).await?;
    store.client.close().await;
    site.node[0].0.stop(STOP_TIMEOUT).await?;
    let mut output = Output::new();
    match bench.json {
        true => output.json(&report)?,
        false => print(&mut output, &report, bench.in_flight)?,
    }
    output.flush()?;
    Ok(Exit::Success)
}

/// Checks that a condition from the log's start admits an unused key, and refuses one that only the archive has.
async fn check_uniqueness(store: &Store) -> anyhow::Result<()> {
    let claim = async |entity| {
        let (partition, lock) = store.place(entity);
        store
            .client
            .append_unless(partition, store.event(lock), &Query::new().lock(lock), Mark::NONE)
            .await
    };
    claim(store.entities).await.context("a condition on an unused key failed")?;
    let refused = claim(0).await;
    ensure!(
        matches!(refused, Err(AppendError::Conflict { exact: true, .. })),
        "a condition on an archived key gave {refused:?}"
    );
    Ok(())
}

async fn settled_index_bytes(directory: &Path) -> u64 {
    loop {
        let before = index_bytes(directory);
        tokio::time::sleep(SETTLED).await;
        if index_bytes(directory) == before {
            return before;
        }
    }
}

fn index_bytes(directory: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match TableFile::parse(&entry.file_name().to_string_lossy()) {
        Some(_) => entry.metadata().map_or(0, |file| file.len()),
        None => index_bytes(&entry.path()),
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(size).sum()
}

fn print(output: &mut Output, report: &Report, callers: u32) -> std::io::Result<()> {
    for (place, events, bytes) in [
        ("journal", report.journal_events, report.journal_index_bytes),
        ("archive", report.archived_events, report.archive_index_bytes),
    ] {
        output.line(format_args!(
            "{place:8} {events} events, {:.1} bytes of stored index each",
            bytes as f64 / events as f64
        ))?;
    }
    output.line(format_args!("restart  the first read from the journal: {}", report.restart))?;
    let ample = report.first_reads_per_second;
    let little = report.first_reads_per_second_in_little_memory;
    output.line(format_args!("memory   first reads, {callers} at once: {ample:.0}/s, and {little:.0}/s with memory for a tenth of the index"))?;
    for (what, Reads { latency, mean_requests, most_requests }) in [
        ("cold     the first search of the archive", &report.cold_archive),
        ("unused   a key that was never used", &report.unused_key),
        ("archived an entity's 20 events", &report.archived_entity),
    ] {
        output.line(format_args!(
            "{what}: {mean_requests:.2} requests on average, {most_requests} at most, {latency}"
        ))?;
    }
    output.line(format_args!("unique   conditions from the log's start admitted an unused key and refused an archived one"))
}
