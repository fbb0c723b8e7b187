//! The operator prunes, expires and moves the archive while the cluster writes it.

use std::time::Duration;

use anyhow::ensure;
use waltz_archive::DeletedLog;
use waltz_core::cluster::ALL_LOGS;
use waltz_runtime::Clock;

use super::Focus;
use super::bucket::Lag;
use super::operator::Operator;

impl Operator {
    pub(super) async fn prune(&mut self) -> anyhow::Result<()> {
        if self.scene.one_in(3) {
            self.restore_and_delete_log().await?;
        }
        let archive = self.folder().open();
        for log in archive.deleted_logs(self.scene.now(), Duration::ZERO).await? {
            self.note_pruned(&log)?;
            archive.prune(&log, &Clock::of(self.scene.runtime.clone())).await?;
        }
        Ok(())
    }

    /// Leaves a deleted log that shares folders with its original.
    pub(super) async fn restore_and_delete_log(&mut self) -> anyhow::Result<()> {
        let (log, shape) = self.restore_log(self.scene.unique("look")).await?;
        self.delete(log, shape).await?;
        self.scene.pause_up_to(3_000).await;
        Ok(())
    }

    fn note_pruned(&self, log: &DeletedLog) -> anyhow::Result<()> {
        self.scene.note(format_args!("prunes log {}", log.id.0));
        let exists = self.ledger.borrow().current().iter().any(|(id, _)| *id == log.id);
        ensure!(!exists, "log {} exists, and would be pruned", log.name);
        self.ledger.borrow_mut().log(log.id).is_pruned = true;
        Ok(())
    }

    /// Lets all restore points before a recent one expire, mostly with their transactions.
    pub(super) async fn expire(&self) -> anyhow::Result<()> {
        let recent = Vec::from_iter(self.folder().published().into_iter().skip(1).rev().take(4));
        let (Some(before), archive) = (self.scene.pick(&recent), self.folder().open()) else {
            return Ok(());
        };
        let shorten = Vec::from_iter((!self.scene.one_in(4)).then(|| ALL_LOGS.to_owned()));
        let accept_gap = self.ledger.borrow().may_have_gaps();
        let expiry = match archive.plan_expiry(before, &shorten, accept_gap).await {
            Err(error) if error.to_string().contains("a slightly different time") => None,
            planned => planned?,
        };
        let Some(expiry) = expiry else { return Ok(()) };
        self.scene.note(format_args!("expires {:?} before {before:?}", expiry.shortened));
        expiry.deleted.iter().try_for_each(|log| self.note_pruned(log))?;
        for log in self
            .ledger
            .borrow_mut()
            .logs
            .values_mut()
            .filter(|log| !shorten.is_empty() || log.may_have_gaps)
        {
            log.expired = Some(before);
        }
        self.folder().forget_before(before);
        archive.expire(&expiry, &Clock::of(self.scene.runtime.clone())).await
    }

    /// Moves the archive, and then restarts one node after the other with the new address.
    pub(super) async fn move_archive(&mut self) -> anyhow::Result<()> {
        let target = self.folder().new_place(&self.scene);
        self.scene.note(format_args!("moves the archive to {}", target.open().url()));
        let source = match self.scene.focus {
            Focus::Moves => self.folder().open_with_lag(&self.scene, Lag::Listings),
            _ => self.folder().open(),
        };
        source.move_to(&target.open(), &|_, _| {}).await?;
        target.inherit_points(self.folder());
        self.site.folder = Some(target);
        for node in 0..self.site.hosts.len() {
            self.scene.pause_up_to(1_000).await;
            self.site.boot(node);
        }
        self.site.wait_until_served().await
    }
}
