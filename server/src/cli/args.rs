//! The command line: every command.

use clap::error::ContextValue;
use clap::{Parser, Subcommand};
use waltz_core::secret::redact;
use waltz_lab::{bench, demo};
use waltz_node::serve;

#[cfg(feature = "replay")]
use crate::cli::replay;
use crate::cli::{
    admin, append, archive, backup, completions, config, consumer, disk, feed, man, overview,
    restore, status, token,
};

/// A quorum-replicated, partitioned write-ahead log with optimistic locking.
#[derive(Debug, Parser)]
#[command(name = "waltz", bin_name = "waltz", version)]
#[command(max_term_width = 100, help_template = overview::template())]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// Masks credentials in the arguments that a usage error quotes.
pub fn without_secrets(mut error: clap::Error) -> clap::Error {
    let context: Vec<_> = error.context().map(|(kind, value)| (kind, value.clone())).collect();
    for (kind, value) in context {
        if let ContextValue::String(text) = value {
            error.insert(kind, ContextValue::String(redact(&text).into_owned()));
        }
    }
    error
}

/// The program's commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node; without flags it is a complete cluster on loopback
    Serve(serve::ServeArgs),
    /// Print, check and show a node's configuration
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Append transactions to a partition
    Append(append::AppendArgs),
    /// Read a partition's log
    Feed(feed::FeedArgs),
    /// Show partitions, their servers and their replicas
    Status(status::StatusArgs),
    /// Operate a cluster: its nodes, logs, partitions and replicas
    #[command(subcommand)]
    Admin(admin::AdminCommand),
    /// Show, register and remove consumers: readers that trims wait for
    #[command(subcommand)]
    Consumer(consumer::ConsumerCommand),
    /// Back up the cluster to a folder, or one partition to a file
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Restore a cluster or one log from an archive or a backup, as of any time; or follow an archive
    Restore(restore::RestoreArgs),
    /// Find out what a cluster has lost and which recovery fits, and carry that out
    Recover(admin::recover::RecoverArgs),
    /// Write, show and check an archive of transactions
    #[command(subcommand)]
    Archive(archive::ArchiveCommand),
    /// Check and show the data of a stopped node
    #[command(subcommand)]
    Disk(disk::DiskCommand),
    /// Make a token for a client, and the line for the nodes' file of tokens
    Token(token::TokenArgs),
    /// Replay a node's recording, step by step
    #[cfg(feature = "replay")]
    Replay(replay::ReplayArgs),
    /// List every command
    Commands(overview::CommandsArgs),
    /// Print a completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Print the manual page, or write one for each command
    Man(man::ManArgs),
    /// Run a cluster, kill its nodes under load, and check all logs
    #[command(subcommand)]
    Demo(demo::DemoCommand),
    /// Measure appends, reads, failover and restarts
    #[command(subcommand)]
    Bench(bench::BenchCommand),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }
}
