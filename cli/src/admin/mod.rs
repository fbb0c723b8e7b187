//! `waltz admin`: the commands for operators.
//!
//! A command plans admin requests, sends them and prints the results; `--dry-run` only prints the plan. The code shared
//! with the HTTP interface is in [`waltz_admin::operate`].
//!
//! Node commands cover the partitions of all logs. Partition commands apply to one log.

pub mod cluster;
pub mod connectivity;
pub mod log;
mod moves;
mod operator;
pub mod partition;
mod progress;
mod recall;
pub mod recover;
pub mod server;
pub mod storage;

use std::time::Duration;

use clap::Subcommand;
use waltz_admin::command::exit::Exit;
use waltz_client::{Address, NodeId};
use waltz_core::cluster::Processes;

/// How often a command looks whether its change has come about.
const LOOK_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// Create, check, restore or delete the cluster
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Add, drain, replace and remove storage nodes
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Drain, balance and prefer nodes that serve partitions
    #[command(subcommand)]
    Server(server::ServerCommand),
    /// Create, show, change and delete logs
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Add, place, trim and recover partitions
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Check whether all nodes can be reached, and how fast they answer
    Connectivity(connectivity::ConnectivityArgs),
}

pub async fn run(command: AdminCommand) -> anyhow::Result<Exit> {
    match command {
        AdminCommand::Cluster(command) => cluster::run(command).await,
        AdminCommand::Storage(command) => storage::run(command).await,
        AdminCommand::Server(command) => server::run(command).await,
        AdminCommand::Log(command) => log::run(command).await,
        AdminCommand::Partition(command) => partition::run(command).await,
        AdminCommand::Connectivity(args) => connectivity::run(args).await,
    }
}

/// Whether these nodes are the shards of one process. A command then keeps to `--server`, as the client does: behind a
/// mapped port, the advertised address may be unreachable or lead to another cluster.
fn is_one_process<'a>(nodes: impl Iterator<Item = (NodeId, &'a Address)> + Clone) -> bool {
    Processes::at(nodes.clone()).count(nodes.map(|(node, _)| node)) == 1
}
