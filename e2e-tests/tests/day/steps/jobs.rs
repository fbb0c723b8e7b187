//! The step in which a parked job, a timer, a message and an erasure have to survive a blackout. Then an operator
//! lists, parks, retries and discards jobs.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, ensure};
use waltz_client::erasure::KeyStore;
use waltz_client::workers::{JobState, Timer, WorkerOptions, message};
use waltz_client::{
    AppendRequest, CallbackError, Client, NoDatabase, PartitionId, Query, RequestName,
};

use crate::{Day, until};

#[derive(Default)]
struct Keys(Mutex<BTreeMap<String, String>>);

impl KeyStore for &Keys {
    async fn get(&self, name: &str) -> Result<Option<String>, CallbackError> {
        Ok(self.0.lock().unwrap().get(name).cloned())
    }

    async fn insert(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.0.lock().unwrap().entry(name.to_owned()).or_insert(value.to_owned());
        Ok(())
    }

    async fn update(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.0.lock().unwrap().insert(name.to_owned(), value.to_owned());
        Ok(())
    }
}

impl Day {
    pub(super) async fn jobs(&mut self) -> anyhow::Result<()> {
        let (log, keys) = (self.new_name(), Keys::default());
        self.make(&log, 2).await?;
        let client =
            until(
                async || Ok(Client::connect(self.site.config(&log), NoDatabase::newest()).await?),
            )
            .await?;
        let secret =
            until(async || Ok(client.vault(&keys).encrypt("p1", "an address").await?)).await?;
        let backup = Keys(Mutex::new(keys.0.lock().unwrap().clone()));
        until(async || Ok(client.vault(&keys).erase("p1").await?)).await?;

        let options = WorkerOptions::new("pay").event("placed").attempts(1);
        let order = AppendRequest::new("")
            .event("placed")
            .followed_by(Timer::new("pay", "t").after(Duration::from_secs(2), ""))
            .followed_by(message("pay", PartitionId(1), "m", ""))
            .followed_by(Timer::new("pay", "unwanted").after(Duration::from_secs(86_400), ""));
        until(async || {
            client
                .append_once(PartitionId(0), order.clone(), RequestName::new("order"), None)
                .await?;
            let worker = client.worker(options.clone()).await?;
            Ok(worker.next().await.context("the worker has stopped")?.fail("declined").await?)
        })
        .await?;
        self.blackout().await?;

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
        command(&format!("park pay 0/{}", placed.id)).await?;
        let parked = jobs(Some(JobState::Parked)).await?;
        ensure!(parked.iter().map(|job| job.id).eq([placed.id]), "the parked jobs are {parked:?}");
        command("retry pay all").await?;
        let worker = until(async || Ok(client.worker(options.clone()).await?)).await?;
        let finished = async {
            let finished = until(async || {
                let (status, done) =
                    (client.worker_status("pay").await?, Query::new().event("done"));
                ensure!(status.backlog + status.timers == 0, "the worker still has {status:?}");
                for (partition, expected) in [(0, 2), (1, 1)] {
                    let results =
                        client.history(PartitionId(partition), &done).await?.transactions.len();
                    ensure!(results == expected, "partition {partition} has {results} results");
                }
                ensure!(
                    client.vault(&backup).decrypt(&secret).await?.is_none(),
                    "an erased person is back"
                );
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
