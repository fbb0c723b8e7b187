//! `waltz backup`: backs up all logs to a folder (`whole.rs`), and verifies backups. It also reads and restores the
//! files of single partitions that releases up to 0.1.5 wrote (`file.rs`, `restore.rs`).

mod file;
mod restore;
mod whole;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use file::BackupReader;
use indicatif::ProgressBar;
use serde::Serialize;
use waltz_admin::command::connect::ServerArgs;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_archive::stream::Holding;

use crate::signals::interruptible;

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Write all logs to a folder, with their settings and consumers
    Create(CreateArgs),
    /// Read a backup and check all of it
    Verify(VerifyArgs),
    /// Append an existing backup file of one partition to an empty partition; for a folder, use `waltz restore`
    Restore(restore::RestoreArgs),
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// Always refused, with the command to run instead
    #[arg(long, hide = true)]
    partition: Option<u32>,

    /// A new folder or s3://BUCKET/FOLDER, for `waltz restore`
    #[arg(long, value_name = "PATH")]
    to: PathBuf,

    /// Back up only what is on the nodes' disks, not the trimmed transactions that they read from their archive
    #[arg(long)]
    without_archive: bool,
}

#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// The backup: a folder, s3://BUCKET/FOLDER, or the file of one partition
    #[arg(value_name = "PATH")]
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
        BackupCommand::Create(args) => whole::create(&args).await,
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
