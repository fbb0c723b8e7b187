//! The steps in which an operator lists, parks, retries and discards jobs, and removes workers.

use std::time::Duration;

use anyhow::{Context, ensure};
use waltz_client::workers::{JobState, Timer, WorkerOptions, WorkerStart};
use waltz_client::{AppendRequest, Client, NoDatabase, PartitionId, Query, RequestName};

use crate::application::{LOG, WORKER};
use crate::{Day, until};

impl Day {
    pub(super) async fn remove_live_worker(&self) -> anyhow::Result<()> {
        let removed = self.site.waltz(&format!("worker remove {WORKER} --log={LOG} --yes")).await;
        ensure!(format!("{removed:?}").contains("is alive"), "the removal gives {removed:?}");
        Ok(())
    }

    pub(super) async fn jobs(&mut self) -> anyhow::Result<()> {
        let log = self.new_name();
        self.make(&log, 1).await?;
        let client =
            until(
                async || Ok(Client::connect(self.site.config(&log), NoDatabase::newest()).await?),
            )
            .await?;
        let options =
            WorkerOptions::new("pay").event("placed").start(WorkerStart::Beginning).attempts(1);
        let order = AppendRequest::new("")
            .event("placed")
            .followed_by(Timer::new("pay", "unwanted").after(Duration::from_secs(86_400), ""));
        until(async || {
            client
                .append_once(PartitionId(0), order.clone(), RequestName::new("order"), None)
                .await?;
            let worker = client.worker(options.clone()).await?;
            Ok(worker.next().await.context("the worker has stopped")?.fail("declined").await?)
        })
        .await?;
        self.create_paused_schedule(&client, &log).await?;
        self.blackout().await?;
        self.resume_and_remove_schedule(&client, &log).await?;

        let command = async |words: &str| {
            until(async || self.site.waltz(&format!("worker {words} --log={log}")).await).await
        };
        command("parked pay").await?;
        command("retry pay all").await?;
        command("upgrade pay --yes").await?;
        command("jobs pay").await?;
        let jobs =
            async |state| until(async || Ok(client.worker_jobs("pay", state, 10).await?)).await;
        // A repeated `discard` would fail if the first one had only lost its answer.
        until(async || {
            for job in client.worker_jobs("pay", Some(JobState::Scheduled), 10).await? {
                if job.key.as_deref() == Some("unwanted") {
                    self.site
                        .waltz(&format!("worker discard pay 0/{} --yes --log={log}", job.id))
                        .await?;
                }
            }
            Ok(())
        })
        .await?;
        let placed =
            jobs(None).await?.into_iter().find(|job| job.event.as_deref() == Some("placed"));
        let placed = placed.context("the order's job is not listed")?;
        let words = format!("history 0/{} --log={log}", placed.id);
        let history = until(async || self.site.output_of(&words).await).await?;
        // The nodes have restarted, so they need not have the error's text.
        ensure!(
            history.contains("the job was parked: "),
            "the history lacks the failure:\n{history}"
        );
        command(&format!("park pay 0/{}", placed.id)).await?;
        let parked = jobs(Some(JobState::Parked)).await?;
        ensure!(parked.iter().map(|job| job.id).eq([placed.id]), "the parked jobs are {parked:?}");
        command("retry pay all").await?;
        let worker = until(async || Ok(client.worker(options.clone()).await?)).await?;
        let finished = async {
            let finished = until(async || {
                let status = client.worker_status("pay").await?;
                let done = Query::new().event("done");
                ensure!(status.backlog + status.timers == 0, "the worker still has {status:?}");
                let results = client.history(PartitionId(0), &done).await?.transactions.len();
                ensure!(results == 1, "the job has {results} results");
                Ok(())
            })
            .await;
            worker.close().await;
            finished
        };
        tokio::join!(
            finished,
            worker.run(2, async |_| Ok(Some(AppendRequest::new("").event("done"))))
        )
        .0?;
        client.close().await;
        command("remove pay").await?;
        self.delete(&log).await
    }
}
