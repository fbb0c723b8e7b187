//! `waltz restore`: point-in-time restore of a cluster or one log from an archive. It also runs a standby cluster
//! (`--follow`) and promotes it (`--take-over`).

use std::time::{Duration, SystemTime};

use anyhow::Context;
use clap::Args;
use indicatif::ProgressBar;
use serde::Serialize;
use tokio::time::sleep;
use waltz_admin::command::connect::{ServerArgs, connect};
use waltz_admin::command::exit::{Exit, explain};
use waltz_admin::command::output::Output;
use waltz_admin::operate::operator::require_confirmation;
use waltz_admin::values::address::parse_node_address;
use waltz_admin::values::{parse_moment, shown_moment, wall_time};
use waltz_archive::{
    Archive, FollowRound, LogRestore, Omitted, Restore, RestoreOptions, RestoreTime, Restored,
};
use waltz_client::NoDatabase;
use waltz_client::operator::Limits;
use waltz_core::cluster::{ALL_LOGS, ALL_LOGS_OF_COPY};
use waltz_core::text::duration::parse_duration;

use crate::progress::{bar_of, shown_in};

#[derive(Debug, Args)]
#[command(after_help = "Start the new cluster's nodes first, empty and with --partitions 1. The \
cluster refuses appends until the command finishes. Run it again if it was interrupted.

With --log NAME, only that log is restored, into a running cluster. A deleted log comes back with \
all of its transactions.")]
pub struct RestoreArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// An archive that nodes have written, or the folder of a backup: a directory, or s3://BUCKET/FOLDER (configured by
    /// the AWS_* variables)
    #[arg(value_name = "URL", required_unless_present = "without_archive")]
    url: Option<String>,

    /// The point in time to restore: in UTC, with an offset, or as a time ago [default: the newest restore point]
    #[arg(long, value_name = "TIME", value_parser = parse_moment, group = "how")]
    at: Option<SystemTime>,

    /// Restore all archived transactions, even if partitions then end at different times
    #[arg(long, group = "how")]
    everything: bool,

    /// Run as a read-only standby that continuously copies from the archive
    #[arg(long, group = "how", conflicts_with = "log")]
    pub follow: bool,

    /// How often --follow checks for a new restore point
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration, requires = "follow")]
    every: Duration,

    /// Copy the newest restore point, mark the original cluster as replaced in the archive, and start accepting appends
    #[arg(long, group = "how", conflicts_with = "log")]
    take_over: bool,

    /// Take over with the data copied so far, if the archive is unreachable. The original cluster is not notified
    #[arg(long, requires = "take_over")]
    without_archive: bool,

    /// Seal the original cluster at this address first, so that it refuses appends, and wait until the
    /// archive has its last transactions. Nothing is lost then
    #[arg(long, value_name = "ADDR", value_delimiter = ',', value_parser = parse_node_address,
        requires = "take_over", conflicts_with = "without_archive")]
    stop_original: Vec<String>,
    /// How long --stop-original waits for the archive
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration, requires = "stop_original")]
    archive_timeout: Duration,
    /// Don't ask for confirmation of --take-over
    #[arg(long)]
    yes: bool,
    /// Restore the log selected by --log under this name
    #[arg(long = "as", value_name = "NAME", requires = "log")]
    new_name: Option<String>,
    /// Continue if transactions or logs have to be left out: a partition starts after a gap or ends before it
    #[arg(long)]
    accept_gap: bool,
}

/// The state of the new cluster, as JSON.
#[derive(Debug, Serialize)]
struct RestoredLine {
    /// `restored`, or `following`.
    outcome: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<String>,
    moment: Option<String>,
    partitions: usize,
    copied: u64,
    held: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    newer: Vec<Omitted>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stalled: Option<String>,
}

/// Asks before a takeover.
pub fn confirm(args: &RestoreArgs) -> anyhow::Result<()> {
    let question = match (args.without_archive, args.stop_original.is_empty()) {
        (true, _) => {
            "This cluster stops following and accepts appends. The original is not notified. Take over?"
        }
        (false, true) => {
            "This stops the original's archiving. If it still runs, it continues to accept appends \
             that this cluster never gets. For a drill, leave --take-over out. Take over?"
        }
        (false, false) => "The original refuses all appends from now on. Take over?",
    };
    require_confirmation(args.yes || !args.take_over, question)
}

