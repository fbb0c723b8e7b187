//! Creates and verifies a backup of all logs. Such a backup is an archive with a single restore point.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use indicatif::ProgressBar;
use serde::Serialize;
use waltz_admin::command::connect::connect;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_admin::values::shown_moment;
use waltz_archive::backup::Backup;
use waltz_archive::{Archive, Inventory, Omitted, RestoreTime, State};
use waltz_client::NoDatabase;
use waltz_core::cluster::ALL_LOGS;
use waltz_core::text::secret::redact;

use super::{CreateArgs, VerifyArgs, is_url};
use crate::progress::shown_in;
use crate::signals::{interruptible, interruption};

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
    let CreateArgs { server, partition, to, .. } = args;
    ensure!(
        partition.is_none() && server.log.is_none(),
        "a backup always has all logs: run `waltz backup create --to FOLDER` without --partition and --log. \
         `waltz restore FOLDER --log NAME` restores one log from it"
    );
    let all = connect(server.looking().log(ALL_LOGS), NoDatabase::newest()).await?;
    let archive = open_empty(to).await?;
    let bar = ProgressBar::new(0).with_message("transactions written");
    let backup = Backup {
        client: &all,
        to: &archive,
        without_archive: args.without_archive,
        timeout: server.timeout,
        progress: &shown_in(&bar),
    };
    let of_log = async |name: &str| connect(server.looking().log(name), NoDatabase::newest()).await;
    let created = backup.create(of_log, interruption()).await;
    bar.finish_and_clear();
    created?;
    interruptible(print(&archive, server.json)).await
}

async fn open_empty(to: &Path) -> anyhow::Result<Archive> {
    let is_empty = if is_url(to) {
        let archive = open(to)?;
        archive.identity().await?.is_none() && archive.logs().await?.is_empty()
    } else {
        fs::create_dir_all(to).with_context(|| format!("can't create {}", to.display()))?;
        let is_of_volume = |entry: fs::DirEntry| entry.file_name() == Archive::LOST_AND_FOUND;
        fs::read_dir(to).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_of_volume)))
    };
    ensure!(is_empty, "{} is not empty: name a new folder", redact(&to.to_string_lossy()));
    open(to)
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

/// Fails unless the folder has every transaction of its manifest.
async fn print(archive: &Archive, json: bool) -> anyhow::Result<Exit> {
    let state = State::of(archive, RestoreTime::Newest, &BTreeMap::new()).await;
    let state = state.with_context(|| format!("{} is not a valid backup", archive.url()))?;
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
    let mut output = Output::aside();
    let Holds { moment, logs, partitions, records, omitted } = &holds;
    let verdict = match omitted.iter().map(Omitted::to_string).collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => "all valid".to_owned(),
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
