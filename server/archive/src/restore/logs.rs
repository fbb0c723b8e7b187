//! Gives the target cluster of a restore the logs that the original had: their numbers, names, partitions and settings.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use waltz_client::operator::{CopyStep, HoldsChange, Log, LogChange, LogId, OperatorRequest};
use waltz_core::planted::NodeBug;
use waltz_core::time::WallTime;

use super::target::{AHEAD, Asker};
use crate::planted::ArchiveBug;
use crate::{Archive, ArchiveError, ManifestLog, Manifests, State, StateLog};

const UNCHANGED: LogChange = LogChange { name: None, partitions: None, settings: None };

/// Deletes the logs that the original had deleted by the time of the state.
///
/// A state also lacks the logs that were created after it. The cluster has such a log if another follower is ahead of
/// this one, and it could never get the log back, because no number is used twice.
pub(super) async fn delete_others(
    asker: &Asker,
    archive: &Archive,
    state: &State,
) -> anyhow::Result<()> {
    let is_blind = archive.planted.has(ArchiveBug::RewindFollower)
        || archive.planted.has(NodeBug::FollowAfterTakeover)
            && asker.client.lineages(None).await?.source.is_none();
    for (id, Log { name, .. }) in asker.client.logs().await? {
        if state.logs.iter().any(|wanted| wanted.id == id) {
            continue;
        }
        ensure!(
            is_blind || existed_before(archive, id, state.time).await?,
            "the cluster has log {name}, which the original did not have yet: {AHEAD}"
        );
        delete(asker, id).await?;
    }
    Ok(())
}

pub(super) async fn delete(asker: &Asker, id: LogId) -> anyhow::Result<()> {
    // A request that is sent again, because its answer got lost, is refused.
    let delete = async || {
        let Some((_, log)) = asker.client.logs().await?.into_iter().find(|(own, _)| *own == id)
        else {
            return Ok(());
        };
        Ok(asker.client.delete_log(&log.name, id, None).await?)
    };
    asker.until(delete).await
}

/// Whether a manifest up to this time has the log, or all manifests that had it have expired.
async fn existed_before(
    archive: &Archive,
    log: LogId,
    time: Option<WallTime>,
) -> Result<bool, ArchiveError> {
    let Manifests { times, horizon, .. } = archive.catalogs().await?;
    let (earlier, later): (Vec<_>, _) =
        times.into_iter().rev().partition(|other| time.is_none_or(|time| *other <= time));
    if is_in_any(archive, log, earlier).await? {
        return Ok(true);
    }
    Ok(horizon.is_some()
        && !is_in_any(archive, log, later).await?
        && archive.newest_catalog().await?.is_some_and(|newest| newest.log(log).is_none()))
}

async fn is_in_any(
    archive: &Archive,
    log: LogId,
    manifests: Vec<WallTime>,
) -> Result<bool, ArchiveError> {
    for time in manifests {
        match archive.catalog(time).await {
            Ok(manifest) if manifest.log(log).is_some() => return Ok(true),
            Err(error) if !error.is_of_object() => return Err(error),
            _ => {}
        }
    }
    Ok(false)
}

/// Fails if the archive that a follower copies has another name or other settings for a log by now. Another follower
/// may have applied them, and this one must not undo that. Call it after reading what the cluster has.
async fn check_not_outdated(followed: Option<&Archive>, log: &StateLog) -> anyhow::Result<()> {
    let Some(archive) = followed else { return Ok(()) };
    let is_same = |now: &ManifestLog| {
        (&now.name, &now.settings, now.is_exempt) == (&log.name, &log.settings, log.is_exempt)
    };
    ensure!(
        archive.newest_catalog().await?.is_none_or(|now| now.log(log.id).is_some_and(is_same)),
        "log {} has changed since that restore point; the next round copies a newer one",
        log.name
    );
    Ok(())
}

