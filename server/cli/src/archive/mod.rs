//! `waltz archive`: shows and verifies an archive without a cluster, and archives logs.

mod expire;
mod follow;
mod prune;
mod relocate;

use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Output, Table};
pub use waltz_admin::operate::identities::{Logs, wait_until_served};
pub use waltz_admin::operate::trim::ArchivedLine;
use waltz_admin::values::shown_moment;
use waltz_archive::{Archive, Inventory, LogLine, RestoreWindow};

#[derive(Debug, Subcommand)]
pub enum ArchiveCommand {
    /// Show the logs in an archive, and the times that it can restore
    List(ArchiveArgs),
    /// Read everything in an archive, and fail if anything is damaged or missing
    Verify(VerifyArgs),
    /// Write transactions to an archive as they are committed
    Follow(follow::FollowArgs),
    /// Permanently remove deleted logs from an archive that nodes write
    Prune(prune::PruneArgs),
    /// Remove old restore points from an archive, and the old transactions of chosen logs
    Expire(expire::ExpireArgs),
    /// Move an archive to another bucket or directory
    Move(relocate::MoveArgs),
}

impl ArchiveCommand {
    /// Whether it goes on until it is stopped.
    pub fn goes_on(&self) -> bool {
        matches!(self, Self::Follow(args) if !args.once)
    }
}

#[derive(Debug, Args)]
pub struct ArchiveArgs {
    /// A directory, or s3://BUCKET/FOLDER (configured by the AWS_* variables)
    #[arg(value_name = "URL")]
    url: String,

    /// Print JSON, one value per line
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    archive: ArchiveArgs,

    /// Only warn about missing transactions, such as those that were trimmed without being archived
    #[arg(long)]
    accept_gap: bool,
}

/// One partition of a log, as JSON.
#[derive(Debug, Serialize)]
struct JsonLine {
    #[serde(flatten)]
    line: LogLine,
    restorable_from: Option<String>,
    restorable_until: Option<String>,
}

pub async fn run(command: ArchiveCommand) -> anyhow::Result<Exit> {
    match command {
        ArchiveCommand::List(args) => {
            let archive = Archive::open(&args.url)?;
            let inventory = Inventory::take(&archive).await?;
            for error in inventory.unreadable_manifests() {
                tracing::warn!("{error}");
            }
            print(&inventory, args.json)?;
            Ok(Exit::Success)
        }
        ArchiveCommand::Verify(args) => verify(&args).await,
        ArchiveCommand::Follow(args) => follow::run(args).await,
        ArchiveCommand::Prune(args) => prune::run(&args).await,
        ArchiveCommand::Expire(args) => expire::run(&args).await,
        ArchiveCommand::Move(args) => relocate::run(&args).await,
    }
}

async fn verify(args: &VerifyArgs) -> anyhow::Result<Exit> {
    let archive = Archive::open(&args.archive.url)?;
    let mut inventory = Inventory::take(&archive).await?;
    let bar = ProgressBar::new(inventory.pieces()).with_message("objects checked");
    let findings = inventory.audit(&archive, || bar.inc(1)).await;
    bar.finish_and_clear();
    let mut exit = Exit::Success;
    for finding in findings? {
        if finding.is_failure(args.accept_gap) {
            tracing::error!("{finding}");
            exit = Exit::Failure;
        } else {
            tracing::warn!("{finding}");
        }
    }
    for folder in inventory.folders() {
        for error in archive.damaged_tables(folder).await? {
            tracing::warn!(
                "in index/{folder}, {error}. No transaction is lost: the next search that needs the \
                 table removes it, and nodes that write the archive build it again"
            );
        }
    }
    print(&inventory, args.archive.json)?;
    Ok(exit)
}

fn print(inventory: &Inventory, json: bool) -> anyhow::Result<()> {
    let mut output = Output::aside();
    if json {
        for line in inventory.lines() {
            let restorable_from = line.window.map(|window| shown_moment(window.from));
            let restorable_until = line.window.map(|window| shown_moment(window.until));
            output.json(&JsonLine { line, restorable_from, restorable_until })?;
        }
        return Ok(output.flush()?);
    }
    let mut table =
        Table::new("log, partition, creation, first, last, objects, bytes, damaged, missing");
    for line in inventory.lines() {
        let ranges = line.missing.iter().map(|(first, last)| format!("{first}-{last}"));
        table.row([
            line.log.unwrap_or_else(|| "unknown".to_owned()),
            line.partition.to_string(),
            line.creation,
            line.first.to_string(),
            line.last.to_string(),
            line.objects.to_string(),
            line.bytes.to_string(),
            line.unsound.map_or_else(|| "not checked".to_owned(), |count| count.to_string()),
            ranges.collect::<Vec<_>>().join(", "),
        ]);
    }
    output.line(table)?;
    output.paragraph(match inventory.window() {
        Some(RestoreWindow { from, until }) => {
            format!("Restorable from {} to {}", shown_moment(from), shown_moment(until))
        }
        None => "The archive has no restore point.".to_owned(),
    })?;
    Ok(output.flush()?)
}
