//! Gives a cluster the logs of a state: their numbers, names, partitions and settings.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use waltz_client::{CopyStep, Log, LogChange, LogId, OperatorRequest, TermsChange};

use super::target::Asker;
use crate::StateLog;

const UNCHANGED: LogChange = LogChange { name: None, partitions: None, settings: None };

/// Deletes, renames, makes and enlarges logs, and waits until all their partitions are there.
pub(super) async fn make(asker: &Asker, wanted: &[StateLog]) -> anyhow::Result<()> {
    let (default, named) = wanted.split_first().expect("every cluster has the log default");
    let mut own: BTreeMap<LogId, Log> = asker.client.logs().await?.into_iter().collect();
    for (id, log) in &mut own {
        let name = log.name.clone();
        if named.iter().all(|wanted| wanted.id != *id) {
            asker.ask(OperatorRequest::DeleteLog { name, id: *id }).await?;
        } else if named.iter().any(|wanted| wanted.name == name && wanted.id != *id) {
            // Logs may have exchanged their names.
            log.name = format!("renamed-{}", id.0);
            let change = LogChange { name: Some(log.name.clone()), ..UNCHANGED };
            asker.ask(OperatorRequest::AlterLog { name, change }).await?;
        }
    }
    for log in named {
        let made = make_one(asker, log, own.get(&log.id)).await;
        made.with_context(|| format!("log {} can't be made", log.name))?;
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
    let terms = asker.client.terms().await?;
    for log in wanted {
        if terms.is_exempt(log.id) != log.is_exempt {
            let change = TermsChange::Exempt { log: log.id, is_exempt: log.is_exempt };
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
