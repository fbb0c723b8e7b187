//! `waltz backup`: creates, verifies and restores backups. A single partition is backed up to a file; `whole.rs` backs
//! up all logs to a folder.

mod file;
mod restore;
mod whole;

use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::{Args, Subcommand};
use file::{BackupReader, BackupWriter};
use indicatif::ProgressBar;
use serde::Serialize;
use waltz_admin::command::connect::{ServerArgs, connect, require_partition};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_archive::backup::{Source, while_held};
use waltz_archive::stream::Holding;
use waltz_client::{Mark, NoDatabase, PartitionId, Partitions};
use waltz_core::text::secret::redact;

use crate::log::Log;
use crate::signals::{interruptible, interruption};

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Write all logs to a folder, or one partition to a file
    Create(CreateArgs),
    /// Read a backup and check all of it
    Verify(VerifyArgs),
    /// Append the transactions of a backup to an empty partition
    Restore(restore::RestoreArgs),
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// Back up only this partition [default: all logs, with their settings and consumers]
    #[arg(long, value_name = "P")]
    partition: Option<u32>,

    /// A new folder or s3://BUCKET/FOLDER, for `waltz restore`; with --partition, a new file
    #[arg(long, value_name = "PATH")]
    to: PathBuf,

    /// Back up only what is on the nodes' disks, not the trimmed transactions that they read from their archive
    #[arg(long, conflicts_with = "partition")]
    without_archive: bool,
}

#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// The backup
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// What a backup holds.
#[derive(Debug, Serialize)]
struct Holds {
    partition: u32,
    first: u64,
    records: u64,
    bytes: u64,
}

pub async fn run(command: BackupCommand) -> anyhow::Result<Exit> {
    match command {
        BackupCommand::Create(args) => create(args).await,
        BackupCommand::Verify(args) if args.file.is_dir() || is_url(&args.file) => {
            interruptible(whole::verify(&args)).await
        }
        BackupCommand::Verify(args) => {
            let holds = verify(&args.file)?;
            print(&holds, args.json)
        }
        BackupCommand::Restore(args) => interruptible(restore::run(args)).await,
    }
}

async fn create(args: CreateArgs) -> anyhow::Result<Exit> {
    let Some(partition) = args.partition.map(PartitionId) else {
        return whole::create(&args).await;
    };
    ensure!(
        !is_url(&args.to),
        "the backup of one partition is a local file: name a path, or leave --partition out to write all \
         logs to {}",
        redact(&args.to.to_string_lossy())
    );
    let client_config = args.server.config().partitions(Partitions::none());
    let client = &connect(client_config, NoDatabase::newest()).await?;
    require_partition(client, partition).await?;
    let source = Source { client, partition, timeout: args.server.timeout };
    while_held(client, &[partition], write(&source, &args.to), interruption()).await?;
    print(&verify(&args.to)?, args.server.json)
}

async fn write(source: &Source<'_>, to: &Path) -> anyhow::Result<()> {
    let Source { client, partition, timeout } = *source;
    let bar = progress("records written");
    let mut log = Log::after(client, partition, source.first_readable(Mark::NONE).await?, timeout);
    let mut batch = log.next_batch().await?;
    let mut writer = BackupWriter::create(to, Holding { partition, first: log.start().next() })?;
    while let Some(transactions) = batch {
        for transaction in &transactions {
            writer.push(&transaction.record().await?)?;
        }
        bar.inc(transactions.len() as u64);
        batch = log.next_batch().await?;
    }
    writer.finish()?;
    bar.finish_and_clear();
    Ok(())
}

fn is_url(path: &Path) -> bool {
    path.to_str().is_some_and(|path| path.contains("://"))
}

/// Reads all of a file.
fn verify(path: &Path) -> anyhow::Result<Holds> {
    let mut reader = BackupReader::open(path)?;
    let bar = progress("records checked");
    while reader.next_record()?.is_some() {
        bar.inc(1);
    }
    bar.finish_and_clear();
    let Holding { partition, first } = reader.holding();
    Ok(Holds {
        partition: partition.0,
        first: first.0,
        records: reader.count(),
        bytes: reader.offset(),
    })
}

fn print(holds: &Holds, json: bool) -> anyhow::Result<Exit> {
    let mut output = Output::aside();
    let Holds { partition, first, records, bytes } = holds;
    match json {
        true => output.json(holds)?,
        false => output.line(format_args!(
            "{records} transactions of partition {partition}, from id {first} on: {bytes} bytes, \
             all valid"
        ))?,
    }
    output.flush()?;
    Ok(Exit::Success)
}

fn progress(what: &'static str) -> ProgressBar {
    ProgressBar::new_spinner().with_message(what)
}
