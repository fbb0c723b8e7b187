//! Counts the requests that three nodes send to their archive while every partition gets a trickle of transactions.
//!
//! The nodes run with a short `archive.lag`. All of their periodic requests follow that setting, so the counts are
//! scaled to its default of one minute. The daily compaction is too rare for that, and is calculated.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use waltz_admin::command::connect::connect;
use waltz_admin::command::output::Output;
use waltz_client::tools::survey::consumer_lags;
use waltz_client::{AppendRequest, Client, ClientConfig, NoDatabase, PartitionId};
use waltz_core::text::duration::parse_duration;
use waltz_launcher::Held;

use super::{STOP_TIMEOUT, settings};
use crate::cluster::{ClusterPlan, NodeProcess};
use crate::working_directory;

/// How long a new node may take to serve its partitions.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(120);

const NODES: u32 = 3;
/// A new server lists each partition for four times the lag. The count begins after that.
const WARM_UP_LAGS: u32 = 5;
/// A multiple of the time between two merges of batches.
const COUNTED_LAGS: u32 = 8;
/// How many transactions each partition gets within the lag.
const ROUNDS_PER_LAG: u32 = 5;
/// Each day, a partition's object is written, listed and read back, and its folder is listed and at times compacted.
const DAILY_PER_PARTITION: Requests = Requests { writes: 3.25, reads: 8.0 };
/// The prices of S3 Standard in us-east-1, in dollars for each request.
const PRICES: Requests = Requests { writes: 0.005 / 1000.0, reads: 0.0004 / 1000.0 };
const HOURS_PER_MONTH: f64 = 730.0;

#[derive(Debug, Args)]
pub(super) struct CostArgs {
    /// Count object store requests under a light load on this many partitions; 0 skips this step
    #[arg(long, value_name = "N", default_value_t = 1000)]
    trickle: u32,
    /// The archive.lag for --trickle; that step runs for 13 times this duration
    #[arg(long, value_name = "TIME", default_value = "4s", value_parser = parse_duration)]
    trickle_lag: Duration,
}

#[derive(Debug, Clone, Copy, Serialize)]
pub(in crate::bench) struct Requests {
    /// PUT and LIST.
    pub(in crate::bench) writes: f64,
    /// GET.
    pub(in crate::bench) reads: f64,
}

#[derive(Debug, Serialize)]
pub(super) struct Cost {
    partitions: u32,
    requests_per_hour: Requests,
    dollars_per_month: f64,
    /// The longest that a transaction was seen to wait for the archive, as a share of `archive.lag`.
    longest_wait: f64,
}

pub(super) async fn measure(args: &CostArgs, base: &ClusterPlan) -> anyhow::Result<Option<Cost>> {
    let partitions = args.trickle;
    let lag = args.trickle_lag;
    if partitions == 0 {
        return Ok(None);
    }
    let data = working_directory(Some(&base.directory))?;
    let store = working_directory(Some(&base.directory))?;
    let arguments =
        [settings(store.path(), 50 << 30), vec![format!("--archive-lag={}ms", lag.as_millis())]]
            .concat();
    let plan = ClusterPlan {
        nodes: NODES,
        replicas: NODES,
        partitions,
        arguments,
        ..ClusterPlan::new(&base.program, data.path())
    };
    let mut nodes = Vec::<(NodeProcess, Held)>::new();
    for number in 1..=NODES {
        let mut node = NodeProcess::new(
            &plan,
            number,
            nodes.first().map(|(first, _)| first.address().to_owned()),
        )?;
        let health = Held::new(Ipv4Addr::LOCALHOST.into())?;
        node.set("health", health.number());
        node.restart().await?;
        nodes.push((node, health));
    }
    let client = connect(
        ClientConfig::new([nodes[0].0.address()]).mount_timeout(MOUNT_TIMEOUT),
        NoDatabase::newest(),
    )
    .await?;
    client.flush().await?;
    trickle(&client, lag, WARM_UP_LAGS).await?;
    let before = count(&nodes).await?;
    let began = Instant::now();
    let longest_wait = trickle(&client, lag, COUNTED_LAGS).await?.div_duration_f64(lag);
    let after = count(&nodes).await?;
    let hours = began.elapsed().div_duration_f64(lag) / 60.0;
    client.close().await;
    for (node, _) in &mut nodes {
        node.stop(STOP_TIMEOUT).await?;
    }
    let hourly = |of: fn(Requests) -> f64| {
        (of(after) - of(before)) / hours + of(DAILY_PER_PARTITION) * f64::from(partitions) / 24.0
    };
    let writes = hourly(|all| all.writes);
    let reads = hourly(|all| all.reads);
    let dollars_per_month = (writes * PRICES.writes + reads * PRICES.reads) * HOURS_PER_MONTH;
    Ok(Some(Cost {
        partitions,
        requests_per_hour: Requests { writes, reads },
        dollars_per_month,
        longest_wait,
    }))
}

/// Appends to all partitions in rounds. Returns the longest wait for the archive that was seen.
async fn trickle(client: &Client, lag: Duration, lags: u32) -> anyhow::Result<Duration> {
    let began = tokio::time::Instant::now();
    let mut longest = Duration::ZERO;
    for round in 1..=lags * ROUNDS_PER_LAG {
        let append = |partition| {
            client.append(PartitionId(partition), AppendRequest::new(format!("round {round}")))
        };
        for appended in Vec::from_iter((0..client.partitions()).map(append)) {
            appended.await?;
        }
        tokio::time::sleep_until(began + lag * round / ROUNDS_PER_LAG).await;
        let waits = consumer_lags(client, &client.cluster().await?).await?;
        longest = waits.values().filter_map(|wait| wait.age).fold(longest, Duration::max);
    }
    Ok(longest)
}

/// Reads the request counters from the nodes' metrics.
pub(in crate::bench) async fn count(nodes: &[(NodeProcess, Held)]) -> anyhow::Result<Requests> {
    let mut metrics = String::new();
    for (_, health) in nodes {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, health.number())).await?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
        stream.read_to_string(&mut metrics).await?;
    }
    let sum = |name: &str| {
        let values = metrics
            .lines()
            .filter_map(|line| line.strip_prefix(name)?.rsplit(' ').next()?.parse::<f64>().ok());
        values
            .reduce(|sum, value| sum + value)
            .with_context(|| format!("the nodes have no metric {name}"))
    };
    Ok(Requests {
        writes: sum("waltz_archive_write_requests_total")?,
        reads: sum("waltz_archive_read_requests_total")?,
    })
}

impl Cost {
    pub(super) fn print(&self, output: &mut Output) -> std::io::Result<()> {
        let Self {
            partitions,
            requests_per_hour: Requests { writes, reads },
            dollars_per_month,
            longest_wait,
        } = self;
        output.line(format_args!(
            "trickle  into {partitions} partitions on {NODES} nodes, archived within {:.0}% of the lag",
            longest_wait * 100.0
        ))?;
        output.line(format_args!(
            "requests {writes:.0} PUT or LIST and {reads:.0} GET an hour at a lag of 1m: \
             ${dollars_per_month:.2} a month in S3"
        ))
    }
}
