//! A backup of everything: a folder that is an archive of one moment.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use indicatif::ProgressBar;
use serde::Serialize;
use waltz_archive::{Archive, Inventory, LogName, Moment, PieceFormat, State};
use waltz_client::{NoDatabase, PartitionId};
use waltz_core::membership::ALL_LOGS;
use waltz_node::census::Census;
use waltz_node::connect::connect;
use waltz_node::exit::Exit;
use waltz_node::output::Output;
use waltz_node::values::shown_moment;

use super::super::archive::Upload;
use super::{CreateArgs, VerifyArgs};

/// What a folder holds.
#[derive(Debug, Serialize)]
struct Holds {
    moment: Option<String>,
    logs: usize,
    partitions: usize,
    records: u64,
}

/// The catalog is written last: a folder without it can't be restored.
pub(super) async fn create(args: &CreateArgs) -> anyhow::Result<Exit> {
    let CreateArgs { server, to, .. } = args;
    ensure!(
        server.log.is_none(),
        "name a --partition of that log, or leave --log out for all logs"
    );
    let all = connect(server.looking().log(ALL_LOGS), NoDatabase::newest()).await?;
    let census = Census::take(&all).await.context("the cluster can't be backed up now")?;
    let catalog = census.context("the cluster is being copied from an archive")?.catalog;
    fs::create_dir_all(to).with_context(|| format!("can't create {}", to.display()))?;
    let is_empty = fs::read_dir(to).is_ok_and(|mut entries| entries.next().is_none());
    ensure!(is_empty, "{} is not empty: name a new folder", to.display());
    let archive = open(to)?;
    let archive = archive.clone().expecting(archive.identify().await?);
    for log in &catalog.logs {
        let client = &connect(server.looking().log(&log.name), NoDatabase::newest()).await?;
        for (partition, one) in (0..).map(PartitionId).zip(&log.partitions) {
            let Some(to) = one.after.id() else { continue };
            let bar = ProgressBar::new(0).with_message("transactions written");
            let upload = Upload {
                client,
                archive: &archive,
                format: PieceFormat::Compressed,
                log: LogName { partition, creation: one.lineage.log() },
                start: one.start,
                to,
                accept_gap: false,
                timeout: server.timeout,
            };
            upload.run(&bar).await.with_context(|| {
                let (number, name) = (partition.0, &log.name);
                format!("the backup lacks partition {number} of log {name}; remove its folder")
            })?;
            bar.finish_and_clear();
        }
        client.clone().close().await;
    }
    archive.add_catalog(&catalog).await?;
    archive.complete(&catalog).await?;
    print(&archive, server.json).await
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
    for log in &state.logs {
        for (number, one) in log.partitions.iter().enumerate() {
            if let Some(id) = one.lacks {
                let (url, name) = (archive.url(), &log.name);
                bail!(
                    "{url} lacks transaction {id} of partition {number} of log {name}; use another copy"
                );
            }
        }
    }
    let holds = Holds {
        moment: state.time.map(shown_moment),
        logs: state.logs.len(),
        partitions: state.partitions().count(),
        records: state.partitions().map(|one| one.end.count() - one.start.count()).sum(),
    };
    let (mut output, Holds { moment, logs, partitions, records }) = (Output::aside(), &holds);
    match json {
        true => output.json(&holds)?,
        false => output.line(format_args!(
            "{records} transactions in {partitions} partitions of {logs} logs, as of {}: all sound",
            moment.as_deref().unwrap_or_default()
        ))?,
    }
    output.flush()?;
    Ok(Exit::Success)
}
