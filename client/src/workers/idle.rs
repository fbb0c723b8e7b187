//! Waits until the workers of a log have nothing left to do, so that an application's tests need not sleep.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use waltz_protocol::id::Mark;

use super::status::Inspected;
use super::{JobState, JobStatus, WorkerError, WorkerOptions};
use crate::connection::client::Client;
use crate::values::error::ClientError;

/// The time between two inspections of the workers.
const INTERVAL: Duration = Duration::from_millis(5);

/// How [`Client::wait_for_jobs_with`] treats a job that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum JobFailures {
    /// Ends the wait with an error.
    #[default]
    Raise,
    /// Returns the job, without waiting for its retries or for the later jobs of its key.
    Return,
    /// Waits for the job's retries, and returns the job if it gets parked. Advancing the clock does not shorten backoffs.
    Retry,
}

/// A job that has failed and is not finished.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedJob {
    /// The name of its worker.
    pub worker: String,
    /// The job, with its attempts and its last error.
    pub job: JobStatus,
}

/// The result of one inspection of all workers.
#[derive(Default)]
struct Unfinished {
    /// Describes a job that has to be waited for.
    due: Option<String>,
    failed: Vec<FailedJob>,
}

impl Client {
    /// Waits until the log's workers have finished all jobs that are due, and this client has applied their results.
    /// That includes jobs that those results cause. It is meant for tests; `TestCluster::advance_clock` makes timers due.
    ///
    /// # Errors
    /// [`WorkerError::Unfinished`] at once if a job has failed or its worker has never started, and after `timeout` if
    /// a job is still due.
    pub async fn wait_for_jobs(&self, timeout: Duration) -> Result<(), WorkerError> {
        self.wait_for_jobs_with(timeout, JobFailures::Raise).await.map(drop)
    }

    /// Like [`Self::wait_for_jobs`], for a test that expects failures. Returns the jobs that have failed and are not finished.
    ///
    /// # Errors
    /// As [`Self::wait_for_jobs`], except that `failures` decides about failed jobs.
    pub async fn wait_for_jobs_with(
        &self,
        timeout: Duration,
        failures: JobFailures,
    ) -> Result<Vec<FailedJob>, WorkerError> {
        let mut waiting_for = "the workers' state was not read".to_owned();
        match select(pin!(self.workers_idle(failures, &mut waiting_for)), pin!(self.pause(timeout)))
            .await
        {
            Either::Left((idle, _)) => return idle,
            Either::Right((paused, _)) => paused.map_err(ClientError::from)?,
        }
        Err(WorkerError::Unfinished(format!("{waiting_for} after {timeout:?}")))
    }

    async fn workers_idle(
        &self,
        failures: JobFailures,
        waiting_for: &mut String,
    ) -> Result<Vec<FailedJob>, WorkerError> {
        loop {
            let before = self.ends().await?;
            let Unfinished { due, failed } = self.unfinished_jobs(failures).await?;
            match due {
                Some(job) => *waiting_for = job,
                // Workers and partitions are read in turn, so a job may have caused another in one that was read earlier.
                None if self.ends().await? != before => {
                    "the log still grows".clone_into(waiting_for)
                }
                None => {
                    "the results of the jobs are not applied".clone_into(waiting_for);
                    self.flush().await?;
                    return Ok(failed);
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

    async fn unfinished_jobs(&self, failures: JobFailures) -> Result<Unfinished, WorkerError> {
        let mut unfinished = Unfinished::default();
        for worker in self.workers().await? {
            let options = WorkerOptions::new(&worker);
            let mut has_started = false;
            let mut first_due = None;
            for partition in self.all_partitions().await? {
                let Some(inspected) = Inspected::read(self, &options, partition).await? else {
                    continue;
                };
                has_started |= inspected.has_started;
                let (mut failed, due) = failed_and_due(&inspected, failures);
                first_due = first_due.or(due);
                inspected.describe(&mut failed).await?;
                if let Some(job @ JobStatus { error: Some(error), .. }) = failed.first()
                    && failures == JobFailures::Raise
                {
                    let job = name_of(job, &worker);
                    return Err(WorkerError::Unfinished(format!("{job} has failed: {error}")));
                }
                unfinished.failed.extend(
                    failed.into_iter().map(|job| FailedJob { worker: worker.clone(), job }),
                );
            }
            let Some(due) = first_due else { continue };
            let job = name_of(&due, &worker);
            if !has_started {
                return Err(WorkerError::Unfinished(format!(
                    "{job} is due, but no process has started that worker"
                )));
            }
            unfinished.due = Some(format!("{job} is still {}", due.state));
        }
        Ok(unfinished)
    }
}

fn name_of(job: &JobStatus, worker: &str) -> String {
    format!("job {}/{} of worker {worker:?}", job.partition.0, job.id)
}

/// Returns a partition's failed jobs that are not waited for, and a job that is. A waiting job is left out, because the
/// job that it waits for decides.
fn failed_and_due(
    inspected: &Inspected<'_>,
    failures: JobFailures,
) -> (Vec<JobStatus>, Option<JobStatus>) {
    let jobs = inspected
        .jobs()
        .filter(|job| !matches!(job.state, JobState::Scheduled | JobState::Waiting));
    let (failed, due): (Vec<_>, Vec<_>) = jobs.partition(|job| match failures {
        JobFailures::Raise | JobFailures::Return => job.error.is_some(),
        JobFailures::Retry => job.state == JobState::Parked,
    });
    (failed, due.into_iter().min_by_key(|job| job.state))
}
