//! The procedures that must lose nothing: trims, seals, moves of replicas, and expiries and moves of the archive.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use madsim::time::{sleep, timeout};
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::cluster::seal;
use waltz_admin::operate::logs::delete_log;
use waltz_admin::operate::nodes::{Drain, drain_server};
use waltz_admin::operate::recovery::{Diagnosis, Problem};
use waltz_admin::operate::trim::Trim;
use waltz_admin::values::ranges::PartitionRanges;
use waltz_client::errors::FeedError;
use waltz_client::operator::NodeId;
use waltz_client::tools::survey::Survey;
use waltz_client::{AppendRequest, FeedOptions, Mark, PartitionId};
use waltz_core::cluster::ALL_LOGS;
use waltz_runtime::Clock;

use super::{Product, people, shop};
use crate::jobs::PARTITIONS;
use crate::restores::retry;
use crate::terminal::parallel;

/// Within this time the nodes archive new transactions and trim them.
pub(super) const TRIMMING: Duration = Duration::from_secs(2);

impl Product {
    /// Trims as far as the hold of entities allows it.
    pub(super) async fn trim(&self) -> anyhow::Result<()> {
        let terminal = self.terminal().of_log(shop::LOG);
        let partition = PartitionId(self.scene.below(PARTITIONS as usize) as u32);
        // The hold exists once an entity was written.
        retry(async || self.shop.check_deposited()).await?;
        let trim = terminal.run("admin partition trim", async |operator, _| {
            let survey = Survey::take(&operator.client).await?;
            let end = survey.served().get(&partition).context("it has no server")?.committed;
            let to = waltz_client::TransactionId(self.scene.below(end.count() as usize) as u64);
            let partitions = PartitionRanges::Some([partition].into());
            Trim { partitions, to, force: false }.run(operator).await
        });
        // It is refused beyond the archive, and inside an atomic group.
        drop(trim.await);
        Ok(())
    }

    /// Seals the cluster until both diagnoses report it.
    pub(super) async fn seal(&self) -> anyhow::Result<()> {
        let terminal = self.terminal();
        terminal.repeat("admin cluster seal", async |it, _| seal(it, true).await).await?;
        terminal
            .repeat("recover", async |operator, connector| {
                let found = Diagnosis::take(connector, operator.timeout).await?;
                ensure!(found.problems.contains(&Problem::Sealed), "it finds {:?}", found.problems);
                let failed = self.failed_checks(&operator.client).await?;
                ensure!(failed.iter().any(|one| one.contains("sealed")), "verify finds {failed:?}");
                Ok(Exit::Success)
            })
            .await?;
        self.scene.pause_up_to(1_000).await;
        terminal.repeat("admin cluster seal --undo", async |it, _| seal(it, false).await).await
    }

    /// Takes the shop's replicas off one node, and has them copied there again.
    pub(super) async fn move_replicas(&self) -> anyhow::Result<()> {
        let terminal = self.terminal().of_log(shop::LOG);
        let left_out = self.scene.below(3) as u32;
        for nodes in [Vec::from_iter((1..=3).filter(|node| *node != left_out + 1)), vec![1, 2, 3]] {
            retry(async || terminal.assign(&PartitionRanges::All, &nodes, parallel(2)).await)
                .await?;
        }
        Ok(())
    }

    /// Removes from the archive all that no hold needs.
    pub(super) async fn expire(&self) -> anyhow::Result<()> {
        self.wait_for_restore_point().await?;
        retry(async || {
            let archive = self.folder().open();
            let now = self.scene.now();
            let planned = match archive.plan_expiry(now, &[ALL_LOGS.to_owned()], false).await {
                Err(error) if error.to_string().contains("a slightly different time") => None,
                planned => planned?,
            };
            let Some(expiry) = planned else { return Ok(()) };
            self.scene.note(format_args!("expires {:?}", expiry.shortened));
            archive.expire(&expiry, &Clock::of(self.scene.runtime.clone())).await
        })
        .await
    }

    /// Moves the archive. During the rolling restart, a node with the new address writes and trims, and then a node with
    /// the old address serves.
    pub(super) async fn move_archive(&mut self) -> anyhow::Result<()> {
        self.verify().await?;
        let target = self.folder().new_place(&self.scene);
        self.folder().open().move_to(&target.open(), &|_, _| {}).await?;
        target.inherit_points(self.folder());
        self.site.folder = Some(target);
        self.site.boot(0);
        self.drain_servers(&[2, 3]).await?;
        sleep(TRIMMING).await;
        self.drain_servers(&[1]).await?;
        let client = self.site.connect(shop::LOG).await?;
        let all = FeedOptions::new().until_now();
        let mut feed = client.feed_with(PartitionId(0), Mark::NONE, all);
        while let Ok(Some(batch)) = timeout(TRIMMING / 4, feed.next_batch()).await {
            match batch {
                Err(error @ FeedError::Trimmed { .. }) => bail!("a reader is told that {error}"),
                Err(_) => break,
                Ok(_) => {}
            }
        }
        for node in 1..self.site.hosts.len() {
            self.site.boot(node);
            self.site.wait_until_served().await?;
        }
        self.drain_servers(&[]).await
    }

    /// Has only the other nodes serve.
    async fn drain_servers(&self, drained: &[u32]) -> anyhow::Result<()> {
        let undone = (1..=3).filter(|node| !drained.contains(node)).map(|node| (node, Drain::Undo));
        for (node, change) in undone.chain(drained.iter().map(|node| (*node, Drain::Checked))) {
            let detach = drained.last() != Some(&node);
            self.terminal()
                .repeat("admin server drain", async |it, _| {
                    drain_server(it, NodeId(node), change, detach).await
                })
                .await?;
        }
        Ok(())
    }

    /// The store has been away since the nodes started, so nothing is archived. Ends that outage.
    pub(super) async fn delete_before_claim(&self) -> anyhow::Result<()> {
        let client = self.client(people::LOG).await?;
        client.append(PartitionId(0), AppendRequest::new("")).await?;
        let terminal = self.terminal();
        let limit = Some(TRIMMING / 4);
        let deleted = terminal
            .run("admin log delete", async |it, _| delete_log(it, people::LOG, limit).await);
        ensure!(deleted.await.is_err(), "a log is deleted although nothing of it is archived");
        let failed = self.failed_checks(&terminal.connect().await?).await?;
        ensure!(failed.iter().any(|one| one.contains("not claimed")), "verify finds {failed:?}");
        self.scene.world.calm();
        Ok(())
    }
}
