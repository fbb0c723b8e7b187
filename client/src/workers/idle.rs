//! Waits until the workers of a log have nothing left to do, so that an application's tests need not sleep.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use waltz_protocol::id::Mark;

use super::{JobState, JobStatus, WorkerError};
use crate::connection::client::Client;
use crate::values::error::ClientError;

/// The time between two inspections of the workers.
const INTERVAL: Duration = Duration::from_millis(5);

impl Client {
    /// Waits until the log's workers have finished all jobs that are due, and this client has applied their results.
    /// That includes jobs that those results cause. It is meant for tests; `TestCluster::advance_clock` makes timers due.
    ///
    /// # Errors
    /// [`WorkerError::Unfinished`] at once if a job has failed or its worker has never started, and after `timeout` if
    /// a job is still due.
    pub async fn wait_for_jobs(&self, timeout: Duration) -> Result<(), WorkerError> {
        let mut waiting_for = "the workers' state was not read".to_owned();
        match select(pin!(self.workers_idle(&mut waiting_for)), pin!(self.pause(timeout))).await {
            Either::Left((idle, _)) => return idle,
            Either::Right((paused, _)) => paused.map_err(ClientError::from)?,
        }
        Err(WorkerError::Unfinished(format!("{waiting_for} after {timeout:?}")))
    }

    async fn workers_idle(&self, waiting_for: &mut String) -> Result<(), WorkerError> {
        loop {
            let before = self.ends().await?;
            match self.due_job().await? {
                Some(job) => *waiting_for = job,
                // Workers and partitions are read in turn, so a job may have caused another in one that was read earlier.
                None if self.ends().await? != before => {
                    "the log still grows".clone_into(waiting_for)
                }
                None => {
                    "the results of the jobs are not applied".clone_into(waiting_for);
                    return Ok(self.flush().await?);
                }
            }
            self.pause(INTERVAL).await.map_err(ClientError::from)?;
        }
    }

    async fn ends(&self) -> Result<Vec<Mark>, WorkerError> {
        let mut ends = Vec::new();
        for partition in self.all_partitions().await? {
            ends.push(self.end_of(partition).await?);
        }
        Ok(ends)
    }

    /// Describes a job that is due, if there is one.
    async fn due_job(&self) -> Result<Option<String>, WorkerError> {
        let mut due = None;
        for worker in self.workers().await? {
            // Failed jobs are listed before waiting ones, and pending timers last.
            let jobs = self.worker_jobs(&worker, None, 1).await?;
            let Some(JobStatus { partition, id, state, error, .. }) = jobs.first() else {
                continue;
            };
            let job = format!("job {}/{id} of worker {worker:?}", partition.0);
            if let Some(error) = error {
                return Err(WorkerError::Unfinished(format!("{job} has failed: {error}")));
            }
            if *state == JobState::Scheduled {
                continue;
            }
            if !self.worker_status(&worker).await?.has_started {
                return Err(WorkerError::Unfinished(format!(
                    "{job} is due, but no process has started that worker"
                )));
            }
            due = Some(format!("{job} is still {state}"));
        }
        Ok(due)
    }
}
