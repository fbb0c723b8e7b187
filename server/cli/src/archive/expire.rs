//! `waltz archive expire`: removes old restore points from an archive, and optionally old transactions.

use std::time::SystemTime;

use clap::Args;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_admin::values::{parse_moment, shown_moment, wall_time};
use waltz_archive::{Archive, Expiry};
use waltz_runtime::Clock;
use waltz_runtime_tokio::TokioRuntime;

use super::ArchiveArgs;

#[derive(Debug, Args)]
#[command(
    after_help = "Logs that were deleted before that time are removed entirely. A log never \
loses transactions that the nodes still store, or that a registered consumer has not applied."
)]
pub struct ExpireArgs {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// The earliest time that stays restorable: in UTC, with an offset, or as a time ago such as 90d
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    before: SystemTime,
    /// Also remove the older transactions of this log, or of all with '*'; may be given more than once
    #[arg(long, value_name = "NAME")]
    log: Vec<String>,
    /// Continue even if older transactions are missing. Their partitions then begin after the gap
    #[arg(long)]
    accept_gap: bool,
    /// Remove the objects; without this flag the command only lists them
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct Report<'a> {
    /// `expired`, `planned`, or `unchanged`.
    outcome: &'static str,
    restorable_from: Option<String>,
    logs: Vec<LogLine<'a>>,
}

#[derive(Debug, Serialize)]
struct LogLine<'a> {
    log: &'a str,
    deleted: bool,
    objects: usize,
    bytes: u64,
}

pub(super) async fn run(args: &ExpireArgs) -> anyhow::Result<Exit> {
    let archive = Archive::open(&args.archive.url)?;
    let expiry = archive.plan_expiry(wall_time(args.before), &args.log, args.accept_gap).await?;
    let outcome = match &expiry {
        Some(expiry) if args.yes => {
            archive.expire(expiry, &Clock::of(TokioRuntime::current())).await?;
            "expired"
        }
        Some(_) => "planned",
        None => "unchanged",
    };
    let restorable_from = expiry.as_ref().map(|expiry| shown_moment(expiry.first.time));
    let report = Report { outcome, restorable_from, logs: expiry.iter().flat_map(lines).collect() };
    let mut output = Output::aside();
    match &report.restorable_from {
        _ if args.archive.json => output.json(&report)?,
        None => output.line("The archive has nothing that old.")?,
        Some(time) => {
            let what = if args.yes { "removed" } else { "to be removed by --yes" };
            output.line(format_args!("restore points before {time}: {what}"))?;
            for LogLine { log, deleted, objects, bytes } in report.logs {
                let kind = if deleted { "deleted log" } else { "log" };
                output.line(format_args!(
                    "{kind} {log}: {objects} objects of {bytes} bytes {what}"
                ))?;
            }
        }
    }
    output.flush()?;
    Ok(Exit::Success)
}

fn lines(expiry: &Expiry) -> impl Iterator<Item = LogLine<'_>> {
    let shortened = expiry.shortened.iter().map(|log| LogLine {
        log: &log.name,
        deleted: false,
        objects: log.objects,
        bytes: log.bytes,
    });
    shortened.chain(expiry.deleted.iter().map(|log| LogLine {
        log: &log.name,
        deleted: true,
        objects: log.objects.len(),
        bytes: log.objects.values().sum(),
    }))
}
