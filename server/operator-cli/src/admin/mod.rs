//! `waltz admin`: the commands for operators.
//!
//! A command parses its flags and runs a procedure of [`waltz_admin::operate`], which plans admin requests and sends
//! them. `--dry-run` only prints the plan.
//!
//! Node commands cover the partitions of all logs. Partition commands apply to one log.

pub mod cluster;
pub mod connectivity;
pub mod log;
mod moves;
mod operator;
pub mod partition;
mod progress;
pub mod recover;
pub mod server;
pub mod storage;

use clap::Subcommand;
use waltz_admin::command::Running;
use waltz_admin::command::exit::Exit;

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

impl AdminCommand {
    /// What to tell a user who interrupts the command, unless it changes nothing.
    pub fn advice_if_interrupted(&self) -> Option<&'static str> {
        use cluster::ClusterCommand as Cluster;
        use log::LogCommand as Log;
        use partition::PartitionCommand as Partition;
        match self {
            Self::Cluster(Cluster::Describe(_) | Cluster::Verify(_))
            | Self::Storage(storage::StorageCommand::List(_))
            | Self::Server(server::ServerCommand::List(_))
            | Self::Log(Log::List(_) | Log::Describe(_))
            | Self::Partition(Partition::List(_) | Partition::Describe(_))
            | Self::Connectivity(_) => None,
            _ => Some(waltz_cli::signals::RUN_AGAIN),
        }
    }
}

pub fn run(command: AdminCommand) -> Running {
    Box::pin(execute(command))
}

async fn execute(command: AdminCommand) -> anyhow::Result<Exit> {
    match command {
        AdminCommand::Cluster(command) => cluster::run(command).await,
        AdminCommand::Storage(command) => storage::run(command).await,
        AdminCommand::Server(command) => server::run(command).await,
        AdminCommand::Log(command) => log::run(command).await,
        AdminCommand::Partition(command) => partition::run(command).await,
        AdminCommand::Connectivity(args) => connectivity::run(args).await,
    }
}
