//! Counts how often partitions change server although no node has failed, under packet loss or tenfold CPU overload.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use tokio::time::sleep;
use waltz_bench::bench::failover::{Report, append_to, print};
use waltz_bench::cluster::{ClusterPlan, LocalCluster, Place};
use waltz_client::{Client, ClientConfig, NoDatabase, Partitions};

use super::links::{Links, Machine};
use super::machines::{Machines, host};
use super::say;

const NODES: usize = 3;
const CLIENT: Machine = NODES;
/// Of a hundred packets, so many vanish.
const LOSS: u64 = 20;
/// For each processor, so many threads never rest.
const WORK: usize = 10;

/// Has each trouble last so long.
pub(crate) fn measure(duration: Duration, program: &Path) -> anyhow::Result<ExitCode> {
    let links = Arc::new(Links::new(NODES + 1));
    let machines = Machines::make(&links, NODES + 1, 0)?;
    machines.enter(CLIENT)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(trouble(&machines, &links, duration, program))
}

async fn trouble(
    machines: &Machines,
    links: &Links,
    duration: Duration,
    program: &Path,
) -> anyhow::Result<ExitCode> {
    let directory = tempfile::tempdir()?;
    let place =
        |node| Place { prefix: machines.prefix(node), host: host(node).into(), ..Place::default() };
    let cluster = LocalCluster::start(&ClusterPlan {
        nodes: NODES as u32,
        partitions: NODES as u32,
        places: (0..NODES).map(place).collect(),
        arguments: vec!["--insecure".to_owned()],
        ..ClusterPlan::new(program, directory.path())
    })
    .await?;
    let all: Vec<Machine> = (0..NODES).collect();

    links.change(&all, &all, |link| link.loss = LOSS);
    bear(&cluster, "links lose a fifth of all packets", duration).await?;
    links.heal();

    let is_over = AtomicBool::new(false);
    let threads = WORK * thread::available_parallelism()?.get();
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let borne = tokio::task::block_in_place(|| {
            let overloaded = bear(&cluster, "ten times the work", duration);
            tokio::runtime::Handle::current().block_on(overloaded)
        });
        is_over.store(true, Ordering::Relaxed);
        borne
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Appends to every partition for a while, and says how often they moved.
async fn bear(cluster: &LocalCluster, trouble: &str, duration: Duration) -> anyhow::Result<()> {
    let config = ClientConfig::new(cluster.addresses()).partitions(Partitions::none());
    let client = Client::connect(config, NoDatabase::newest()).await?;
    let mut appenders = Vec::new();
    for server in 0..NODES {
        appenders.push(append_to(cluster, server).await?);
    }
    let before = generations(&client).await?;
    sleep(duration).await;
    let mut outcomes = Vec::new();
    let after = generations(&client).await?;
    for appender in appenders {
        outcomes.push(appender.end_after(Instant::now()).await?);
    }
    client.close().await;
    say(format_args!("{trouble}, for {duration:?}: partitions moved {} times", after - before));
    print(false, &[Report::new("longest pause of each", &outcomes)])?;
    Ok(())
}

/// All generations together: each move makes it one more, or two.
async fn generations(client: &Client) -> anyhow::Result<u64> {
    let view = client.cluster().await?;
    Ok(view.partitions.iter().map(|partition| partition.generation.0).sum())
}
