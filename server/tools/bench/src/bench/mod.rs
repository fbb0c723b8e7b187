//! `waltz bench`: the subcommands and their shared flags.

mod append;
mod archive;
mod bare;
mod bystanders;
mod check;
#[cfg(feature = "replay")]
mod explain;
pub mod failover;
mod feed;
mod history;
mod isolation;
mod load;
mod restart;
mod target;
mod turns;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use waltz_admin::command::Running;
use waltz_admin::command::connect::CredentialArgs;
use waltz_core::text::duration::parse_duration;
use waltz_runtime_tokio::platform::raise_open_files_limit;

#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure appends that are acknowledged by a majority's disks
    Append(append::AppendBench),
    /// Append for a while, and check that the log has every transaction once and missed no conflict
    Check(check::CheckBench),
    /// Measure reading a stored log from its beginning
    Feed(feed::FeedBench),
    /// Measure reading one entity's events, and appending based on them
    History(history::HistoryBench),
    /// Measure how heavy searches in one log slow down appends and reads in another
    Isolation(isolation::IsolationBench),
    /// Measure reading a history that is much larger than a node's disk, from the archive
    Archive(archive::ArchiveBench),
    /// Measure how long appends stall when a server fails
    Failover(failover::FailoverBench),
    /// Measure how long a node takes to open its journal
    Restart(restart::RestartBench),
}

impl BenchCommand {
    /// Whether the load needs several threads. On one thread, many clients would saturate it before the servers.
    pub fn has_many_clients(&self) -> bool {
        matches!(self, Self::Append(append) if append.bench.connections > 1)
    }
}

/// Runs one.
///
/// # Errors
/// When it can't be carried out.
pub fn run(command: BenchCommand) -> Running {
    // Each client needs a descriptor. If the limit stays too low, connecting says so.
    raise_open_files_limit();
    match command {
        BenchCommand::Append(args) => Box::pin(append::run(args)),
        BenchCommand::Check(args) => Box::pin(check::run(args)),
        BenchCommand::Feed(args) => Box::pin(feed::run(args)),
        BenchCommand::History(args) => Box::pin(history::run(args)),
        BenchCommand::Isolation(args) => Box::pin(isolation::run(args)),
        BenchCommand::Archive(args) => Box::pin(archive::run(args)),
        BenchCommand::Failover(args) => Box::pin(failover::run(args)),
        BenchCommand::Restart(args) => Box::pin(restart::run(args)),
    }
}

/// Flags shared by the cluster benchmarks.
#[derive(Debug, Clone, Args)]
pub struct BenchArgs {
    /// Bytes of data in each record
    #[arg(long, value_name = "N", default_value_t = 100)]
    payload: usize,

    /// Appends in flight, over all connections
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    in_flight: u32,

    /// Clients, each with one connection to each server
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    connections: u32,

    /// Partitions of the cluster
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1024))]
    partitions: u32,

    /// How long to measure
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration)]
    duration: Duration,

    /// Nodes of the cluster that the benchmark starts
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=9))]
    nodes: u32,

    /// Shards of each of these nodes
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=32))]
    shards: u32,

    /// Measure the cluster of this node instead of starting one
    #[arg(long, value_name = "ADDR")]
    server: Vec<String>,

    /// Use this log of that cluster [default: the log `default`]
    #[arg(long, value_name = "NAME", requires = "server")]
    log: Option<String>,

    #[command(flatten)]
    credentials: CredentialArgs,

    /// Where the started cluster keeps its data [default: the current directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}
