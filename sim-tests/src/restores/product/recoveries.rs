//! Loses the cluster metadata, a majority of the nodes or the whole cluster, and recovers by the manual.

use anyhow::{Context, ensure};
use madsim::time::sleep;
use waltz_admin::operate::cluster::delete_cluster;
use waltz_admin::operate::logs::confirm_log;
use waltz_admin::values::ranges::PartitionRanges;
use waltz_archive::RestoreTime;
use waltz_client::operator::Lineage;
use waltz_client::{AppendRequest, CreationId, PartitionId};
use waltz_core::cluster::{ALL_LOGS_OF_COPY, DEFAULT_LOG};
use waltz_runtime_sim::Crash;

use super::upkeep::TRIMMING;
use super::{Product, people, shop};
use crate::restores::site::Site;
use crate::restores::standby::restore;
use crate::restores::{STORE_SETTLES, retry};
use crate::terminal::parallel;

const FIRST: PartitionId = PartitionId(0);

impl Product {
    /// The holds are lost with the metadata. They must come back even if no process of the shop runs.
    pub(super) async fn lose_metadata(&self) -> anyhow::Result<()> {
        if self.scene.one_in(2) {
            self.shop.stop();
        }
        let terminal = self.terminal();
        terminal.repeat("admin cluster delete", async |it, _| delete_cluster(it).await).await?;
        self.scene.pause_up_to(1_000).await;
        terminal.recover(&[]).await?;
        if self.scene.one_in(3) {
            self.expire().await?;
        }
        self.confirm_logs().await?;
        self.vouch_for_key_store().await?;
        if self.scene.one_in(2) {
            sleep(TRIMMING).await;
            self.expire().await?;
        }
        self.shop.start(&self.site);
        Ok(())
    }

    /// The only node that is left has missed transactions which the archive has. It must keep those that it holds.
    pub(super) async fn lose_majority(&mut self) -> anyhow::Result<()> {
        self.verify().await?;
        retry(async || self.site.check_all_vote().await).await?;
        let world = self.scene.world.clone();
        let survivor = self.scene.below(3);
        let lost = Vec::from_iter((0..3).filter(|index| *index != survivor));
        // The log `default` has no retention, so only the recovery could trim it.
        let client = self.client(DEFAULT_LOG).await?;
        let group = || AppendRequest::new("first").followed_by(AppendRequest::new("second"));
        client.append(FIRST, group()).await?;
        self.scene.pause_up_to(200).await;
        world.crash(&self.site.hosts[survivor], Crash::Power);
        let missed = retry(async || Ok(client.append(FIRST, group()).await?)).await?;
        client.close().await;
        self.scene.pause_up_to(1_500).await;
        let archived = self.scene.now();
        self.wait_for_restore_point().await?;
        self.scene.pause_up_to(500).await;
        self.site.crash();
        self.site.boot(survivor);
        let terminal = self.terminal().at(&self.site.hosts[survivor]);
        let replica = async || {
            let replicas = terminal.connect().await?.inspect(None).await?.replicas;
            replicas.into_iter().find(|one| one.partition == FIRST).context("it has no replica")
        };
        let before = retry(&replica).await?;
        terminal.recover(&Vec::from_iter(lost.iter().map(|index| *index as u32 + 1))).await?;
        let after = retry(&replica).await?;
        ensure!(
            after.start == before.start || before.start == before.last,
            "the survivor has discarded the transactions up to {}",
            after.start
        );
        ensure!(after.last.includes(missed), "archived transaction {missed} is lost");
        self.shop.forgive_losses(archived);
        self.site.is_founded = true;
        for index in lost {
            world.disks().replace(&self.site.hosts[index]);
            self.site.boot(index);
        }
        retry(async || terminal.assign(&PartitionRanges::All, &[1, 2, 3], parallel(4)).await)
            .await?;
        self.confirm_logs().await
    }

    /// Restores the newest restore point into a new cluster, or lets one take over.
    pub(super) async fn lose_cluster(&mut self) -> anyhow::Result<()> {
        self.wait_for_restore_point().await?;
        self.scene.pause_up_to(500).await;
        self.shop.stop();
        self.site.crash();
        sleep(STORE_SETTLES).await;
        let archive = self.folder().open();
        let site = Site::start(&self.scene, 1, self.scene.one_in(2)).await?;
        let restore = restore(site.connect(ALL_LOGS_OF_COPY).await?, false);
        if self.scene.one_in(2) {
            restore.take_over(&archive).await?;
            let other = archive.reopened().check_takeover(&Lineage::unforked(CreationId(1))).await;
            ensure!(other.is_err(), "a second cluster could take over");
        } else {
            restore.to(&archive, RestoreTime::Newest).await?;
        }
        self.site = site;
        // A late write may have put an older restore point back. The restore names the one that it has used.
        let point =
            retry(async || archive.newest_catalog().await?.context("no restore point")).await?;
        self.shop.forgive_losses(point.time);
        self.confirm_logs().await?;
        self.shop.start(&self.site);
        self.scene.pause_up_to(1_000).await;
        Ok(())
    }

    async fn confirm_logs(&self) -> anyhow::Result<()> {
        for log in [shop::LOG, people::LOG] {
            self.terminal()
                .repeat("admin log confirm", async |it, nodes| confirm_log(it, nodes, log).await)
                .await?;
        }
        Ok(())
    }
}
