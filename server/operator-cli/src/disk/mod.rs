//! `waltz disk`: shows the contents of a stopped node's disk, and changes nothing on it.

pub mod dump;
pub mod index;
mod names;
pub mod records;
pub mod stats;
pub mod verify;
mod walk;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use waltz_admin::command::exit::Exit;

#[derive(Debug, Subcommand)]
pub enum DiskCommand {
    /// Check every header, batch and record; exits with 1 if anything is damaged
    Verify(verify::VerifyArgs),
    /// Show space usage, and the length of each partition's log
    Stats(stats::StatsArgs),
    /// Show every entry of the journal
    Dump(dump::DumpArgs),
    /// Show where each partition's records are
    Index(index::IndexArgs),
    /// Show a partition's transactions with their data
    Records(records::RecordsArgs),
}

/// Whose disk.
#[derive(Debug, Args)]
struct DirectoryArgs {
    /// A node's data directory, or only its journal's directory
    #[arg(value_name = "DIR")]
    directory: PathBuf,

    /// Print JSON, one value per line
    #[arg(long)]
    json: bool,
}

pub fn run(command: DiskCommand) -> anyhow::Result<Exit> {
    match command {
        DiskCommand::Verify(args) => verify::run(&args),
        DiskCommand::Stats(args) => stats::run(&args),
        DiskCommand::Dump(args) => dump::run(&args),
        DiskCommand::Index(args) => index::run(&args),
        DiskCommand::Records(args) => records::run(&args),
    }
}
