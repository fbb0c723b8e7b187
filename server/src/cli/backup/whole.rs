//! A backup of everything: a folder that is an archive of one moment.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use indicatif::ProgressBar;
use serde::Serialize;
use waltz_archive::{
    Archive, BACKUP_CONSUMER, CatalogLog, CatalogPartition, Inventory, LogName, Moment, Omitted,
    PieceFormat, PieceStore, State,
};
use waltz_client::{Client, FeedError, Mark, NoDatabase, PartitionId};
use waltz_core::membership::ALL_LOGS;
use waltz_core::secret::redact;
use waltz_node::census::Census;
use waltz_node::connect::connect;
use waltz_node::exit::Exit;
use waltz_node::output::Output;
use waltz_node::survey::describe;
use waltz_node::values::shown_moment;

use super::super::archive::Upload;
use super::super::interruptible;
use super::source::{Source, while_held};
use super::{CreateArgs, VerifyArgs, is_url};

/// What a folder holds.
#[derive(Debug, Serialize)]
struct Holds {
    moment: Option<String>,
    logs: usize,
    partitions: usize,
    records: u64,
    /// The transactions that were trimmed before the partitions' first ones here.
    omitted: Vec<Omitted>,
}

pub(super) async fn create(args: &CreateArgs) -> anyhow::Result<Exit> {
    let CreateArgs { server, to, .. } = args;
    ensure!(
        server.log.is_none(),
        "name a --partition of that log, or leave --log out for all logs"
    );
    let all = connect(server.looking().log(ALL_LOGS), NoDatabase::newest()).await?;
    let archive = open_empty(to).await?;
    let partitions: Vec<_> =
        describe(&all).await?.partitions.iter().map(|it| it.partition).collect();
    while_held(&all, &partitions, write(args, &all, &archive)).await?;
    interruptible(print(&archive, server.json)).await
}

async fn open_empty(to: &Path) -> anyhow::Result<Archive> {
    let is_empty = if is_url(to) {
        let archive = open(to)?;
        archive.identity().await?.is_none() && archive.logs().await?.is_empty()
    } else {
        fs::create_dir_all(to).with_context(|| format!("can't create {}", to.display()))?;
        fs::read_dir(to).is_ok_and(|mut entries| entries.next().is_none())
    };
    ensure!(is_empty, "{} is not empty: name a new folder", redact(&to.to_string_lossy()));
    open(to)
}

/// The catalog is written last: a folder without it can't be restored.
async fn write(args: &CreateArgs, all: &Client, archive: &Archive) -> anyhow::Result<()> {
    let census = Census::take(all).await.context("the cluster can't be backed up now")?;
    let mut catalog = census.context("the cluster is being copied from an archive")?.catalog;
    let archive = archive.clone().expecting(archive.identify().await?);
    for CatalogLog { name, partitions, .. } in &mut catalog.logs {
        let client = &connect(args.server.looking().log(&*name), NoDatabase::newest()).await?;
        for (partition, one) in (0..).map(PartitionId).zip(partitions) {
            one.consumers.remove(BACKUP_CONSUMER);
            let source = Source { client, partition, timeout: args.server.timeout };
            let start = write_partition(&source, &archive, one, args.without_archive).await;
            one.start = start.with_context(|| {
                format!(
                    "the backup lacks partition {} of log {name}; remove its folder",
                    partition.0
                )
            })?;
        }
        client.clone().close().await;
    }
    archive.add_catalog(&catalog).await?;
    Ok(archive.complete(&catalog).await?)
}

/// Writes the last stretch of a partition that can be read without a hole, and returns the mark that it begins after.
async fn write_partition(
    source: &Source<'_>,
    archive: &Archive,
    listed: &CatalogPartition,
    without_archive: bool,
) -> anyhow::Result<Mark> {
    let Some(to) = listed.after.id() else { return Ok(Mark::NONE) };
    let Source { client, partition, timeout } = *source;
    let log = LogName { partition, creation: listed.lineage.log() };
    let mut start = if without_archive { listed.start } else { Mark::NONE };
    loop {
        start = source.first_readable(start).await?;
        ensure!(
            start <= listed.start || start < listed.before,
            "it was trimmed up to {start} before the backup had read it"
        );
        let format = PieceFormat::Compressed;
        let upload = Upload { client, archive, format, log, start, to, accept_gap: false, timeout };
        let bar = ProgressBar::new(listed.after.count().saturating_sub(start.count()));
        let bar = bar.with_message("transactions written");
        let written = upload.write(start.next(), &bar).await;
        bar.finish_and_clear();
        let Err(error) = written else { return Ok(start) };
        start = match error.downcast_ref() {
            Some(&FeedError::Trimmed { client: hole, .. }) if hole > start => hole,
            // A trim that was decided before retention was suspended has overtaken the feed.
            _ if source.first_readable(start).await? > start => start,
            _ => return Err(error),
        };
        for piece in archive.pieces(log).await?.into_keys() {
            archive.remove(log, piece).await?;
        }
    }
}

pub(super) async fn verify(args: &VerifyArgs) -> anyhow::Result<Exit> {
    let archive = open(&args.file)?;
    let errors = Inventory::take(&archive).await?.verify(&archive, || {}).await?;
    match errors.into_iter().next() {
        Some(error) => bail!("{error}; use another copy"),
        None => print(&archive, args.json).await,
    }
}

fn open(folder: &Path) -> anyhow::Result<Archive> {
    let name = folder.to_str().with_context(|| format!("{} is not in UTF-8", folder.display()))?;
    Ok(Archive::open(name)?)
}

/// Fails unless the folder has every transaction of its catalog.
async fn print(archive: &Archive, json: bool) -> anyhow::Result<Exit> {
    let state = State::of(archive, Moment::Newest, &BTreeMap::new()).await;
    let state = state.with_context(|| format!("{} is no sound backup", archive.url()))?;
    if let Some(gap) = state.gaps().next() {
        bail!("{} {gap}; use another copy", archive.url());
    }
    let holds = Holds {
        moment: state.time.map(shown_moment),
        logs: state.logs.len(),
        partitions: state.partitions().count(),
        records: state.partitions().map(|one| one.end.count() - one.start.count()).sum(),
        omitted: state.older(),
    };
    let (mut output, Holds { moment, logs, partitions, records, omitted }) =
        (Output::aside(), &holds);
    let verdict = match omitted.iter().map(Omitted::to_string).collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => "all sound".to_owned(),
        omitted => format!(
            "valid, but not the whole history. Trimmed transactions are left out: {omitted}. If an \
             archive has them, keep it; a backup includes what the nodes read from their `archive.url`"
        ),
    };
    match json {
        true => output.json(&holds)?,
        false => output.line(format_args!(
            "{records} transactions in {partitions} partitions of {logs} logs, as of {}: {verdict}",
            moment.as_deref().unwrap_or_default()
        ))?,
    }
    output.flush()?;
    Ok(Exit::Success)
}
