//! The top-level `clap` definition of the `waltz` command line.

use clap::error::ContextValue;
use clap::{Parser, Subcommand};
use waltz_bench::{bench, demo};
use waltz_cli::{append, archive, backup, feed, restore};
use waltz_core::text::secret::redact;
#[cfg(feature = "replay")]
use waltz_operator_cli::replay;
use waltz_operator_cli::{admin, consumer, disk, schedule, status, token, worker};

use crate::cli::{completions, config, man, overview, units};
use crate::serve;

/// A quorum-replicated, partitioned write-ahead log with optimistic locking.
#[derive(Debug, Parser)]
#[command(name = "waltz", bin_name = "waltz", version)]
#[command(max_term_width = 100, help_template = overview::template())]
#[command(mut_subcommands = units::explain)]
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
    /// Prepare a data directory for the first node of a new cluster
    Init(serve::founding::InitArgs),
    /// Print, check and show a node's configuration
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Append transactions to a partition
    Append(append::AppendArgs),
    /// Read a partition's log
    Feed(feed::FeedArgs),
    /// Show what happened to one key: its events, timers, messages and job attempts
    History(waltz_cli::history::HistoryArgs),
    /// Show entities and their changes without the application's code, or repair a change
    #[command(subcommand)]
    Entity(waltz_cli::entity::EntityCommand),
    /// Show partitions, their servers and their replicas
    Status(status::StatusArgs),
    /// Operate a cluster: its nodes, logs, partitions and replicas
    #[command(subcommand)]
    Admin(admin::AdminCommand),
    /// Show, register and remove consumers: readers that trims wait for
    #[command(subcommand)]
    Consumer(consumer::ConsumerCommand),
    /// Show workers and their jobs; park, retry or discard jobs
    #[command(subcommand)]
    Worker(worker::WorkerCommand),
    /// Show schedules; pause, resume, trigger or remove them
    #[command(subcommand)]
    Schedule(schedule::ScheduleCommand),
    /// Back up the cluster to a folder, or verify a backup
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Restore a cluster or one log from an archive or a backup, as of any time; or follow an archive
    Restore(restore::RestoreArgs),
    /// Diagnose a cluster that has lost nodes or metadata, and recover it
    Recover(admin::recover::RecoverArgs),
    /// Write, show and check an archive of transactions
    #[command(subcommand)]
    Archive(archive::ArchiveCommand),
    /// Check and show the data of a stopped node
    #[command(subcommand)]
    Disk(disk::DiskCommand),
    /// Generate a client token, and its line for the nodes' token file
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
    use clap::CommandFactory;
    use waltz_admin::operate::operation::Operation;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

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
