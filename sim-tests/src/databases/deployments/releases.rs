//! Rolls out the release that applies refunds, and in half of the runs rolls it back and out again.

use std::time::Duration;

use anyhow::{Context, ensure};
use madsim::time::sleep;
use waltz_client::Mark;

use super::fleet::{Fleet, TIMER};
use super::instance::{MAIL, REFUND, Release, SALE, VIEW};
use super::{INSTANCES, PARTITIONS};
use crate::databases::PAUSE;
use crate::workloads::service_host;

/// The instance that gets each release first.
const CANARY: u32 = 0;

struct Operator {
    fleet: Fleet,
    /// The new release, with the setting that it needs to start.
    newest: Release,
    /// Whether the new release has served. Another service then appends refunds too.
    has_served: bool,
    /// Whether the standby was brought up to date after that.
    has_standby_declaration: bool,
}

pub(super) async fn perform(fleet: Fleet) -> anyhow::Result<()> {
    for partition in PARTITIONS {
        // A backup needs the log from its own marks on.
        fleet.log.client.advance_consumer(partition, "backups", Mark::NONE).await?;
    }
    let mut operator =
        Operator { fleet, newest: Release::New, has_served: false, has_standby_declaration: false };
    operator.start().await.context("the old release")?;
    operator.roll_out().await.context("the rollout")?;
    if operator.fleet.below(2) == 0 {
        operator.roll_back().await.context("the rollback")?;
        operator.roll_out_again().await.context("the second rollout")?;
    }
    Ok(())
}

impl Operator {
    async fn start(&mut self) -> anyhow::Result<()> {
        self.fleet.deploy_all(Release::Old);
        self.settle().await?;
        self.storm(3).await?;
        self.settle().await
    }

    async fn roll_out(&mut self) -> anyhow::Result<()> {
        self.replicate();
        let are_refunds_early = self.fleet.below(4) == 0;
        self.fleet.deploy(CANARY, Release::New);
        if are_refunds_early {
            // The old instances pass these refunds, unless the new one has declared them first.
            self.fleet.may_pass_refunds = true;
            sleep(self.fleet.random.between(Duration::ZERO, PAUSE / 10)).await;
            self.fleet.log.append_everywhere(REFUND).await?;
        }
        self.settle().await?;
        self.has_served = true;
        if self.fleet.below(3) > 0 {
            self.replicate();
        }
        if self.fleet.below(3) == 0 {
            self.restore_while_idle().await?;
        }
        self.storm(6).await?;
        self.settle().await?;

        // The old instances have to wait at each partition's next refund.
        self.fleet.stop(CANARY);
        for _ in 0..6 {
            self.fleet.trade(&[REFUND]).await?;
        }
        self.fleet.check_rows()?;
        self.roll(self.newest).await
    }

    async fn roll_back(&mut self) -> anyhow::Result<()> {
        self.fleet.deploy_all(Release::Old);
        self.fleet.log.append_everywhere(REFUND).await?;
        self.storm(2).await?;
        self.fleet.check_rows()?;

        self.fleet.may_pass_refunds = true;
        self.roll(Release::Retired).await?;
        // The database has passed refunds now, so the old release no longer needs its setting.
        self.replicate();
        self.roll(Release::Old).await
    }

    async fn roll_out_again(&mut self) -> anyhow::Result<()> {
        self.newest = Release::New;
        self.fleet.deploy(CANARY, Release::New);
        self.settle().await?;
        ensure!(self.newest == Release::Confirmed, "it starts without a confirmation");
        self.roll(self.newest).await
    }

    /// Replaces one instance after the other.
    async fn roll(&mut self, release: Release) -> anyhow::Result<()> {
        for number in 0..INSTANCES {
            self.fleet
                .deploy(number, if release.applies_refunds() { self.newest } else { release });
            self.storm(1).await?;
        }
        self.settle().await
    }

    /// Lets all instances catch up. If the new release reports passed refunds, the operator confirms their loss.
    async fn settle(&mut self) -> anyhow::Result<()> {
        if self.fleet.settle().await? {
            self.newest = Release::Confirmed;
            self.fleet.replace_new_instances(self.newest);
            self.fleet.settle().await?;
            self.fleet.give_up_refunds()?;
            self.has_served = true;
            self.replicate();
        }
        self.fleet.check_hooks().await
    }

    async fn trade(&mut self) -> anyhow::Result<()> {
        let events = [SALE, MAIL, MAIL, VIEW, TIMER, REFUND, REFUND];
        self.fleet.trade(if self.has_served { &events[..] } else { &events[..5] }).await
    }

    /// Trades, and injects a fault after each of so many rounds.
    async fn storm(&mut self, rounds: u32) -> anyhow::Result<()> {
        self.fleet.database.resume_faults();
        for _ in 0..rounds {
            self.trade().await?;
            self.trade().await?;
            let number = self.fleet.below(INSTANCES);
            match self.fleet.below(24) {
                0..5 => self.fleet.restart(number),
                5..10 => self.replicate(),
                10..13 => self.fail_over(),
                13..16 => self.fail_over_during_pause(number).await?,
                16 | 17 => {
                    self.restore();
                    (0..INSTANCES).for_each(|number| self.fleet.restart(number));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// One instance misses the transactions that the others apply, and that the database then loses.
    async fn fail_over_during_pause(&mut self, number: u32) -> anyhow::Result<()> {
        let host = service_host(number);
        self.fleet.stage.world.pause(&host);
        if self.fleet.below(4) > 0 {
            self.replicate();
        }
        self.fleet.log.append_everywhere(MAIL).await?;
        for _ in 0..2 {
            self.trade().await?;
        }
        self.fail_over();
        self.fleet.stage.world.resume(&host);
        Ok(())
    }

    /// Only instances that have caught up can notice a restore on the same server, so none is restarted here. The old
    /// ones refill the database before the canary reads its marks again.
    async fn restore_while_idle(&mut self) -> anyhow::Result<()> {
        self.fleet.settle().await?;
        self.fleet.stage.world.pause(&service_host(CANARY));
        self.restore();
        self.fleet.log.append_everywhere(SALE).await?;
        for _ in 0..3 {
            self.trade().await?;
        }
        self.fleet.stage.world.resume(&service_host(CANARY));
        self.settle().await
    }

    fn restore(&mut self) {
        self.note_loss();
        self.fleet.database.fail_over();
    }

    fn replicate(&mut self) {
        self.fleet.database.replicate();
        self.has_standby_declaration = self.has_served;
    }

    fn fail_over(&mut self) {
        self.note_loss();
        self.fleet.database.promote_standby();
        self.fleet.expect_skipped_hooks();
    }

    /// The old instances may pass refunds if the database goes back to before their declaration.
    fn note_loss(&mut self) {
        if self.has_served && !self.has_standby_declaration {
            self.fleet.may_pass_refunds = true;
            self.fleet.expect_skipped_hooks();
        }
    }
}
