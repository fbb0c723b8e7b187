//! Checks that run between the steps of the day-of-operations test, and at its end.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use waltz_admin::status::ClusterStatus;
use waltz_client::tools::survey::{Survey, inspect_all};
use waltz_client::{Client, ClientConfig, Mark, NoDatabase, Partitions};
use waltz_core::cluster::{ALL_LOGS, DEFAULT_LOG, listed_archive_hold};
use waltz_core::id::SHARD_NUMBERS;

use crate::{Day, TIMEOUT, application, until};

/// The transactions in the sample of 0.1.0 (01b2313).
const OLD_TRANSACTIONS: u64 = 52;
/// What the manual allows a journal beside its records: slack, three checkpoints and the reserve.
const JOURNAL_MEBIBYTES: u64 = 256 + 3 * 32 + 3 * 32;
/// More than the services keep.
const KEPT_MEBIBYTES: u64 = 32;

impl Day {
    pub(crate) async fn survey(&self) -> anyhow::Result<Survey> {
        let reader = self.site.reader(ALL_LOGS).await?;
        let survey = Survey::take(&reader).await;
        reader.close().await;
        survey
    }

    /// How many replicas each partition is to have.
    pub(crate) fn replicas(&self) -> usize {
        if self.site.machines.len() < 3 { 1 } else { 3 }
    }

    /// Waits until every node is ready, every partition has all its replicas, and `cluster verify` passes.
    pub(crate) async fn until_whole(&self) -> anyhow::Result<()> {
        until(async || {
            for (number, machine) in &self.site.machines {
                machine.get("/readyz").await.with_context(|| format!("node {number}"))?;
            }
            let survey = self.survey().await?;
            ensure!(survey.next_keepers().is_none(), "the record moves: {:?}", survey.standings);
            let status = ClusterStatus::of(&survey);
            let known: BTreeSet<_> =
                status.nodes.iter().map(|it| it.node % SHARD_NUMBERS).collect();
            ensure!(known.iter().eq(self.site.machines.keys()), "the cluster has nodes {known:?}");
            for partition in &status.partitions {
                let joined = partition.replicas.iter().filter(|one| one.has_joined()).count();
                let stays = partition.target.as_ref().is_none_or(|it| *it == partition.members);
                let is_whole = joined == self.replicas() && partition.members.len() == joined;
                ensure!(partition.open && stays && is_whole, "not whole: {partition:?}");
            }
            self.site.waltz("admin cluster verify").await
        })
        .await
    }

    /// Waits until the cluster metadata takes a change, and every service commits.
    pub(crate) async fn until_at_work(&self) -> anyhow::Result<()> {
        for region in ["--to=nowhere", "--any"] {
            let words = format!("partition region --partition=0 {region}");
            until(async || self.site.admin(&words).await).await?;
        }
        let commits = self.services.iter().map(async |(log, service)| {
            service.until_commits().await.with_context(|| format!("the service of {log}"))
        });
        try_join_all(commits).await.map(drop)
    }

    /// Reads every log from its first transaction on. How many acknowledged ones they have.
    pub(crate) async fn audit(&self) -> anyhow::Result<u64> {
        let reader = self.site.reader(ALL_LOGS).await?;
        let logs = reader.logs().await?.into_iter().map(|(_, log)| log.name);
        let logs: BTreeSet<_> = logs.chain([DEFAULT_LOG.to_owned()]).collect();
        reader.close().await;
        ensure!(logs == BTreeSet::from_iter(self.all_logs()), "the cluster has the logs {logs:?}");
        let mut committed = 0;
        for (log, service) in &self.services {
            let reader = self.site.reader(log).await?;
            let foreign = self.foreign(log);
            committed += service.audit(&reader, foreign).await.with_context(|| log.clone())?;
            reader.close().await;
        }
        Ok(committed)
    }

    /// Waits until no node keeps anything of deleted logs, nor more space than the manual says.
    pub(crate) async fn until_lean(&self) -> anyhow::Result<()> {
        let reader = self.site.reader(ALL_LOGS).await?;
        until(async || {
            let view = reader.cluster().await?;
            for (node, inspection) in inspect_all(&reader, &view).await? {
                let mut left = inspection?.replicas;
                left.retain(|it| view.partitions.iter().all(|one| one.partition != it.partition));
                ensure!(left.is_empty(), "{node} has {} replicas of deleted logs", left.len());
            }
            for (number, machine) in &self.site.machines {
                let used = machine.journal_mebibytes().into_iter().max().unwrap_or(0);
                let most = JOURNAL_MEBIBYTES + 2 * KEPT_MEBIBYTES;
                ensure!(used <= most, "a journal of node {number} takes {used} MiB");
            }
            Ok(())
        })
        .await?;
        reader.close().await;
        Ok(())
    }

    /// Waits until the nodes have written all that is committed to the archive.
    async fn until_archived(&self) -> anyhow::Result<()> {
        until(async || {
            for status in self.survey().await?.served().values() {
                let archive = listed_archive_hold(&status.consumers);
                let archived = archive.map_or(status.start, |(_, mark)| *mark);
                ensure!(archived == status.committed, "the archive is behind: {status:?}");
            }
            Ok(())
        })
        .await
    }

    /// Restores the archive into another cluster, which has to have all that was acknowledged.
    async fn rehearse(&self) -> anyhow::Result<()> {
        self.until_archived().await?;
        // The manifest is written shortly after the transactions.
        let restored = until(async || {
            let restored = self.site.restored().await?;
            for (log, service) in &self.services {
                let config = ClientConfig::new(restored.addresses()).log(log);
                let config = config.partitions(Partitions::none());
                let reader = Client::connect(config, NoDatabase::newest()).await?;
                service.audit(&reader, self.foreign(log)).await.with_context(|| log.clone())?;
                reader.close().await;
            }
            let copy = Client::connect(
                ClientConfig::new(restored.addresses()).log(application::LOG),
                NoDatabase::newest(),
            )
            .await?;
            let original = self.site.reader(application::LOG).await?;
            ensure!(
                ends(&copy).await? == ends(&original).await?,
                "the restore point lacks the application's last transactions"
            );
            Ok(restored)
        })
        .await?;
        self.application
            .judge_stopped(ClientConfig::new(restored.addresses()).log(application::LOG))
            .await
    }

    /// How many transactions of a log no service of the day has appended.
    fn foreign(&self, log: &str) -> u64 {
        if self.site.is_old && log == DEFAULT_LOG { OLD_TRANSACTIONS } else { 0 }
    }

    /// Stops everything, and verifies disks and archive. One that nodes have written is restored, too.
    pub(crate) async fn end(&mut self) -> anyhow::Result<()> {
        self.application.until_trimmed(&self.site).await?;
        self.stop_all().await?;
        if self.site.archives {
            self.rehearse().await?;
        }
        self.site.waltz("archive follow archive --log=* --once").await?;
        for number in self.site.numbers() {
            self.site.node(number).stop(TIMEOUT).await?;
            self.site.waltz(&format!("disk verify node-{number}")).await?;
        }
        self.site.waltz("archive verify archive").await
    }
}

/// Where the partitions of a client's log end.
async fn ends(client: &Client) -> anyhow::Result<Vec<Mark>> {
    Ok(Survey::take(client).await?.served().values().map(|status| status.committed).collect())
}
