//! `waltz admin server`: the nodes that serve partitions.

pub mod balance;
pub mod drain;
pub mod list;
pub mod prefer;

use clap::Subcommand;
use waltz_admin::command::exit::Exit;

#[derive(Debug, Subcommand)]
pub enum ServerCommand {
    /// List nodes with their assigned and preferred partitions
    List(list::ListArgs),
    /// Hand the partitions that a node serves to other nodes; revert with --undo
    Drain(drain::DrainArgs),
    /// Measure the load of partitions, and balance it across servers
    Balance(balance::BalanceArgs),
    /// Make a node the preferred server of partitions
    Prefer(prefer::PreferArgs),
    /// Remove a preference set with `prefer`
    Unprefer(prefer::PreferArgs),
}

pub(super) async fn run(command: ServerCommand) -> anyhow::Result<Exit> {
    match command {
        ServerCommand::List(args) => list::run(&args).await,
        ServerCommand::Drain(args) => drain::run(&args).await,
        ServerCommand::Balance(args) => balance::run(&args).await,
        ServerCommand::Prefer(args) => prefer::run(&args, true).await,
        ServerCommand::Unprefer(args) => prefer::run(&args, false).await,
    }
}
