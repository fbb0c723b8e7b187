//! Queries a running cluster to build a manifest of its current state, for its archive or for a backup.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use waltz_client::operator::{ConsumerStatus, LogId, LogSettings, RetentionHolds};
use waltz_client::tools::holds::required_holds_with;
use waltz_client::tools::survey::{Survey, ask_all};
use waltz_client::{Client, HistoryOptions, Mark, PartitionId};
use waltz_core::cluster::kafka::GROUP_PREFIX;
use waltz_core::cluster::{
    DEFAULT_LOG, ENTITY_HOLD, is_system_consumer, listed_archive_hold, name_window,
};
use waltz_core::id::SessionId;

use crate::{Manifest, ManifestLog, ManifestPartition};

/// The current manifest of a cluster, and how far each partition is archived.
#[derive(Debug)]
pub struct Census {
    /// Its logs.
    pub catalog: Manifest,
    /// How far the nodes' archive has each partition in which it is registered.
    pub archived: BTreeMap<PartitionId, Mark>,
}

/// Finds the holds of entities, workers and vaults in logs whose retention is suspended. After a metadata loss, such a
/// log lacks them until it is confirmed. Each log is searched once per loss, so keep this between censuses.
#[derive(Debug, Default)]
pub(crate) struct HoldSearch {
    options: HistoryOptions,
    losses: u32,
    required: BTreeMap<LogId, BTreeSet<(PartitionId, String)>>,
}

impl HoldSearch {
    /// A search that does not read trimmed transactions from the nodes' archive.
    pub(crate) fn without_archive() -> Self {
        Self { options: HistoryOptions::new().without_archive(), ..Self::default() }
    }

    /// Lists each missing hold of a suspended log at the log's beginning, where its confirmation would register it.
    async fn add_missing(
        &mut self,
        client: &Client,
        holds: &RetentionHolds,
        logs: &mut [ManifestLog],
    ) -> anyhow::Result<()> {
        let is_suspended = |log: LogId| holds.of(log).is_some_and(|holds| holds.is_unconfirmed);
        let is_current = std::mem::replace(&mut self.losses, holds.losses()) == holds.losses();
        self.required.retain(|log, _| is_current && is_suspended(*log));
        for log in logs {
            if !is_suspended(log.id) {
                continue;
            }
            let required = match self.required.remove(&log.id) {
                Some(required) => required,
                None => {
                    let count = log.partitions.len() as u32;
                    let options = self.options.clone();
                    required_holds_with(client, log.id, count, options).await.with_context(
                        || format!("log {} can't be searched for lost retention holds", log.name),
                    )?
                }
            };
            for (partition, name) in &required {
                if let Some(one) = log.partitions.get_mut(partition.within_log().0 as usize) {
                    one.consumers.entry(name.clone()).or_insert(Mark::NONE);
                }
            }
            self.required.insert(log.id, required);
        }
        Ok(())
    }
}

impl Census {
    /// Queries all nodes through a client of all logs. Returns `None` while the cluster is being restored from an
    /// archive, because its partitions are not consistent with each other then.
    ///
    /// A log whose retention is suspended is also listed with the holds that its applications need.
    ///
    /// # Errors
    /// When some partition is not served, its server does not report its consumers, or the logs change meanwhile.
    pub async fn take(client: &Client) -> anyhow::Result<Option<Self>> {
        Self::take_with(client, &mut HoldSearch::default()).await
    }

    /// Like [`Self::take`], but reuses what an earlier census has found in suspended logs.
    pub(crate) async fn take_with(
        client: &Client,
        search: &mut HoldSearch,
    ) -> anyhow::Result<Option<Self>> {
        Ok(Self::take_with_session(client, search).await?.map(|(census, _)| census))
    }

    /// Also returns the session of the first partition at the manifest's time, unless it changed during the census.
    pub(crate) async fn take_with_session(
        client: &Client,
        search: &mut HoldSearch,
    ) -> anyhow::Result<Option<(Self, Option<SessionId>)>> {
        let named = client.logs().await?;
        let known = client.lineages(None).await?;
        if known.source.is_some() {
            return Ok(None);
        }
        let holds = client.terms().await?;
        let first = Survey::take(client).await?;
        let consumers = consumers(client, &first).await?;
        let time = client.clock().wall_time();
        let second = Survey::take(client).await?;
        let later = client.terms().await?;
        let mut logs = known.partitions.iter().map(|(partition, _)| partition.log());
        let is_same = logs.all(|log| later.is_exempt(log) == holds.is_exempt(log))
            && later.losses() == holds.losses()
            && client.logs().await? == named
            && client.lineages(None).await? == known;
        ensure!(is_same, "the cluster's logs have changed meanwhile");

        let lineages: BTreeMap<_, _> = known.partitions.into_iter().collect();
        let served = [first.served(), second.served()];
        let mut archived = BTreeMap::new();
        let mut partition = |id: PartitionId, log: &str| -> anyhow::Result<ManifestPartition> {
            let place = || format!("partition {} of log {log}", id.within_log().0);
            let [before, after] = served.each_ref().map(|all| all.get(&id).filter(|it| it.open));
            let open = before.zip(after).zip(lineages.get(&id).cloned());
            let ((before, after), lineage) =
                open.with_context(|| format!("nobody serves {}", place()))?;
            let mut applied = BTreeMap::new();
            let claims = holds.archives(id.log());
            let hold = listed_archive_hold(&before.consumers).map(|(name, _)| name);
            for (name, _) in &before.consumers {
                let mark = match consumers.get(&(id, name.clone())) {
                    Some(one) => {
                        lineage.translated(one.other_log.unwrap_or(lineage.log()), one.applied)
                    }
                    None => bail!("the server of {} has not reported its consumer {name}", place()),
                };
                let is_hold = Some(name) == hold && claims.contains_key(holds.archive_hold());
                if is_hold {
                    archived.insert(id, mark);
                } else if name == ENTITY_HOLD
                    || name_window(name).is_some()
                    || name.starts_with(GROUP_PREFIX)
                    || !is_system_consumer(name) && !claims.contains_key(name.as_str())
                {
                    applied.insert(name.clone(), mark);
                }
            }
            let start = before.start;
            let before = before.committed;
            let after = after.committed.max(before);
            Ok(ManifestPartition { lineage, start, before, after, consumers: applied })
        };
        let count = lineages.keys().filter(|id| id.log() == LogId::DEFAULT).count().max(1) as u32;
        let default = (LogId::DEFAULT, DEFAULT_LOG.to_owned(), LogSettings::default(), count);
        let named = named.into_iter().filter(|(_, log)| !log.is_staging());
        let named = named.map(|(id, log)| (id, log.name, log.settings, log.partitions));
        let mut logs = Vec::new();
        for (id, name, settings, count) in [default].into_iter().chain(named) {
            let partitions = (0..count).map(|number| partition(PartitionId::of(id, number), &name));
            let partitions = partitions.collect::<Result<_, _>>()?;
            logs.push(ManifestLog {
                id,
                name,
                settings,
                is_exempt: holds.is_exempt(id),
                partitions,
            });
        }
        search.add_missing(client, &holds, &mut logs).await?;
        let [before, after] = served.each_ref().map(|all| all.get(&PartitionId(0))?.session);
        let census = Self { catalog: Manifest::new(time, logs), archived };
        Ok(Some((census, before.filter(|_| before == after))))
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