/// Renames, creates and enlarges logs, and waits until all their partitions are there.
pub(super) async fn make(
    asker: &Asker,
    wanted: &[StateLog],
    followed: Option<&Archive>,
) -> anyhow::Result<()> {
    let (default, named) = wanted.split_first().expect("every cluster has the log default");
    let mut own: BTreeMap<LogId, Log> = asker.client.logs().await?.into_iter().collect();
    // Another follower may have overtaken this one since `delete_others`. Its names must stay.
    for (id, log) in &own {
        let fits = |wanted: &StateLog| {
            wanted.id == *id && wanted.partitions.len() >= log.partitions as usize
        };
        ensure!(
            named.iter().any(fits),
            "log {} is newer than that restore point: {AHEAD}",
            log.name
        );
    }
    for log in named.iter().filter(|log| own.get(&log.id).is_some_and(|own| own.name != log.name)) {
        check_not_outdated(followed, log).await?;
    }
    for (id, log) in &mut own {
        let name = log.name.clone();
        if named.iter().any(|wanted| wanted.name == name && wanted.id != *id) {
            // Logs may have exchanged their names.
            log.name = format!("renamed-{}", id.0);
            let change = LogChange { name: Some(log.name.clone()), ..UNCHANGED };
            asker.ask(OperatorRequest::AlterLog { name, change }).await?;
        }
    }
    for log in named {
        let made = make_one(asker, log, own.get(&log.id)).await;
        made.with_context(|| format!("log {} can't be created", log.name))?;
    }
    let there = async || {
        let known = asker.client.lineages(None).await?.partitions.into_iter();
        anyhow::Ok(known.map(|(partition, _)| partition).collect::<Vec<_>>())
    };
    let partitions = default.partitions.len();
    if there().await?.iter().filter(|one| one.log() == LogId::DEFAULT).count() < partitions {
        asker.ask(OperatorRequest::AddPartitions { partitions: partitions as u32 }).await?;
    }
    let are_there = async || {
        let all = wanted.iter().flat_map(|log| &log.partitions).map(|one| one.id);
        ensure!(
            all.eq(there().await?),
            "the cluster has other partitions than the original had then"
        );
        Ok(())
    };
    asker.until(are_there).await
}

async fn make_one(asker: &Asker, log: &StateLog, own: Option<&Log>) -> anyhow::Result<()> {
    let id = log.id;
    let name = log.name.clone();
    let partitions = log.partitions.len() as u32;
    let Some(own) = own else {
        return Ok(asker.step(CopyStep::Log { id, name, partitions }).await?);
    };
    let change = LogChange {
        name: (own.name != name).then_some(name),
        partitions: (own.partitions != partitions).then_some(partitions),
        ..UNCHANGED
    };
    if change != UNCHANGED {
        asker.ask(OperatorRequest::AlterLog { name: own.name.clone(), change }).await?;
    }
    Ok(())
}

/// Gives logs their settings, once their records are copied.
pub(super) async fn configure(
    asker: &Asker,
    wanted: &[StateLog],
    followed: Option<&Archive>,
) -> anyhow::Result<()> {
    let own: BTreeMap<LogId, Log> = asker.client.logs().await?.into_iter().collect();
    let holds = asker.client.terms().await?;
    for log in wanted {
        if holds.is_exempt(log.id) != log.is_exempt {
            check_not_outdated(followed, log).await?;
            let change = HoldsChange::Exempt { log: log.id, is_exempt: log.is_exempt };
            asker.ask(OperatorRequest::ChangeTerms { change }).await?;
        }
        if log.id != LogId::DEFAULT
            && own.get(&log.id).is_none_or(|own| own.settings != log.settings)
        {
            check_not_outdated(followed, log).await?;
            let change = LogChange { settings: Some(log.settings.clone()), ..UNCHANGED };
            asker.ask(OperatorRequest::AlterLog { name: log.name.clone(), change }).await?;
        }
    }
    Ok(())
}

/// The names of the logs that have another name or other settings in the cluster.
pub(super) async fn differing(asker: &Asker, wanted: &[StateLog]) -> anyhow::Result<Vec<String>> {
    let own: BTreeMap<LogId, Log> = asker.client.logs().await?.into_iter().collect();
    let holds = asker.client.terms().await?;
    let differs = |log: &&StateLog| {
        let is_other = |own: &Log| own.name != log.name || own.settings != log.settings;
        holds.is_exempt(log.id) != log.is_exempt || own.get(&log.id).is_some_and(is_other)
    };
    Ok(wanted.iter().filter(differs).map(|log| log.name.clone()).collect())
}
