//! `waltz restore`: copies an archive into a new cluster, once or all the time.

mod logs;
mod records;
mod target;

use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow, bail};
use clap::Args;
use serde::Serialize;
use tokio::time::sleep;
use waltz_archive::{Archive, Moment, MomentError, State};
use waltz_client::{Limits, NoDatabase};
use waltz_core::duration::parse_duration;
use waltz_core::membership::ALL_LOGS;
use waltz_node::connect::{ServerArgs, connect};
use waltz_node::exit::{Exit, explain};
use waltz_node::output::Output;
use waltz_node::values::{parse_moment, shown_moment, wall_time};

use target::Target;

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

    /// The moment, in UTC or as a time ago [default: the newest one that the archive has whole]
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

/// What a cluster has by now.
#[derive(Debug, Serialize)]
struct Restored {
    /// `restored`, or `following`.
    outcome: &'static str,
    /// Null where the partitions are not of one known moment.
    moment: Option<String>,
    partitions: usize,
    /// The transactions that this run has copied.
    copied: u64,
    /// Whether logs are kept whole until they are confirmed.
    held: bool,
}

pub(super) async fn run(args: RestoreArgs) -> anyhow::Result<Exit> {
    if args.server.log.is_some() {
        bail!("a restore is of all logs: leave --log out");
    }
    let config = args.server.looking().log(ALL_LOGS).limits(Limits::WIDEST);
    let mut target = Target::new(connect(config, NoDatabase::newest()).await?, args.server.timeout);
    let Some(url) = args.url.as_ref().filter(|_| !args.without_archive) else {
        target.open_as_it_is().await?;
        return tell_end(&args, &target, None, false);
    };
    let archive = Archive::open(url)?;
    let mut state = look_up(&args, &archive, &target).await?;
    let identity = archive.identity().await?;
    let identity = identity.with_context(|| format!("{url} lacks its object `archive-id`"))?;
    target.begin(identity, &state).await?;
    if args.follow {
        return follow(&args, &archive, target).await;
    }
    let held = !args.take_over && target.hold(&state).await?;
    target.copy(&mut state).await?;
    if args.take_over {
        // Only now: a takeover that can't succeed must leave the original alone.
        archive.take_over(&shown_moment(wall_time(SystemTime::now()))).await?;
        state = look_up(&args, &archive, &target).await?;
        target.copy(&mut state).await?;
    }
    target.open().await?;
    tell_end(&args, &target, state.time.map(shown_moment), held)
}

/// The state that is asked for, if the archive has all of it or may lack some.
async fn look_up(args: &RestoreArgs, archive: &Archive, target: &Target) -> anyhow::Result<State> {
    let moment = match args.at {
        Some(time) => Moment::At(wall_time(time)),
        None if args.everything => Moment::Everything,
        None => Moment::Newest,
    };
    let state = State::of(archive, moment, target.ends()).await.map_err(|error| match error {
        MomentError::TooLate { newest } => anyhow!(
            "the newest moment that {} has whole is {}: name that or an earlier one, or leave --at out",
            archive.url(),
            shown_moment(newest)
        ),
        MomentError::NoCatalog => anyhow!("{} can't be restored: {error}", archive.url()),
        MomentError::Archive(error) => error.into(),
    })?;
    for log in &state.logs {
        for (number, one) in log.partitions.iter().enumerate() {
            let Some(id) = one.lacks else { continue };
            let gap = format!(
                "{} lacks transaction {id} of partition {number} of log {}, which gets only those \
                 after {} and up to {}",
                archive.url(),
                log.name,
                one.start,
                one.end
            );
            if !args.accept_gap {
                bail!("{gap}: put the missing objects back, or say --accept-gap");
            }
            tracing::warn!("{gap}");
        }
    }
    for name in &state.pruned {
        tracing::warn!("log {name} is left out: it was deleted later, and pruned from the archive");
    }
    Ok(state)
}

/// Goes on until the cluster has taken over. Whatever fails is tried again.
async fn follow(args: &RestoreArgs, archive: &Archive, mut target: Target) -> anyhow::Result<Exit> {
    let mut reached = None;
    loop {
        let round = async {
            if !target.is_copy().await? {
                return Ok(false);
            }
            if archive.newest_catalog().await?.is_none_or(|newest| Some(newest.time) > reached) {
                let mut state = look_up(args, archive, &target).await?;
                target.copy(&mut state).await?;
                reached = state.time;
                let (moment, partitions) = (reached.map(shown_moment), target.ends().len());
                let (outcome, copied) = ("following", target.copied());
                tell(args, &Restored { outcome, moment, partitions, copied, held: false })?;
            }
            anyhow::Ok(true)
        };
        match round.await {
            Ok(true) => {}
            Ok(false) => return Ok(Exit::Success),
            Err(error) => tracing::error!("{}; it is tried again", explain(&error)),
        }
        sleep(args.every).await;
    }
}

fn tell_end(
    args: &RestoreArgs,
    target: &Target,
    moment: Option<String>,
    held: bool,
) -> anyhow::Result<Exit> {
    let (partitions, copied) = (target.ends().len(), target.copied());
    tell(args, &Restored { outcome: "restored", moment, partitions, copied, held })?;
    Ok(Exit::Success)
}

fn tell(args: &RestoreArgs, restored: &Restored) -> anyhow::Result<()> {
    let mut output = Output::aside();
    if args.server.json {
        output.json(restored)?;
        return Ok(output.flush()?);
    }
    let Restored { moment, partitions, copied, held, .. } = restored;
    let moment = moment.as_ref().map_or_else(String::new, |moment| format!(" as of {moment}"));
    let state = if args.follow { "follows" } else { "takes appends" };
    output.line(format_args!(
        "{partitions} partitions{moment}, {copied} transactions copied: the cluster {state}"
    ))?;
    if *held {
        output.line(
            "Nothing is trimmed by age, size or consumers until `waltz admin log confirm NAME`.",
        )?;
    }
    Ok(output.flush()?)
}
