//! `waltz demo`: runs a bank over a cluster of real processes, while its nodes are killed one by
//! one.

mod coordinator;
mod kills;
mod smoke;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::{Args, Subcommand};
use coordinator::Coordinator;
use kills::Kills;
use tempfile::TempDir;
use waltz_admin::command::Running;
use waltz_admin::command::exit::Exit;
use waltz_bank::{Ledger, Tally, Transfers};
use waltz_client::{Client, NoDatabase, Partitions};
use waltz_core::text::duration::parse_duration;
use waltz_launcher::CoordinatorServer;
use waltz_runtime::Runtime;
use waltz_runtime_tokio::TokioRuntime;

use crate::checked::client::ClientArgs;
use crate::cluster::{ClusterPlan, LocalCluster};
use crate::trial::{Bank, Crew, Evidence, Plan, Report};
use crate::working_directory;

#[derive(Debug, Subcommand)]
pub enum DemoCommand {
    /// Run a bank whose services transfer money while nodes are killed, and check every log
    Bank(BankArgs),
    /// Commit a million transactions while every part is restarted, and compare all checksums
    Smoke(smoke::SmokeArgs),
    /// Run a client process of the smoke test
    #[command(hide = true)]
    SmokeClient(ClientArgs),
}

#[derive(Debug, Args)]
pub struct BankArgs {
    /// Nodes of the cluster, each a process of its own
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=9))]
    nodes: u32,

    /// Service instances that share one database
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=64))]
    services: u32,

    /// Transfers to submit
    #[arg(long, value_name = "N", default_value_t = 20_000)]
    transfers: u64,

    /// How often to kill a node and start it again; 0 kills none. The transfers take long enough
    /// for each node to be killed once
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = parse_duration)]
    kill_every: Duration,

    /// The seed of the transfers and of the order of kills, to repeat a run [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// Play this ledger instead of random transfers. Its columns:
    /// date,transaction,account,amount_cents,balance_cents
    #[arg(long, value_name = "CSV")]
    input: Option<PathBuf>,

    /// Partitions of the cluster
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=256))]
    partitions: u32,

    /// Accounts of the bank
    #[arg(long, value_name = "N", default_value_t = 400, value_parser = clap::value_parser!(u64).range(2..))]
    accounts: u64,

    /// Operations in flight in each service
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=1024))]
    in_flight: u32,

    /// Where to store the cluster metadata
    #[arg(long, value_enum, value_name = "KIND", default_value_t = Coordinator::Embedded)]
    coordinator: Coordinator,

    /// The directory for the data of nodes and databases [default: the current directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Runs one.
///
/// # Errors
/// When it can't be carried out; what must hold and does not is in the report.
pub fn run(command: DemoCommand) -> Running {
    match command {
        DemoCommand::Bank(args) => Box::pin(run_bank(args)),
        DemoCommand::Smoke(args) => Box::pin(smoke::run(args)),
        DemoCommand::SmokeClient(args) => Box::pin(smoke::run_client(args)),
    }
}

async fn run_bank(args: BankArgs) -> anyhow::Result<Exit> {
    let ledger = args.input.as_ref().map(read_ledger).transpose()?;
    if ledger.is_none() && args.accounts < 2 * u64::from(args.partitions) {
        anyhow::bail!(
            "{} accounts are too few for {} partitions; each partition needs two",
            args.accounts,
            args.partitions
        );
    }
    let directory = working_directory(args.data.as_ref())
        .context("could not create a directory for the demo's data; choose with --data")?;
    let outcome = carry_out(&args, ledger.as_ref(), &directory).await;
    if !matches!(outcome, Ok(Exit::Success)) {
        keep(directory);
    }
    outcome
}

fn read_ledger(path: &PathBuf) -> anyhow::Result<Ledger> {
    let open = std::fs::File::open(path);
    let file = open.with_context(|| format!("could not open {}", path.display()))?;
    Ledger::read(file).with_context(|| format!("{} is no ledger", path.display()))
}

/// Whoever looks for the cause of a failure needs the nodes' data and logs.
fn keep(directory: TempDir) {
    let path = directory.keep();
    tracing::warn!("the nodes' data and logs were kept in {}", path.display());
}

async fn carry_out(
    args: &BankArgs,
    ledger: Option<&Ledger>,
    directory: &TempDir,
) -> anyhow::Result<Exit> {
    let runtime = TokioRuntime::current();
    let seed = args.seed.unwrap_or_else(|| runtime.random());
    let coordinator = args.coordinator.start().await?;
    let program = std::env::current_exe().context("could not find this program")?;
    let mut cluster = LocalCluster::start(&ClusterPlan {
        nodes: args.nodes,
        partitions: args.partitions,
        replicas: args.nodes,
        coordinator: coordinator.as_ref().map(CoordinatorServer::address),
        ..ClusterPlan::new(program, directory.path())
    })
    .await?;
    let plan = plan(args, ledger, seed);
    let addresses = cluster.addresses();
    let bank = Bank::open(runtime, &plan, &addresses, directory.path(), Tally::new()).await?;

    let config = bank.config.clone().partitions(Partitions::none());
    let observer = Client::connect(config, NoDatabase::newest()).await?;
    let pauses = bank.pauses.clone();
    let start = Instant::now();
    let mut kills = Kills::new(args.kill_every, seed, cluster.len());
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let working = async {
        let latencies = bank.work(&plan).await;
        drop(stop);
        latencies
    };
    let killing = kills.run(&mut cluster, &observer, &pauses, stopped);
    let (latencies, ()) = tokio::try_join!(working, killing)?;
    let elapsed = start.elapsed();
    let kills = kills.told(&pauses);
    observer.close().await;

    let evidence = Evidence::collect(bank, &plan, cluster).await?;
    let survived = kills.len() as u64;
    let report =
        Report::new(seed, &plan, survived, elapsed, &latencies, &evidence).with_kills(kills);
    report.print(args.json)?;
    Ok(if report.is_sound() { Exit::Success } else { Exit::Failure })
}

/// The work is spread so that every node is killed at least once.
fn plan<'a>(args: &BankArgs, ledger: Option<&'a Ledger>, seed: u64) -> Plan<'a> {
    let lasting = kills::cycle(args.kill_every) * args.nodes + args.kill_every / 2;
    let crew = Crew { services: args.services, in_flight: args.in_flight, lasting };
    match ledger {
        Some(ledger) => Plan::ledger(ledger, crew),
        None => {
            let transfers = Transfers::new(seed, args.accounts, args.partitions, args.transfers);
            Plan::transfers(transfers, crew)
        }
    }
}
