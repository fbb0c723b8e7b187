//! Tests a path MTU black hole: the network of one of three nodes silently drops large packets.
//!
//! A client appends large records to that node's partition only, so the other nodes have no traffic that would reveal
//! the fault. The partition must move, stay away while the fault lasts, and return after it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use waltz_bench::cluster::{ClusterPlan, NodeProcess, Place};
use waltz_client::operator::NodeId;
use waltz_client::{AppendRequest, Client, ClientConfig, NoDatabase, PartitionId};

use super::links::{Links, Machine};
use super::machines::{Machines, host};
use super::say;

const NODES: usize = 3;
const CLIENT: Machine = NODES;
const VICTIM: Machine = NODES - 1;
const VICTIM_ID: NodeId = NodeId(VICTIM as u32 + 1);
const LARGEST_PACKET_BYTES: usize = 1500;
static RECORD: [u8; 4096] = [b'x'; 4096];

/// The pause between an answer and the next append, so a slow server lowers the rate.
const APPEND_PAUSE: Duration = Duration::from_millis(50);
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long to wait for a state that is bound to come.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the short form watches the partition. The victim's first probation would end in this time.
const SHORT_HOLD: Duration = Duration::from_secs(12);
/// Rates are averages over a sliding window of this length.
const WINDOW: Duration = Duration::from_secs(5);
/// The lowest rate is measured from this time after the fault has begun.
const RECOVERY: Duration = Duration::from_secs(10);

/// Runs the test. With `measured`, the fault lasts that long and the lowest rate is reported.
pub(crate) fn run(
    measured: Option<Duration>,
    victim_program: &Path,
    healthy_program: &Path,
) -> anyhow::Result<()> {
    let shortest = RECOVERY + WINDOW;
    ensure!(
        measured.is_none_or(|it| it >= shortest),
        "--large-packets must be at least {shortest:?}"
    );
    let links = Arc::new(Links::new(NODES + 1));
    let machines = match Machines::make(&links, NODES + 1, 0) {
        Err(error) if measured.is_none() => {
            say(format_args!("SKIPPED: dropping large packets needs namespaces: {error:#}"));
            return Ok(());
        }
        machines => machines?,
    };
    machines.enter(CLIENT)?;
    let directory = tempfile::tempdir()?;
    let place =
        |node| Place { prefix: machines.prefix(node), host: host(node).into(), ..Place::default() };
    let plan = |node| ClusterPlan {
        partitions: NODES as u32,
        places: (0..NODES).map(place).collect(),
        arguments: vec!["--insecure".to_owned()],
        ..ClusterPlan::new(
            if node == VICTIM { victim_program } else { healthy_program },
            directory.path(),
        )
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let tested = runtime.block_on(async {
        let mut nodes: Vec<NodeProcess> = Vec::new();
        for machine in 0..NODES {
            let coordinator = nodes.first().map(|first| first.address().to_owned());
            let mut node = NodeProcess::new(&plan(machine), machine as u32 + 1, coordinator)?;
            node.restart().await?;
            nodes.push(node);
        }
        let config = ClientConfig::new(nodes.iter().map(NodeProcess::address));
        let client = Client::connect(config.connect_timeout(TIMEOUT), NoDatabase::newest()).await?;
        test(&client, &links, measured).await
    });
    tested.with_context(|| format!("the nodes' logs were kept in {}", directory.keep().display()))
}

async fn test(client: &Client, links: &Links, measured: Option<Duration>) -> anyhow::Result<()> {
    let partition = await_share(client).await.context("the victim gets no partition")?;
    let (commits, mut committed) = watch::channel(Vec::new());
    let appender = client.clone();
    tokio::spawn(async move {
        loop {
            if appender.append(partition, AppendRequest::new(&RECORD[..])).await.is_ok() {
                commits.send_modify(|times| times.push(Instant::now()));
            }
            sleep(APPEND_PAUSE).await;
        }
    });
    timeout(TIMEOUT, committed.changed()).await.context("no append succeeds without a fault")??;
    if measured.is_some() {
        sleep(2 * WINDOW).await;
    }

    let all: Vec<Machine> = (0..=CLIENT).collect();
    let largest = Some(LARGEST_PACKET_BYTES);
    links.change(&[VICTIM], &all, |link| link.largest_packet_bytes = largest);
    links.change(&all, &[VICTIM], |link| link.largest_packet_bytes = largest);
    let start = Instant::now();
    // An append that was in flight may have got through.
    let before = committed.borrow().len() + 1;
    let resumed = timeout(TIMEOUT, committed.wait_for(|times| times.len() > before)).await;
    drop(resumed.context("appends stall for as long as large packets are dropped")??);
    let stall = start.elapsed();
    let end = start + measured.unwrap_or(stall + SHORT_HOLD);
    while Instant::now() < end {
        let partitions = client.cluster().await?.partitions;
        let has_returned =
            partitions.iter().any(|it| it.partition == partition && it.owner == Some(VICTIM_ID));
        ensure!(!has_returned, "the victim got its partition back after {:?}", start.elapsed());
        sleep(LOOK_EVERY).await;
    }
    links.heal();
    say(format_args!("large packets: appends resumed after {stall:.1?}"));

    if measured.is_some() {
        let lowest = lowest_relative_rate(&committed.borrow(), start, end);
        say(format_args!("large packets: the lowest rate after {RECOVERY:?} was {lowest:.2}"));
    }
    await_share(client).await.context("the healed victim gets no partition")?;
    Ok(())
}

/// Waits until each node serves a partition, and returns the victim's.
async fn await_share(client: &Client) -> anyhow::Result<PartitionId> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let partitions = client.cluster().await?.partitions;
        let of = |node: u32| partitions.iter().find(|line| line.owner == Some(NodeId(node)));
        if let Some(line) = of(VICTIM_ID.0)
            && (1..=NODES as u32).all(|node| of(node).is_some())
        {
            return Ok(line.partition);
        }
        ensure!(Instant::now() < deadline, "the partitions are {partitions:?}");
        sleep(LOOK_EVERY).await;
    }
}

/// The lowest rate after the time to recover, as a share of the rate before the fault's `start`.
fn lowest_relative_rate(commits: &[Instant], start: Instant, end: Instant) -> f64 {
    let count = |from: Instant| {
        commits.iter().filter(|time| (from..from + WINDOW).contains(time)).count() as f64
    };
    let windows = (0..).map(|second| start + RECOVERY + Duration::from_secs(second));
    let lowest =
        windows.take_while(|from| *from + WINDOW <= end).map(count).fold(f64::MAX, f64::min);
    lowest / count(start - WINDOW)
}
