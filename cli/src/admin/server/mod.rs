//! `waltz admin server`: the nodes that serve partitions.

pub mod balance;
pub mod drain;
pub mod list;
pub mod prefer;

use clap::Subcommand;
use waltz_admin::command::exit::Exit;

#[derive(Debug, Subcommand)]
pub enum ServerCommand {
    /// Show every node, the partitions that it serves and those it is preferred for
    List(list::ListArgs),
    /// Have other nodes serve a node's partitions, or take that back with --undo
    Drain(drain::DrainArgs),
    /// Measure how busy partitions are, and share the work among servers
    Balance(balance::BalanceArgs),
    /// Have a node serve partitions whenever it can
    Prefer(prefer::PreferArgs),
    /// Take a preference for a node back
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
