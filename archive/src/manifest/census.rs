//! Queries a running cluster to build a manifest of its current state, for its archive or for a backup.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use waltz_client::tools::survey::{Survey, ask_all};
use waltz_client::{Client, ConsumerStatus, LogId, LogSettings, Mark, PartitionId};
use waltz_core::cluster::kafka::GROUP_PREFIX;
use waltz_core::cluster::{DEFAULT_LOG, ENTITY_HOLD, is_system_consumer, listed_archive_hold};

use crate::{Manifest, ManifestLog, ManifestPartition};

/// The current manifest of a cluster, and how far each partition is archived.
#[derive(Debug)]
pub struct Census {
    /// Its logs.
    pub catalog: Manifest,
    /// How far the nodes' archive has each partition in which it is registered.
    pub archived: BTreeMap<PartitionId, Mark>,
}

impl Census {
    /// Queries all nodes through a client of all logs. Returns `None` while the cluster is being restored from an
    /// archive, because its partitions are not consistent with each other then.
    ///
    /// # Errors
    /// When some partition is not served, or the logs change meanwhile.
    pub async fn take(client: &Client) -> anyhow::Result<Option<Self>> {
        let (named, known) = (client.logs().await?, client.lineages(None).await?);
        if known.source.is_some() {
            return Ok(None);
        }
        let (holds, first) = (client.terms().await?, Survey::take(client).await?);
        let consumers = consumers(client, &first).await?;
        let time = client.clock().wall_time();
        let second = Survey::take(client).await?;
        let later = client.terms().await?;
        let mut logs = known.partitions.iter().map(|(partition, _)| partition.log());
        let is_same = logs.all(|log| later.is_exempt(log) == holds.is_exempt(log))
            && client.logs().await? == named
            && client.lineages(None).await? == known;
        ensure!(is_same, "the cluster's logs have changed meanwhile");

        let lineages: BTreeMap<_, _> = known.partitions.into_iter().collect();
        let (served, mut archived) = ([first.served(), second.served()], BTreeMap::new());
        let mut partition = |id: PartitionId| {
            let [before, after] = served.each_ref().map(|all| all.get(&id).filter(|it| it.open));
            let (before, after, lineage) = (before?, after?, lineages.get(&id)?.clone());
            let mut applied = BTreeMap::new();
            let claims = holds.archives(id.log());
            let hold = listed_archive_hold(&before.consumers).map(|(name, _)| name);
            for (name, _) in &before.consumers {
                // One that its server has not told of counts as having applied nothing.
                let mark = consumers.get(&(id, name.clone())).map_or(Mark::NONE, |one| {
                    lineage.translated(one.other_log.unwrap_or(lineage.log()), one.applied)
                });
                let is_hold = Some(name) == hold && claims.contains_key(holds.archive_hold());
                if is_hold {
                    archived.insert(id, mark);
                } else if name == ENTITY_HOLD
                    || name.starts_with(GROUP_PREFIX)
                    || !is_system_consumer(name) && !claims.contains_key(name.as_str())
                {
                    applied.insert(name.clone(), mark);
                }
            }
            let (start, before) = (before.start, before.committed);
            let after = after.committed.max(before);
            Some(ManifestPartition { lineage, start, before, after, consumers: applied })
        };
        let count = lineages.keys().filter(|id| id.log() == LogId::DEFAULT).count().max(1) as u32;
        let default = (LogId::DEFAULT, DEFAULT_LOG.to_owned(), LogSettings::default(), count);
        let named = named.into_iter().filter(|(_, log)| !log.is_staging());
        let named = named.map(|(id, log)| (id, log.name, log.settings, log.partitions));
        let mut logs = Vec::new();
        for (id, name, settings, count) in [default].into_iter().chain(named) {
            let partitions = (0..count).map(|number| {
                partition(PartitionId::of(id, number))
                    .with_context(|| format!("nobody serves partition {number} of log {name}"))
            });
            let partitions = partitions.collect::<Result<_, _>>()?;
            logs.push(ManifestLog {
                id,
                name,
                settings,
                is_exempt: holds.is_exempt(id),
                partitions,
            });
        }
        Ok(Some(Self { catalog: Manifest::new(time, logs), archived }))
    }
}

async fn consumers(
    client: &Client,
    survey: &Survey,
) -> anyhow::Result<BTreeMap<(PartitionId, String), ConsumerStatus>> {
    let ask = |client: Client, node| async move { client.consumers(Some(node)).await };
    let told = ask_all(client, &survey.view, ask).await?.into_values().flatten().flatten();
    Ok(told.map(|one| ((one.partition, one.name.clone()), one)).collect())
}
