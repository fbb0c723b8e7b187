//! Runs the bank workload on five nodes, each on its own machine, under network and process faults.
//!
//! In seeded bursts ("storms"), links are cut, slowed down and made lossy, and processes are killed and paused. Between
//! storms a node restarts with an empty disk, which the others refill. At the end every check of `waltz demo` must
//! pass. The cluster metadata is stored on the nodes or in an external coordinator with three members.
//!
//! The machines are network namespaces whose links this test controls, which needs root, `ip` and a tunnel device.
//! Without them the test prints a notice and uses loopback proxies, which can only cut off or slow down whole nodes.
//!
//! `cargo test` runs 20 s of it, without an external coordinator. An hour with each of these, and one of them alone:
//! `cargo test --release -p waltz-e2e-tests --test network -- --duration 1h --coordinator zookeeper,etcd`
//! `cargo test --release -p waltz-e2e-tests --test network -- --duration 1h --coordinator etcd --seed 7`
//!
//! Measure the pauses of appends while their server is cut off, fifty times:
//! `cargo test -p waltz-e2e-tests --test network -- --cuts 50`
//!
//! Count how often partitions move while links lose packets, and while the machine is overloaded:
//! `cargo test -p waltz-e2e-tests --test network -- --steady 30s`
//!
//! `cargo test` also has one node's network drop large packets for a short time. Measure the rate over five minutes:
//! `cargo test -p waltz-e2e-tests --test network -- --large-packets 5m`

mod cuts;
mod faults;
mod instruments;
mod large_packets;
mod links;
mod machines;
mod proxy;
mod scene;
mod steady;
mod wire;

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::{Parser, ValueEnum};
use faults::Faults;
use links::{Links, Machine};
use machines::{Machines, host};
use proxy::LinkProxy;
use scene::Scene;
use waltz_bank::{Tally, Transfers};
use waltz_bench::cluster::{self, ClusterPlan, LocalCluster};
use waltz_bench::trial::{Bank, Crew, Evidence, Plan, Report};
use waltz_core::text::duration::parse_duration;
use waltz_databases::{CoordinatorKind, CoordinatorServer, Place};
use waltz_runtime_tokio::TokioRuntime;

/// The program under test.
const WALTZ: &str = env!("CARGO_BIN_EXE_waltz-tested");
const NODES: usize = 5;
const MEMBERS: usize = 3;
/// The machine of the services.
const CLIENTS: Machine = NODES + MEMBERS;
const MACHINES: usize = CLIENTS + 1;
const PARTITIONS: u32 = 6;
const ACCOUNTS: u64 = 600;

