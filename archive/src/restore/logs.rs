//! Gives the target cluster of a restore the logs that the original had: their numbers, names, partitions and settings.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use waltz_client::{CopyStep, HoldsChange, Log, LogChange, LogId, OperatorRequest};
use waltz_core::planted::PlantedBug;
use waltz_core::time::WallTime;

use super::target::{AHEAD, Asker};
use crate::{Archive, ArchiveError, Manifests, State, StateLog};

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
    let is_blind = archive.planted.has(PlantedBug::RewindFollower)
        || archive.planted.has(PlantedBug::FollowAfterTakeover)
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
        Ok(asker.client.operate(OperatorRequest::DeleteLog { name: log.name, id }).await?)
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

/// Renames, creates and enlarges logs, and waits until all their partitions are there.
pub(super) async fn make(asker: &Asker, wanted: &[StateLog]) -> anyhow::Result<()> {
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
    let (id, name, partitions) = (log.id, log.name.clone(), log.partitions.len() as u32);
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

/// Gives logs their settings. They come after the records, which older nodes would refuse beyond a quota.
pub(super) async fn configure(asker: &Asker, wanted: &[StateLog]) -> anyhow::Result<()> {
    let own: BTreeMap<LogId, Log> = asker.client.logs().await?.into_iter().collect();
    let holds = asker.client.terms().await?;
    for log in wanted {
        if holds.is_exempt(log.id) != log.is_exempt {
            let change = HoldsChange::Exempt { log: log.id, is_exempt: log.is_exempt };
            asker.ask(OperatorRequest::ChangeTerms { change }).await?;
        }
        if log.id != LogId::DEFAULT
            && own.get(&log.id).is_none_or(|own| own.settings != log.settings)
        {
            let change = LogChange { settings: Some(log.settings.clone()), ..UNCHANGED };
            asker.ask(OperatorRequest::AlterLog { name: log.name.clone(), change }).await?;
        }
    }
    Ok(())
}
