//! Steps that lose nodes, disks or the cluster metadata, and recover from the loss.

use anyhow::{Context, ensure};
use waltz_admin::status::ClusterStatus;
use waltz_client::PartitionId;
use waltz_client::operator::NodeId;
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::id::SHARD_NUMBERS;

use super::nodes::THREE_REPLICAS;
use crate::database::Database;
use crate::{Day, application, until};

impl Day {
    pub(super) async fn crash(&mut self) -> anyhow::Result<()> {
        for node in self.site.numbers() {
            self.site.node(node).kill().await?;
            self.until_at_work().await.with_context(|| format!("without node {node}"))?;
            self.site.start(node).await?;
            self.until_whole().await?;
        }
        Ok(())
    }

    pub(super) async fn blackout(&mut self) -> anyhow::Result<()> {
        let (_, nodes) = self.split_nodes(0);
        for node in &nodes {
            self.site.node(*node).kill().await?;
        }
        for node in nodes {
            self.site.start(node).await?;
        }
        // Replicas on full disks can't catch up, so the cluster may not become whole.
        until(async || {
            let survey = self.survey().await?;
            for node in self.site.numbers().into_iter().map(NodeId) {
                let is_coordinated = survey.status(node).is_some_and(|status| status.coordinator);
                let mut views = survey.statuses().map(|status| &status.cluster.nodes);
                let is_seen = views.all(|nodes| nodes.iter().any(|it| it.node == node && it.live));
                ensure!(is_coordinated && is_seen, "{node} is not back");
            }
            Ok(())
        })
        .await
    }

    pub(super) async fn wipe(&mut self) -> anyhow::Result<()> {
        let node = self.any_node();
        self.site.wipe(node).await?;
        self.site.start(node).await
    }

    pub(super) async fn replace(&mut self) -> anyhow::Result<()> {
        let lost = self.any_node();
        self.site.scrap(lost).await?;
        let new = self.join().await?;
        self.site.admin(&format!("storage replace {lost} --with={new}")).await?;
        self.site.admin(&format!("storage remove {lost}")).await
    }

    pub(super) async fn restore_record(&mut self) -> anyhow::Result<()> {
        self.stop_all().await?;
        self.site.admin("cluster delete").await?;
        self.site.admin("cluster restore").await?;
        self.confirm_logs().await?;
        self.start_services().await?;
        self.application.start(&self.site, false).await
    }

    /// The survivor has every transaction when the others die, so none may be lost.
    pub(super) async fn recover(&mut self) -> anyhow::Result<()> {
        self.stop_all().await?;
        let mut partitions = until(async || {
            let partitions = ClusterStatus::of(&self.survey().await?).partitions;
            let mut replicas = partitions.iter().flat_map(|partition| &partition.replicas);
            ensure!(replicas.all(|replica| replica.lag == 0), "replicas lag: {partitions:?}");
            Ok(partitions)
        })
        .await?;
        let (lost, left) = self.split_nodes(2);
        for node in &lost {
            self.site.scrap(*node).await?;
        }
        if self.any(&[true, false]) {
            self.site
                .waltz(&format!("recover --apply --lost={},{} --yes", lost[0], lost[1]))
                .await?;
            partitions.clear();
        }
        for partition in partitions {
            let log = partition.name.split_once('/').map_or(DEFAULT_LOG, |(log, _)| log);
            let number = PartitionId(partition.partition).within_log().0;
            let mut members = partition.members.iter().map(|member| member.node);
            let survivor = members.find(|node| node % SHARD_NUMBERS == left[0]);
            let survivor = survivor.context("each of three nodes has a replica")?;
            let words = format!("--log={log} --partition={number} --survivors={survivor}");
            self.site.admin(&format!("partition recover {words}")).await?;
        }
        for node in lost {
            self.site.admin(&format!("storage remove {node}")).await?;
            self.join().await?;
        }
        for log in self.all_logs() {
            self.assign(&log, THREE_REPLICAS).await?;
        }
        self.confirm_logs().await?;
        // They may have applied more than the survivor knew to be committed.
        self.services.values_mut().for_each(|service| service.database = Database::default());
        self.start_services().await?;
        self.application.start(&self.site, true).await
    }

    /// The application's holds have to come back while it is stopped.
    async fn confirm_logs(&self) -> anyhow::Result<()> {
        self.application.register_consumers(&self.site).await?;
        for log in self.all_logs() {
            self.site.admin(&format!("log confirm {log}")).await?;
        }
        self.application.judge_stopped(self.site.config(application::LOG)).await
    }
}
