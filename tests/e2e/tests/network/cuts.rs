//! Measures how long appends stall when their partition's server is cut off from the network.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use waltz_bench::bench::failover::{Report, append_to, print};
use waltz_bench::cluster::{ClusterPlan, LocalCluster, Place};

use super::links::{Links, Machine};
use super::machines::{Machines, host};

const NODES: usize = 3;
/// How long a cluster may take to stop.
const TIMEOUT: Duration = Duration::from_secs(60);
const CLIENT: Machine = NODES;

/// Cuts servers off, one after the other, so many times in all.
pub(crate) fn measure(cuts: u32, program: &Path) -> anyhow::Result<ExitCode> {
    let links = Arc::new(Links::new(NODES + 1));
    let machines = Machines::make(&links, NODES + 1, 0)?;
    machines.enter(CLIENT)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(cut(&machines, &links, cuts, program))
}

async fn cut(
    machines: &Machines,
    links: &Links,
    cuts: u32,
    program: &Path,
) -> anyhow::Result<ExitCode> {
    let place =
        |node| Place { prefix: machines.prefix(node), host: host(node).into(), ..Place::default() };
    let all: Vec<Machine> = (0..=CLIENT).collect();
    let mut outcomes = Vec::new();
    for server in (0..NODES).cycle().take(cuts as usize) {
        // Nodes are more patient with one that was cut off before.
        let directory = tempfile::tempdir()?;
        let mut cluster = LocalCluster::start(&ClusterPlan {
            nodes: NODES as u32,
            partitions: NODES as u32,
            places: (0..NODES).map(place).collect(),
            arguments: vec!["--insecure".to_owned()],
            ..ClusterPlan::new(program, directory.path())
        })
        .await?;
        let appender = append_to(&cluster, server).await?;
        let lost_at = Instant::now();
        links.change(&[server], &all, |link| link.is_cut = true);
        links.change(&all, &[server], |link| link.is_cut = true);
        outcomes.push(appender.end_after(lost_at).await?);
        links.heal();
        cluster.stop(TIMEOUT).await?;
    }
    print(false, &[Report::new("cut off", &outcomes)])?;
    Ok(ExitCode::SUCCESS)
}
