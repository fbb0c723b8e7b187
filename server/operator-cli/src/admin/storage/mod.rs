//! `waltz admin storage`: the nodes that store replicas.

pub mod add;
pub mod drain;
pub mod list;
pub mod remove;
pub mod replace;

use clap::Subcommand;
use waltz_admin::command::exit::Exit;

#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// List storage nodes with their regions, zones, disks and replicas
    List(list::ListArgs),
    /// Wait for a new storage node; with --rebalance, move replicas to it
    Add(add::AddArgs),
    /// Remove a storage node that is permanently stopped and has no replicas
    Remove(remove::RemoveArgs),
    /// Move all replicas off a node and place no new ones there; revert with --undo
    Drain(drain::DrainArgs),
    /// Replace the replicas of a node that is dead or has lost its disk
    Replace(replace::ReplaceArgs),
}

pub(super) async fn run(command: StorageCommand) -> anyhow::Result<Exit> {
    match command {
        StorageCommand::List(args) => list::run(&args).await,
        StorageCommand::Add(args) => add::run(&args).await,
        StorageCommand::Remove(args) => remove::run(&args).await,
        StorageCommand::Drain(args) => drain::run(&args).await,
        StorageCommand::Replace(args) => replace::run(&args).await,
    }
}