#[derive(Debug, Parser)]
struct Arguments {
    /// The coordinators to run with, one after the other.
    #[arg(long, value_delimiter = ',', default_value = "inside")]
    coordinator: Vec<Coordinator>,
    /// How long with each.
    #[arg(long, default_value = "20s", value_parser = parse_duration)]
    duration: Duration,
    /// Measure the pauses of so many cut servers instead.
    #[arg(long, value_name = "N", group = "measurement")]
    cuts: Option<u32>,
    /// The program that is measured.
    #[arg(long, value_name = "FILE", default_value = WALTZ, requires = "measurement")]
    program: PathBuf,
    /// Count instead how often partitions move while everything is bad for so long.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, group = "measurement")]
    steady: Option<Duration>,
    /// Measure instead a partition's rate while its server's network drops large packets for so long.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, group = "measurement")]
    large_packets: Option<Duration>,
    /// The program of the nodes whose network stays healthy, to test a cluster of mixed versions.
    #[arg(long, value_name = "FILE", requires = "large_packets")]
    healthy_program: Option<PathBuf>,
    /// What the faults and the transfers follow from; a random one without it.
    #[arg(long)]
    seed: Option<u64>,
    /// How many transfers are submitted in a second.
    #[arg(long, default_value_t = 100)]
    rate: u64,
    /// Use proxies although namespaces can be made.
    #[arg(long)]
    proxies: bool,
    /// Runs `network::storms` and `network::large_packets` only if the name contains this text, as with other tests.
    filter: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Coordinator {
    /// The nodes themselves.
    Inside,
    Zookeeper,
    Etcd,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    waltz_admin::command::logging::start("warn");
    if let Some(cuts) = arguments.cuts {
        return cuts::measure(cuts, &arguments.program);
    }
    if let Some(duration) = arguments.steady {
        return steady::measure(duration, &arguments.program);
    }
    let healthy_program = arguments.healthy_program.as_ref().unwrap_or(&arguments.program);
    if let Some(duration) = arguments.large_packets {
        large_packets::run(Some(duration), &arguments.program, healthy_program)?;
        return Ok(ExitCode::SUCCESS);
    }
    let is_selected = |name: &str| arguments.filter.as_ref().is_none_or(|it| name.contains(it));
    if is_selected("network::storms") {
        run_storms(&arguments)?;
    }
    if is_selected("network::large_packets") && !arguments.proxies {
        large_packets::run(None, &arguments.program, healthy_program)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn run_storms(arguments: &Arguments) -> anyhow::Result<()> {
    let mut coordinators = arguments.coordinator.clone();
    // Nothing can be installed once this process is in a network of its own.
    coordinators.retain(|coordinator| match coordinator {
        Coordinator::Inside => true,
        Coordinator::Zookeeper => waltz_databases::has(CoordinatorKind::ZooKeeper.programs()),
        Coordinator::Etcd => waltz_databases::has(CoordinatorKind::Etcd.programs()),
    });
    for coordinator in coordinators {
        let seed = arguments.seed.unwrap_or_else(waltz_runtime_tokio::runtime::random);
        say(format_args!("{coordinator:?}, seed {seed}, {:?}", arguments.duration));
        let has_passed = run(coordinator, seed, arguments)
            .with_context(|| format!("{coordinator:?}, seed {seed}"))?;
        if !has_passed {
            bail!("{coordinator:?}, seed {seed}: what must hold does not");
        }
    }
    Ok(())
}

/// Makes the machines and runs everything from that of the services.
fn run(coordinator: Coordinator, seed: u64, arguments: &Arguments) -> anyhow::Result<bool> {
    let links = Arc::new(Links::new(MACHINES));
    let machines = match arguments.proxies {
        true => Err(anyhow::anyhow!("they were asked for")),
        false => Machines::make(&links, MACHINES, seed),
    };
    let machines = match machines {
        Ok(machines) => Some(machines),
        Err(error) => {
            say(format_args!("no network namespaces, so proxies on loopback: {error:#}"));
            None
        }
    };
    if let Some(machines) = &machines {
        instruments::check(machines, &links)?;
        machines.enter(CLIENTS)?;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let stage = Stage { machines: machines.as_ref(), links, seed, arguments };
    runtime.block_on(stage.play(coordinator))
}

/// What a run needs.
struct Stage<'a> {
    machines: Option<&'a Machines>,
    links: Arc<Links>,
    seed: u64,
    arguments: &'a Arguments,
}

impl Stage<'_> {
    async fn play(self, coordinator: Coordinator) -> anyhow::Result<bool> {
        let directory = tempfile::tempdir()?;
        let ensemble = |kind| {
            let places: Vec<Place> = (NODES..CLIENTS).map(|machine| self.member(machine)).collect();
            CoordinatorServer::start_ensemble(kind, &places)
        };
        let members = match coordinator {
            Coordinator::Inside => Vec::new(),
            Coordinator::Zookeeper => ensemble(CoordinatorKind::ZooKeeper)?,
            Coordinator::Etcd => ensemble(CoordinatorKind::Etcd)?,
        };
        let (cluster, _proxies) = self.start(&members, directory.path()).await?;
        let addresses = cluster.addresses();
        let scene = Scene::new(cluster, members, self.links.clone());
        let played = self.trial(scene, &addresses, directory.path()).await;
        if !matches!(played, Ok(true)) {
            say(format_args!(
                "the nodes' data and logs were kept in {}",
                directory.keep().display()
            ));
        }
        played
    }

    /// Starts the nodes, behind proxies where there are no machines.
    async fn start(
        &self,
        members: &[CoordinatorServer],
        directory: &Path,
    ) -> anyhow::Result<(LocalCluster, Vec<LinkProxy>)> {
        let mut places = Vec::new();
        let mut proxies = Vec::new();
        for node in 0..NODES {
            places.push(match self.machines {
                Some(machines) => cluster::Place {
                    prefix: machines.prefix(node),
                    host: host(node).into(),
                    ..cluster::Place::default()
                },
                None => {
                    let proxy = LinkProxy::start(self.links.clone(), node, CLIENTS);
                    let advertise = Some(proxy.address());
                    proxies.push(proxy);
                    cluster::Place { advertise, ..cluster::Place::default() }
                }
            });
        }
        let cluster = LocalCluster::start(&ClusterPlan {
            nodes: NODES as u32,
            partitions: PARTITIONS,
            coordinator: (!members.is_empty()).then(|| CoordinatorServer::address_of(members)),
            places,
            arguments: vec![format!("--storages={NODES}"), "--insecure".to_owned()],
            ..ClusterPlan::new(WALTZ, directory)
        })
        .await?;
        for (proxy, address) in proxies.iter().zip(cluster.listens_on()) {
            proxy.aim(&address);
        }
        Ok((cluster, proxies))
    }

    fn member(&self, machine: Machine) -> Place {
        self.machines.map_or_else(Place::default, |machines| Place {
            prefix: machines.prefix(machine),
            host: host(machine),
        })
    }

    /// Has the bank work while the machines suffer, and judges.
    async fn trial(
        &self,
        mut scene: Scene,
        addresses: &[String],
        directory: &Path,
    ) -> anyhow::Result<bool> {
        let Arguments { duration, rate, .. } = *self.arguments;
        let count = (duration.as_secs_f64() * rate as f64) as u64;
        let transfers = Transfers::new(self.seed, ACCOUNTS, PARTITIONS, count);
        let crew = Crew { services: 3, in_flight: 16, lasting: duration };
        let plan = Plan::transfers(transfers, crew);
        let runtime = TokioRuntime::current();
        let bank = Bank::open(runtime, &plan, addresses, directory, Tally::new()).await?;
        let mut faults = Faults::new(self.seed, NODES, NODES + scene.members.len(), MACHINES);
        let began = Instant::now();
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let working = async {
            let latencies = bank.work(&plan).await;
            drop(stop);
            latencies
        };
        let (latencies, ()) = tokio::try_join!(working, scene.suffer(&mut faults, stopped))?;
        let elapsed = began.elapsed();
        let evidence = Evidence::collect(bank, &plan, scene.cluster).await?;
        let report = Report::new(self.seed, &plan, faults.kills(), elapsed, &latencies, &evidence);
        say(format_args!("{faults}"));
        report.print(false)?;
        Ok(report.is_sound())
    }
}

#[expect(clippy::print_stdout, reason = "tests without a harness say themselves how they went")]
fn say(line: fmt::Arguments<'_>) {
    println!("{line}");
}
