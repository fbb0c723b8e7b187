//! `waltz bench failover`: measures how long appends stall when their partition's server fails.
//!
//! It starts a cluster and fills the lock window of every partition. Then it fails one node after another, while a
//! client appends one record at a time to a partition that the node served. It reports the longest gap between two
//! responses.

mod appender;
mod fill;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
pub use appender::{Appender, Outcome};
use clap::{Args, ValueEnum};
use rustix::process::Signal;
use serde::Serialize;
use tokio::time::sleep;
use waltz_admin::command::connect::connect;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Output, Table};
use waltz_admin::status::{ClusterStatus, PartitionLine, gather};
use waltz_client::{Client, ClientConfig, NoDatabase, PartitionId, Partitions};
use waltz_core::locks::LockWindow;

use crate::cluster::{ClusterPlan, LocalCluster};
use crate::measure::latency::{Latencies, Percentiles};
use crate::working_directory;

/// How long the cluster may take to be whole again after a loss.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the cluster is asked whether it is whole again.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a cluster has to stay as it is to be at rest: partitions come back to a node that is back.
const AT_REST: Duration = Duration::from_millis(1500);
/// How long the client appends before and after a loss.
const ASIDE: Duration = Duration::from_millis(300);

#[derive(Debug, Args)]
pub struct FailoverBench {
    /// How the server fails
    #[arg(
        long,
        value_name = "KIND,...",
        value_delimiter = ',',
        default_value = "kill,stop,restart,hang"
    )]
    losses: Vec<Loss>,

    /// Failovers to measure for each kind of failure
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rounds: u32,

    /// Nodes of the cluster, each with a replica of every partition
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(3..=9))]
    nodes: u32,

    /// Records to append to each partition first, one at a time and each with a lock; the default fills the lock window
    #[arg(long, value_name = "N", default_value_t = LockWindow::default().records)]
    fill: u64,

    /// Check the lock of each measured append against a mark that is this many transactions old
    #[arg(long, value_name = "N", default_value_t = 0)]
    behind: u64,

    /// The program to run as nodes, to measure another version [default: this one]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,

    /// Where the cluster keeps its data [default: the current directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// How a server is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Loss {
    /// The process is killed (SIGKILL)
    Kill,
    /// The node is asked to stop (SIGTERM)
    Stop,
    /// The node is asked to stop and restarted at once; measures until the cluster has fully recovered
    Restart,
    /// The process is frozen (SIGSTOP)
    Hang,
}

impl Loss {
    fn name(self) -> &'static str {
        match self {
            Self::Kill => "killed",
            Self::Stop => "stopped",
            Self::Restart => "restarted",
            Self::Hang => "hung",
        }
    }
}

/// The results for one kind of failure.
#[derive(Debug, Serialize)]
pub struct Report {
    bench: &'static str,
    server: &'static str,
    count: u64,
    /// The longest time between two answers.
    pause: Percentiles,
    /// Appends that failed, or ended in doubt.
    failed: u64,
}

impl Report {
    /// Of a server that was lost in this manner.
    pub fn new(server: &'static str, outcomes: &[Outcome]) -> Self {
        let mut pauses = Latencies::new();
        outcomes.iter().for_each(|outcome| pauses.record(outcome.longest));
        Self {
            bench: "failover",
            server,
            count: pauses.count(),
            pause: pauses.percentiles(),
            failed: outcomes.iter().map(|outcome| outcome.failed).sum(),
        }
    }
}

pub(super) async fn run(args: FailoverBench) -> anyhow::Result<Exit> {
    let directory = working_directory(args.data.as_ref())
        .context("could not create a directory for the cluster's data; choose with --data")?;
    let program = match args.program {
        Some(program) => program,
        None => std::env::current_exe().context("could not find this program")?,
    };
    let plan = ClusterPlan {
        nodes: args.nodes,
        // One node serves two partitions, so that some failovers move several.
        partitions: args.nodes + 1,
        replicas: args.nodes,
        ..ClusterPlan::new(program, directory.path())
    };
    let mut cluster = LocalCluster::start(&plan).await?;
    wait_until_at_rest(&cluster, 0).await?;
    fill::fill(&cluster, plan.partitions, args.fill).await?;
    let mut reports = Vec::new();
    for &loss in &args.losses {
        let mut outcomes = Vec::new();
        for round in 0..args.rounds {
            let victim = (round % args.nodes) as usize;
            if loss == Loss::Hang && round > 0 {
                // Nodes wait longer for a node that has hung before, until they are restarted.
                cluster.stop(STOP_TIMEOUT).await?;
                for node in 0..cluster.len() {
                    cluster.restart(node).await?;
                }
            }
            outcomes.push(lose(&mut cluster, victim, loss, args.behind).await?);
        }
        reports.push(Report::new(loss.name(), &outcomes));
    }
    print(args.json, &reports)
}

