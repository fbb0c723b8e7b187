//! `waltz restore`: copies an archive into a new cluster, once or all the time.

use std::time::{Duration, SystemTime};

use anyhow::bail;
use clap::Args;
use indicatif::ProgressBar;
use serde::Serialize;
use tokio::time::sleep;
use waltz_archive::{Archive, FollowRound, Moment, Omitted, Restore, RestoreOptions, Restored};
use waltz_client::{Limits, NoDatabase};
use waltz_core::duration::parse_duration;
use waltz_core::membership::ALL_LOGS_OF_COPY;
use waltz_node::connect::{ServerArgs, connect};
use waltz_node::exit::{Exit, explain};
use waltz_node::output::Output;
use waltz_node::values::{parse_moment, shown_moment, wall_time};

use super::progress::shown_in;

#[derive(Debug, Args)]
#[command(after_help = "\
Start the new cluster's nodes first, empty and with --partitions 1. The cluster takes no appends \
until the command has ended. Run it again if it was interrupted.")]
pub struct RestoreArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// An archive that nodes have written, or the folder of a backup: a directory, or
    /// s3://BUCKET/FOLDER with its settings in the variables AWS_*
    #[arg(value_name = "URL", required_unless_present = "without_archive")]
    url: Option<String>,

    /// The moment: in UTC, with an offset, or as a time ago [default: the newest one that the archive has whole]
    #[arg(long, value_name = "TIME", value_parser = parse_moment, group = "how")]
    at: Option<SystemTime>,

    /// Take each partition as far as the archive has it, although they are not of one moment then
    #[arg(long, group = "how")]
    everything: bool,

    /// Go on copying what the archive gets; the cluster can be read, and takes no appends
    #[arg(long, group = "how")]
    pub(super) follow: bool,

    /// How often --follow looks for a newer moment
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration, requires = "follow")]
    every: Duration,

    /// Copy the newest moment, tell the original cluster by the archive that it is replaced, and take
    /// appends
    #[arg(long, group = "how")]
    take_over: bool,

    /// Take over with what is copied by now, as the archive can't be reached. Nobody tells the original
    #[arg(long, requires = "take_over")]
    without_archive: bool,

    /// Go on where the archive lacks transactions: a partition then begins behind them, or ends before
    #[arg(long)]
    accept_gap: bool,
}

/// The state of the new cluster, as JSON.
#[derive(Debug, Serialize)]
struct RestoredLine {
    /// `restored`, or `following`.
    outcome: &'static str,
    moment: Option<String>,
    partitions: usize,
    copied: u64,
    held: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    newer: Vec<Omitted>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stalled: Option<String>,
}

pub(super) async fn run(args: RestoreArgs) -> anyhow::Result<Exit> {
    if args.server.log.is_some() {
        bail!("a restore is of all logs: leave --log out");
    }
    let config = args.server.looking().log(ALL_LOGS_OF_COPY).limits(Limits::WIDEST);
    let bar = ProgressBar::new(0).with_message("transactions copied");
    let (accept_gap, timeout) = (args.accept_gap, args.server.timeout);
    let options = RestoreOptions { accept_gap, timeout, progress: &shown_in(&bar) };
    let restore = Restore::new(connect(config, NoDatabase::newest()).await?, options);
    let url = args.url.as_deref().filter(|_| !args.without_archive);
    let moment = match args.at {
        Some(time) => Moment::At(wall_time(time)),
        None if args.everything => Moment::Everything,
        None => Moment::Newest,
    };
    let restored = match url.map(Archive::open).transpose()? {
        None => restore.take_over_without_archive().await,
        Some(archive) if args.follow => return follow(&args, &archive, restore, &bar).await,
        Some(archive) if args.take_over => restore.take_over(&archive).await,
        Some(archive) => restore.to(&archive, moment).await,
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
            tracing::error!("{}; it is tried again", explain(&error));
        }
        sleep(args.every).await;
    }
}

fn tell(args: &RestoreArgs, restored: Restored) -> anyhow::Result<()> {
    let Restored { time, partitions, copied, is_held: held, newer, stalled } = restored;
    let moment = time.map(shown_moment);
    let mut output = Output::aside();
    if args.server.json {
        let outcome = if args.follow { "following" } else { "restored" };
        output.json(&RestoredLine { outcome, moment, partitions, copied, held, newer, stalled })?;
        return Ok(output.flush()?);
    }
    let moment = moment.as_ref().map_or_else(String::new, |moment| format!(" as of {moment}"));
    let state = if args.follow { "follows" } else { "takes appends" };
    output.line(format_args!(
        "{partitions} partitions{moment}, {copied} transactions copied: the cluster {state}"
    ))?;
    if !newer.is_empty() {
        let newer: Vec<_> = newer.iter().map(Omitted::to_string).collect();
        output.line(format_args!(
            "The archive has later transactions, which are not restored: {}. To get them, restore into \
             new nodes with --everything.",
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
