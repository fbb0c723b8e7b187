//! A worker whose jobs each credit an account.

use std::time::Duration;

use futures_util::future::join_all;
use madsim::time::sleep;
use waltz_client::AppendRequest;
use waltz_client::workers::{Worker, WorkerOptions, WorkerStart};

use super::PAUSE;
use super::fold::CREDIT;
use super::instance::Instance;
use super::model::{ACCOUNT, EntityId, Note};
use super::request::{Answer, Decision};

const WORKER: &str = "credits";
const HANDLERS: usize = 2;
/// How long a handler goes on after its decision. The rival makes several decisions in that time.
const HANDLING: Duration = Duration::from_millis(20);

impl<N: Note> Instance<N> {
    pub(super) async fn append_job(&self, account: EntityId) {
        let request = AppendRequest::new("").event(CREDIT).label("account", account.key);
        let request = request.retries(u32::MAX);
        // The oracle learns from the log what was committed.
        _ = self.service.client.append(account.partition(self.service.partitions), request).await;
    }

    /// Handles jobs until the instance ends.
    pub(super) async fn work(&self) {
        let options = WorkerOptions::new(WORKER).event(CREDIT).start(WorkerStart::Beginning);
        let options = options.attempts(1_000).backoff(PAUSE / 10).max_backoff(PAUSE);
        loop {
            if let Ok(worker) = self.service.client.worker(options.clone().lease(5 * PAUSE)).await {
                join_all((0..HANDLERS).map(|_| self.handle(&worker))).await;
            }
            sleep(PAUSE).await;
        }
    }

    async fn handle(&self, worker: &Worker) {
        while let Some(job) = worker.next().await {
            let key = job.transaction().label("account").unwrap_or_default();
            let account = EntityId::parse(ACCOUNT, key).expect("a job names its account");
            let credit = Decision::on([(account, Some(3))]);
            let credit = Decision { job: Some(job.transaction().id()), ..credit };
            match self.service.decide_within(credit, Some(&job)).await {
                Answer::Staged => {
                    sleep(HANDLING).await;
                    drop(job.complete(None));
                }
                answer => drop(job.fail(format!("{answer:?}"))),
            }
        }
    }

    /// Waits until all jobs are complete.
    pub(super) async fn await_jobs(&self) {
        let status = || self.service.client.worker_status(WORKER);
        while !status().await.is_ok_and(|status| status.has_started && status.backlog == 0) {
            sleep(PAUSE).await;
        }
    }
}