/// Loses a node while a client appends to what it serves, and has it back.
async fn lose(
    cluster: &mut LocalCluster,
    victim: usize,
    loss: Loss,
    behind: u64,
) -> anyhow::Result<Outcome> {
    let appender = start_appender(cluster, victim, behind).await?;
    let lost_at = Instant::now();
    match loss {
        Loss::Kill => cluster.kill(victim).await?,
        Loss::Stop => cluster.stop_one(victim, STOP_TIMEOUT).await?,
        Loss::Restart => {
            cluster.stop_one(victim, STOP_TIMEOUT).await?;
            cluster.restart(victim).await?;
            wait_until_at_rest(cluster, victim).await?;
        }
        Loss::Hang => cluster.signal(victim, Signal::STOP)?,
    }
    let outcome = appender.end_after(lost_at).await?;
    match loss {
        Loss::Kill | Loss::Stop => cluster.restart(victim).await?,
        Loss::Restart => {}
        Loss::Hang => cluster.signal(victim, Signal::CONT)?,
    }
    Ok(outcome)
}

/// Has a client append to a partition that this node serves, once the cluster is at rest.
///
/// # Errors
/// When the cluster is not whole in time, or can't be reached.
pub async fn append_to(cluster: &LocalCluster, node: usize) -> anyhow::Result<Appender> {
    start_appender(cluster, node, 0).await
}

async fn start_appender(
    cluster: &LocalCluster,
    node: usize,
    behind: u64,
) -> anyhow::Result<Appender> {
    let partition = wait_until_at_rest(cluster, node).await?;
    let client = client(cluster, Partitions::from_iter([partition])).await?;
    client.flush().await.context("the partition can't be appended to")?;
    let appender = Appender::start(client, partition, behind);
    sleep(ASIDE).await;
    Ok(appender)
}

async fn client(cluster: &LocalCluster, partitions: Partitions) -> anyhow::Result<Client> {
    let config = ClientConfig::new(cluster.addresses())
        .partitions(partitions)
        .connect_timeout(RECOVERY_TIMEOUT)
        .mount_timeout(RECOVERY_TIMEOUT);
    connect(config, NoDatabase::newest()).await
}

/// Waits until every node serves and every replica takes part, and nothing moves any more; a partition
/// that this node serves.
async fn wait_until_at_rest(cluster: &LocalCluster, node: usize) -> anyhow::Result<PartitionId> {
    let client = client(cluster, Partitions::none()).await?;
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    let mut seen = None;
    let mut since = Instant::now();
    loop {
        let status = gather(&client).await?;
        let owners = owners(&status);
        let whole = is_whole(&status, cluster.len());
        if !whole || seen.as_ref() != Some(&owners) {
            seen = Some(owners);
            since = Instant::now();
        } else if since.elapsed() >= AT_REST {
            client.close().await;
            let ours = |line: &&PartitionLine| line.owner == Some(node as u32 + 1);
            let partition = status.partitions.iter().find(ours);
            return Ok(PartitionId(partition.expect("every node serves one").partition));
        }
        anyhow::ensure!(
            Instant::now() < deadline,
            "the cluster had not recovered {} s after a node was lost",
            RECOVERY_TIMEOUT.as_secs()
        );
        sleep(POLL_INTERVAL).await;
    }
}

fn owners(status: &ClusterStatus) -> Vec<(Option<u32>, u64)> {
    status.partitions.iter().map(|one| (one.owner, one.generation)).collect()
}

fn is_whole(status: &ClusterStatus, nodes: usize) -> bool {
    let joined = |one: &PartitionLine| one.replicas.iter().filter(|one| one.has_joined()).count();
    let serves = |node: u32| status.partitions.iter().any(|one| one.owner == Some(node));
    status.partitions.iter().all(|one| one.open && joined(one) == nodes)
        && (1..=nodes as u32).all(serves)
}

/// Prints what was measured.
///
/// # Errors
/// When the output is closed.
pub fn print(json: bool, reports: &[Report]) -> anyhow::Result<Exit> {
    let mut output = Output::new();
    if json {
        for report in reports {
            output.json(report)?;
        }
    } else {
        let mut table = Table::new("server, median, p99, longest, count, failed");
        for report in reports {
            let ms = |value: f64| format!("{value:.0} ms");
            table.row([
                report.server.to_owned(),
                ms(report.pause.p50_ms),
                ms(report.pause.p99_ms),
                ms(report.pause.max_ms),
                report.count.to_string(),
                report.failed.to_string(),
            ]);
        }
        output.line(table)?;
    }
    output.flush()?;
    Ok(Exit::Success)
}
