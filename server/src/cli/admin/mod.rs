//! `waltz admin`: the commands of operators, one file each.
//!
//! A command plans requests, shows them, and has them granted; `--dry-run` ends after showing. The parts that
//! the HTTP interface uses, too, are in [`waltz_node::operate`].
//!
//! Commands about nodes see the partitions of all logs, and those about partitions those of one.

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
use waltz_node::exit::Exit;

/// How often a command looks whether its change has come about.
const LOOK_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// Make, check, restore or delete the cluster
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Add, drain, replace and remove nodes that keep replicas
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Drain, balance and prefer nodes that serve partitions
    #[command(subcommand)]
    Server(server::ServerCommand),
    /// Make, show, change and delete logs
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Add, place, trim and recover partitions
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Check whether all nodes can be reached, and how fast they answer
    Connectivity(connectivity::ConnectivityArgs),
}

pub(super) async fn run(command: AdminCommand) -> anyhow::Result<Exit> {
    match command {
        AdminCommand::Cluster(command) => cluster::run(command).await,
        AdminCommand::Storage(command) => storage::run(command).await,
        AdminCommand::Server(command) => server::run(command).await,
        AdminCommand::Log(command) => log::run(command).await,
        AdminCommand::Partition(command) => partition::run(command).await,
        AdminCommand::Connectivity(args) => connectivity::run(args).await,
    }
}

#[cfg(all(test, feature = "http"))]
mod tests {
    use clap::Parser;
    use waltz_node::operate::operation::Operation;

    use crate::cli::args::Cli;

    #[test]
    fn every_operation_is_a_command() {
        for (json, command) in [
            (r#"{"operation":"drain-server","node":3}"#, "waltz admin server drain 3 --detach"),
            (
                r#"{"operation":"drain-server","node":3,"undo":true}"#,
                "waltz admin server drain 3 --detach --undo",
            ),
            (r#"{"operation":"drain-storage","node":3}"#, "waltz admin storage drain 3 --detach"),
            (
                r#"{"operation":"drain-storage","node":3,"undo":true}"#,
                "waltz admin storage drain 3 --undo",
            ),
            (
                r#"{"operation":"replace-storage","node":3,"with":4}"#,
                "waltz admin storage replace 3 --with 4 --detach",
            ),
            (
                r#"{"operation":"move-replicas","partitions":"0-3,7","from":1,"to":2}"#,
                "waltz admin partition move --partition 0-3,7 --from 1 --to 2 --detach",
            ),
            (
                r#"{"operation":"trim","log":"orders","partitions":"all","to":17}"#,
                "waltz admin partition trim --partition all --to 17 --log=orders",
            ),
        ] {
            let operation: Operation = serde_json::from_str(json).unwrap();
            assert_eq!(operation.command().join(" "), command);
            Cli::try_parse_from(operation.command()).unwrap();
        }
    }
}
