//! `waltz restore`: copies an archive into a new cluster, once or all the time.

mod logs;
mod records;
mod target;

use std::time::{Duration, SystemTime};

use anyhow::{anyhow, bail};
use clap::Args;
use serde::Serialize;
use tokio::time::sleep;
use waltz_archive::{Archive, Moment, MomentError, Omitted, State};
use waltz_client::{Limits, NoDatabase};
use waltz_core::duration::parse_duration;
use waltz_core::membership::ALL_LOGS_OF_COPY;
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
    #[serde(flatten)]
    beyond: Beyond,
}

/// What the archive has after its newest restore point. It is looked up only for a restore to that point.
#[derive(Debug, Default, Serialize)]
struct Beyond {
    /// The transactions that are not restored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    newer: Vec<Omitted>,
    /// Why the nodes published no later restore point, if they said so.
    #[serde(skip_serializing_if = "Option::is_none")]
    stalled: Option<String>,
}

pub(super) async fn run(args: RestoreArgs) -> anyhow::Result<Exit> {
    if args.server.log.is_some() {
        bail!("a restore is of all logs: leave --log out");
    }
    let config = args.server.looking().log(ALL_LOGS_OF_COPY).limits(Limits::WIDEST);
    let mut target = Target::new(connect(config, NoDatabase::newest()).await?, args.server.timeout);
    let Some(url) = args.url.as_ref().filter(|_| !args.without_archive) else {
        target.open_as_it_is().await?;
        return tell_end(&args, &target, None, Beyond::default());
    };
    let archive = Archive::open(url)?;
    let mut state = look_up(&args, &archive, &target).await?;
    let identity = archive.identity_for_restore(&state).await?;
    if args.take_over {
        archive.check_takeover(&target.identity().await?).await?;
    }
    target.begin(identity, &state).await?;
    if args.follow {
        return follow(&args, &archive, target).await;
    }
    target.copy(&mut state).await?;
    if args.take_over {
        // Only now: a takeover that can't succeed must leave the original alone.
        let now = shown_moment(wall_time(SystemTime::now()));
        archive.claim_takeover(&target.identity().await?, &now).await?;
        state = look_up(&args, &archive, &target).await?;
        target.copy(&mut state).await?;
    }
    let mut beyond = Beyond::default();
    if let Some(point) = state.time.filter(|_| args.at.is_none()) {
        beyond.newer = state.newer().await?;
        let stall = archive.stall_after(point).await?.filter(|_| !beyond.newer.is_empty());
        beyond.stalled = stall.map(|stall| stall.reason);
    }
    target.open().await?;
    tell_end(&args, &target, state.time.map(shown_moment), beyond)
}

/// The state that is asked for, if the archive has all of it or may lack some.
async fn look_up(args: &RestoreArgs, archive: &Archive, target: &Target) -> anyhow::Result<State> {
    let moment = match args.at {
        Some(time) => Moment::At(wall_time(time)),
        None if args.everything => Moment::Everything,
        None if args.follow => Moment::Newest,
        None => archive.newest_readable().await?,
    };
    let state = State::of(archive, moment, target.ends()).await.map_err(|error| match error {
        MomentError::TooLate { newest } => anyhow!(
            "the newest moment that {} has whole is {}: name that or an earlier one, or leave --at out",
            archive.url(),
            shown_moment(newest)
        ),
        MomentError::TooEarly { first } => anyhow!(
            "{} has nothing that old: its first restore point is {}. Name that or a later time",
            archive.url(),
            shown_moment(first)
        ),
        MomentError::BeforeRestore { first } => anyhow!(
            "{} is the archive of a restored cluster, and its first restore point is {}: name that or \
             a later time, or restore from the archive of the original cluster",
            archive.url(),
            shown_moment(first)
        ),
        MomentError::NoCatalog => anyhow!("{} can't be restored: {error}", archive.url()),
        MomentError::Archive(error) => error.into(),
    })?;
    let url = archive.url();
    for gap in state.gaps() {
        if !args.accept_gap {
            bail!("{url} {gap}: put the missing objects back, or say --accept-gap");
        }
        tracing::warn!("{url} {gap}");
    }
    if let Some(first) = state.before_first.map(shown_moment) {
        tracing::warn!(
            "that time is before the first restore point, {first}: logs get their names and settings of \
             that point and no consumers. Logs that were deleted before it, or still empty at that \
             time, are left out"
        );
    }
    if let Some(recorded) = state.marks_time.map(shown_moment) {
        tracing::warn!(
            "consumer marks are restored as they were at {recorded}: consumers that resume from them \
             may get transactions again"
        );
    }
    for name in &state.pruned {
        tracing::warn!("log {name} is left out: it was deleted later, and pruned from the archive");
    }
    Ok(state)
}

/// Goes on until the cluster has taken over. Whatever fails is tried again.
async fn follow(args: &RestoreArgs, archive: &Archive, mut target: Target) -> anyhow::Result<Exit> {
    let (mut reached, mut reported) = (None, None);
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
                let (held, beyond) = (target.is_held(), Beyond::default());
                tell(args, &Restored { outcome, moment, partitions, copied, held, beyond })?;
            } else if let Some(point) = reached.filter(|point| reported != Some(*point))
                && let Some(stall) = archive.stall_after(point).await?
            {
                reported = reached;
                let (point, reason) = (shown_moment(point), stall.reason);
                tracing::warn!("all logs are held back at the restore point {point}: {reason}");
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
    beyond: Beyond,
) -> anyhow::Result<Exit> {
    let (partitions, copied, held) = (target.ends().len(), target.copied(), target.is_held());
    tell(args, &Restored { outcome: "restored", moment, partitions, copied, held, beyond })?;
    Ok(Exit::Success)
}

fn tell(args: &RestoreArgs, restored: &Restored) -> anyhow::Result<()> {
    let mut output = Output::aside();
    if args.server.json {
        output.json(restored)?;
        return Ok(output.flush()?);
    }
    let Restored { moment, partitions, copied, held, beyond, .. } = restored;
    let moment = moment.as_ref().map_or_else(String::new, |moment| format!(" as of {moment}"));
    let state = if args.follow { "follows" } else { "takes appends" };
    output.line(format_args!(
        "{partitions} partitions{moment}, {copied} transactions copied: the cluster {state}"
    ))?;
    if !beyond.newer.is_empty() {
        let newer: Vec<_> = beyond.newer.iter().map(Omitted::to_string).collect();
        output.line(format_args!(
            "The archive has later transactions, which are not restored: {}. To get them, restore into \
             new nodes with --everything.",
            newer.join(", ")
        ))?;
    }
    if let Some(reason) = &beyond.stalled {
        output
            .line(format_args!("The nodes could not publish a later restore point: {reason}."))?;
    }
    if *held && !args.follow {
        output.line(
            "Nothing is trimmed by age, size or consumers until `waltz admin log confirm NAME`.",
        )?;
    }
    Ok(output.flush()?)
}
