//! `waltz archive prune`

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use clap::Args;
use serde::Serialize;
use waltz_archive::{Archive, LogName, PieceStore};
use waltz_client::{LogId, PartitionId};
use waltz_core::duration::parse_duration;
use waltz_core::time::WallTime;
use waltz_node::exit::Exit;
use waltz_node::output::Output;
use waltz_node::values::{shown_moment, wall_time};

use super::ArchiveArgs;

#[derive(Debug, Args)]
pub struct PruneArgs {
    #[command(flatten)]
    archive: ArchiveArgs,

    /// Only logs that were deleted at least so long ago
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse_duration)]
    grace: Duration,

    /// Remove them; without this they are only listed
    #[arg(long)]
    yes: bool,
}

/// A log that some catalog has.
#[derive(Debug, Default)]
struct Known {
    name: String,
    /// The folders of its pieces.
    names: BTreeSet<LogName>,
    /// The moment of the first catalog that lacks it, unless a later one has it.
    deleted: Option<WallTime>,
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
    let (archive, now) = (Archive::open(&args.archive.url)?, wall_time(SystemTime::now()));
    let mut output = Output::aside();
    for (id, log) in known_logs(&archive).await? {
        let Some(deleted) = log.deleted.filter(|time| now.since(*time) >= args.grace) else {
            continue;
        };
        let mut pieces = Vec::new();
        for name in &log.names {
            pieces.extend(archive.pieces(*name).await?.into_iter().map(|piece| (*name, piece)));
        }
        if pieces.is_empty() {
            continue;
        }
        if args.yes {
            archive.give_up(id).await?;
            for (name, (piece, _)) in &pieces {
                archive.remove(*name, *piece).await?;
            }
        }
        let (objects, bytes) = (pieces.len(), pieces.iter().map(|(_, (_, bytes))| bytes).sum());
        let (log, deleted) = (&log.name, shown_moment(deleted));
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
    Ok(Exit::Success)
}

/// The logs of the cluster that writes the archive now. Those of one that had the folder before are left alone.
async fn known_logs(archive: &Archive) -> anyhow::Result<BTreeMap<LogId, Known>> {
    let times = archive.catalogs().await?.times;
    let none =
        || format!("{} has no catalog, so nobody knows which logs were deleted", archive.url());
    let last = archive.catalog(*times.last().with_context(none)?).await?;
    let own = &last.logs[0].partitions[0].lineage;
    let mut known = BTreeMap::<LogId, Known>::new();
    for time in times {
        let catalog = archive.catalog(time).await?;
        if own.names().all(|(name, _)| name != catalog.logs[0].partitions[0].lineage.log()) {
            continue;
        }
        for log in known.values_mut() {
            log.deleted.get_or_insert(time);
        }
        for log in catalog.logs {
            let known = known.entry(log.id).or_default();
            (known.name, known.deleted) = (log.name, None);
            for (partition, one) in (0..).map(PartitionId).zip(log.partitions) {
                known.names.extend(
                    one.lineage.names().map(|(creation, _)| LogName { partition, creation }),
                );
            }
        }
    }
    Ok(known)
}
