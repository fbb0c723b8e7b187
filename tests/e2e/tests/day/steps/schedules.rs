//! The part of the step `jobs` in which an operator pauses, triggers, resumes and removes a schedule.

use std::time::Duration;

use anyhow::ensure;
use waltz_client::schedules::{ScheduleOptions, ScheduleState};
use waltz_client::{Client, PartitionId, Query};

use crate::{Day, until};

/// The schedule's interval, counted from 1970, so that it never runs by itself.
const MANY_YEARS: Duration = Duration::from_secs(500 * 365 * 86_400);

impl Day {
    pub(super) async fn create_paused_schedule(
        &self,
        client: &Client,
        log: &str,
    ) -> anyhow::Result<()> {
        let options = ScheduleOptions::every("rare", MANY_YEARS);
        until(async || Ok(client.schedule(options.clone()).await?)).await?.close().await;
        self.schedule_command(log, "pause rare").await
    }

    pub(super) async fn resume_and_remove_schedule(
        &self,
        client: &Client,
        log: &str,
    ) -> anyhow::Result<()> {
        expect_states(client, &[ScheduleState::Paused]).await?;
        for words in ["list", "trigger rare", "resume rare"] {
            self.schedule_command(log, words).await?;
        }
        expect_states(client, &[ScheduleState::Active]).await?;
        let query = Query::new().event("rare");
        let runs = until(async || Ok(client.history(PartitionId(0), &query).await?)).await?;
        ensure!(!runs.transactions.is_empty(), "the trigger has appended no run");
        self.schedule_command(log, "remove rare --yes").await?;
        expect_states(client, &[]).await
    }

    async fn schedule_command(&self, log: &str, words: &str) -> anyhow::Result<()> {
        until(async || self.site.waltz(&format!("schedule {words} --log={log}")).await).await
    }
}

async fn expect_states(client: &Client, expected: &[ScheduleState]) -> anyhow::Result<()> {
    until(async || {
        let listed = client.schedules().await?;
        ensure!(listed.iter().map(|it| &it.state).eq(expected), "the schedules are {listed:?}");
        Ok(())
    })
    .await
}