pub async fn run(args: RestoreArgs) -> anyhow::Result<Exit> {
    let scope = if args.server.log.is_some() { ALL_LOGS } else { ALL_LOGS_OF_COPY };
    let config = args.server.looking().log(scope).limits(Limits::WIDEST);
    let bar = bar_of("transactions copied");
    let accept_gap = args.accept_gap;
    let timeout = args.server.timeout;
    let options = RestoreOptions { accept_gap, timeout, progress: &shown_in(&bar) };
    let restore = Restore::new(connect(config, NoDatabase::newest()).await?, options);
    let url = args.url.as_deref().filter(|_| !args.without_archive);
    let restore_time = match args.at {
        Some(time) => RestoreTime::At(wall_time(time)),
        None if args.everything => RestoreTime::Everything,
        None => RestoreTime::Newest,
    };
    let restored = match url.map(Archive::open).transpose()? {
        None => restore.take_over_without_archive().await,
        Some(archive) if args.follow => return follow(&args, &archive, restore, &bar).await,
        Some(archive) if let Some(name) = &args.server.log => {
            let new_name = args.new_name.as_ref().unwrap_or(name);
            restore.one_log(&archive, LogRestore { name, new_name, moment: restore_time }).await
        }
        Some(archive) if !args.stop_original.is_empty() => {
            let original = ServerArgs {
                server: args.stop_original.clone(),
                cluster: None,
                ..args.server.clone()
            };
            let original = original.operator().await.context(
                "the original can't be stopped; if it is lost, leave --stop-original out",
            )?;
            restore.take_over_from(original.client, &archive, args.archive_timeout).await
        }
        Some(archive) if args.take_over => restore.take_over(&archive).await,
        Some(archive) => restore.to(&archive, restore_time).await,
    };
    bar.finish_and_clear();
    tell(&args, restored?)?;
    Ok(Exit::Success)
}

/// Goes on until the cluster has taken over. Only the first copy, which is the long one, shows the bar.
async fn follow(
    args: &RestoreArgs,
    archive: &Archive,
    mut restore: Restore<'_>,
    bar: &ProgressBar,
) -> anyhow::Result<Exit> {
    restore.begin_following(archive).await?;
    loop {
        let round = restore.follow(archive).await;
        bar.finish_and_clear();
        let told = match round {
            Ok(FollowRound::Copied(restored)) => tell(args, restored),
            Ok(FollowRound::TakenOver) => return Ok(Exit::Success),
            round => round.map(drop),
        };
        if let Err(error) = told {
            tracing::error!("{}; retrying", explain(&error));
        }
        sleep(args.every).await;
    }
}

fn tell(args: &RestoreArgs, restored: Restored) -> anyhow::Result<()> {
    let Restored { time, partitions, copied, is_held: held, newer, stalled } = restored;
    let restore_time = time.map(shown_moment);
    let log = args.new_name.clone().or(args.server.log.clone());
    let mut output = Output::aside();
    if args.server.json {
        let outcome = if args.follow { "following" } else { "restored" };
        output.json(&RestoredLine {
            outcome,
            log,
            moment: restore_time,
            partitions,
            copied,
            held,
            newer,
            stalled,
        })?;
        return Ok(output.flush()?);
    }
    let restore_time = restore_time
        .as_ref()
        .map_or_else(String::new, |restore_time| format!(" as of {restore_time}"));
    let subject = log.map_or_else(|| "the cluster".to_owned(), |log| format!("log {log}"));
    let state = if args.follow { "follows" } else { "takes appends" };
    output.line(format_args!(
        "{partitions} partitions{restore_time}, {copied} transactions copied: {subject} {state}"
    ))?;
    if !newer.is_empty() {
        let newer: Vec<_> = newer.iter().map(Omitted::to_string).collect();
        output.line(format_args!(
            "The archive has later transactions, which are not restored: {}. To get them, restore again \
             with --everything.",
            newer.join(", ")
        ))?;
    }
    if let Some(reason) = &stalled {
        output
            .line(format_args!("The nodes could not publish a later restore point: {reason}."))?;
    }
    if held && !args.follow {
        output.line(
            "Nothing is trimmed by age, size or consumers until `waltz admin log confirm NAME`.",
        )?;
    }
    Ok(output.flush()?)
}
