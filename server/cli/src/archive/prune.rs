//! `waltz archive prune`: removes deleted logs from an archive after a grace period.

use std::time::{Duration, SystemTime};

use clap::Args;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_admin::values::{shown_moment, wall_time};
use waltz_archive::Archive;
use waltz_core::text::duration::parse_duration;
use waltz_runtime::Clock;
use waltz_runtime_tokio::TokioRuntime;

use super::ArchiveArgs;

#[derive(Debug, Args)]
pub struct PruneArgs {
    #[command(flatten)]
    archive: ArchiveArgs,

    /// Only prune logs that were deleted at least this long ago
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse_duration)]
    grace: Duration,

    /// Remove the logs; without this flag the command only lists them
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct Pruned<'a> {
    /// `pruned`, or `planned`.
    outcome: &'static str,
    log: &'a str,
    deleted: String,
    objects: usize,
    bytes: u64,
}

pub(super) async fn run(args: &PruneArgs) -> anyhow::Result<Exit> {
    let archive = Archive::open(&args.archive.url)?;
    let now = wall_time(SystemTime::now());
    let mut output = Output::aside();
    let clock = Clock::of(TokioRuntime::current());
    for log in archive.deleted_logs(now, args.grace).await? {
        if args.yes {
            archive.prune(&log, &clock).await?;
        }
        let objects = log.objects.len();
        let bytes = log.objects.values().sum();
        let deleted = shown_moment(log.deleted);
        let log = &log.name;
        let (outcome, what) = match args.yes {
            true => ("pruned", "removed"),
            false => ("planned", "to be removed by --yes"),
        };
        match args.archive.json {
            true => output.json(&Pruned { outcome, log, deleted, objects, bytes })?,
            false => output.line(format_args!(
                "log {log}, deleted by {deleted}: {objects} objects of {bytes} bytes {what}"
            ))?,
        }
    }
    output.flush()?;
    if args.yes {
        archive.finish_prunes(&clock).await?;
    }
    Ok(Exit::Success)
}
