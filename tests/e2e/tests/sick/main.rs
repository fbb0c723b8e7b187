//! Tests clusters in which one node is half alive. Each combination of a fault and a role gets a cluster of its own, and
//! all clusters run side by side.
//!
//! `cargo test` tries three faults on a server, without judging times. The cluster must name the node, go on working,
//! and give the healed node its partition back. A hung disk needs root.
//!
//! The benchmark tries every fault in every role. It also reports rates, and checks the alerts of a real Prometheus:
//! `cargo test -p waltz-e2e-tests --test sick -- --measure 5m`

mod benchmark;
mod cluster;
mod disk;
#[expect(dead_code, reason = "only other tests cut the power")]
#[path = "../shared/ext4_disk.rs"]
mod ext4_disk;
mod faults;
mod firewall;
#[path = "../shared/hello.rs"]
mod hello;
mod load;
mod probes;
mod prometheus;

use std::fmt::Display;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Parser, ValueEnum};
use cluster::{Cluster, Role};
use faults::Fault;
use futures_util::future::{join_all, try_join_all};
use load::Load;
use prometheus::Prometheus;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use waltz_admin::command::output::{Output, Table};
use waltz_core::text::duration::parse_duration;

/// How long to wait for a state that is bound to come.
const TIMEOUT: Duration = Duration::from_secs(180);
const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, Parser)]
struct Arguments {
    /// Run the benchmark, in which each fault lasts this long.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    measure: Option<Duration>,
    /// The faults to try.
    #[arg(long, value_delimiter = ',')]
    faults: Option<Vec<Fault>>,
    /// The roles of the sick node.
    #[arg(long, value_delimiter = ',')]
    roles: Option<Vec<Role>>,
    /// The program under test.
    #[arg(long, value_name = "FILE", default_value = env!("CARGO_BIN_EXE_waltz-tested"))]
    program: PathBuf,
    /// Only if this test's name contains this text, as with other tests.
    filter: Option<String>,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    waltz_admin::command::logging::start("error");
    if arguments.filter.as_deref().is_some_and(|filter| !"sick".contains(filter)) {
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime
        .block_on(run(&arguments, directory.path()))
        .with_context(|| format!("the nodes' logs were kept in {}", directory.keep().display()))
}

async fn run(arguments: &Arguments, directory: &Path) -> anyhow::Result<()> {
    let (faults, roles): (&[Fault], &[Role]) = match arguments.measure {
        Some(_) => (Fault::value_variants(), Role::value_variants()),
        None => (&[Fault::Dropped, Fault::ClientsDropped, Fault::HungDisk], &[Role::Server]),
    };
    let mut clusters = Vec::new();
    for &fault in arguments.faults.as_deref().unwrap_or(faults) {
        for &role in arguments.roles.as_deref().unwrap_or(roles) {
            match Cluster::start(&arguments.program, directory, fault, role).await? {
                Some(cluster) => clusters.push(cluster),
                None => say("SKIPPED: a hung disk needs root, mkfs.ext4 and a loop device"),
            }
        }
    }
    try_join_all(clusters.iter().map(Cluster::settle)).await?;
    if let Some(hold) = arguments.measure {
        return measure(&clusters, directory, hold).await;
    }
    let named = async |cluster: &Cluster| test(cluster).await.context(cluster.name.clone());
    try_join_all(clusters.iter().map(named)).await.map(drop)
}

async fn test(cluster: &Cluster) -> anyhow::Result<()> {
    let load = Load::start(&cluster.client).await?;
    let fault = cluster.inject()?;
    until(async || probes::check_victim_is_named(cluster).await).await?;
    if cluster.fault != Fault::ClientsDropped {
        let named = Instant::now();
        until(async || load.check_progress(named)).await?;
    }
    drop(fault);
    let healed = Instant::now();
    until(async || cluster.check_healthy().await).await?;
    until(async || load.check_progress(healed)).await?;
    say(format_args!("{}: ok", cluster.name));
    Ok(())
}

async fn measure(clusters: &[Cluster], directory: &Path, hold: Duration) -> anyhow::Result<()> {
    ensure!(hold >= benchmark::ALERT, "--measure must be at least {:?}", benchmark::ALERT);
    waltz_databases::install(&[("prometheus", "prometheus")])?;
    let ports: Vec<_> = clusters.iter().flat_map(Cluster::health_ports).collect();
    let prometheus = Prometheus::start(directory, &ports).await?;
    // The clusters begin one after another, so that their commands and failovers don't coincide.
    let measure = async |(turn, cluster)| {
        sleep(Duration::from_millis(730) * turn).await;
        benchmark::measure(cluster, &prometheus, hold).await
    };
    let outcomes = join_all((0u32..).zip(clusters).map(measure)).await;
    let mut table = Table::new(benchmark::COLUMNS);
    let mut failures = Vec::new();
    for (cluster, outcome) in clusters.iter().zip(outcomes) {
        let misses = match outcome {
            Ok(outcome) => {
                table.row(outcome.row);
                outcome.misses
            }
            Err(error) => vec![format!("{error:#}")],
        };
        failures.extend(misses.iter().map(|miss| format!("{}: {miss}", cluster.name)));
    }
    let mut output = Output::new();
    output.line(table)?;
    output.flush()?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

async fn until<T>(attempt: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    until_within(TIMEOUT, attempt).await
}

/// Repeats an attempt until it succeeds. Returns its last error when the time is up.
async fn until_within<T>(
    limit: Duration,
    attempt: impl AsyncFn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let start = Instant::now();
    loop {
        match timeout(limit, attempt()).await.context("an attempt hangs")? {
            Err(_) if start.elapsed() < limit => sleep(LOOK_EVERY).await,
            result => return result,
        }
    }
}

/// Returns the body of the answer from a port on loopback.
async fn http_get(port: u16, path: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    timeout(TIMEOUT, stream.read_to_string(&mut answer)).await??;
    Ok(answer.split_once("\r\n\r\n").context("the answer has no body")?.1.to_owned())
}

#[expect(clippy::print_stdout, reason = "tests without a harness print their own results")]
fn say(line: impl Display) {
    println!("{line}");
}
