//! The state of a log's workers, as commands and HTTP report it.

use std::fmt;
use std::str::FromStr;
use std::time::SystemTime;

use humantime::format_rfc3339_micros;
use serde::Serialize;
use waltz_client::workers::{JobState, JobStatus, ParkedJob, WorkerError};
use waltz_client::{Client, PartitionId, TransactionId};

/// How many jobs a listing has unless it is given a limit.
pub const DEFAULT_JOB_LIMIT: usize = 100;

/// See [`waltz_client::workers::WorkerStatus`].
#[derive(Debug, Default, Serialize)]
pub struct WorkerLine {
    pub name: String,
    pub events: Vec<String>,
    pub processes: usize,
    pub backlog: usize,
    pub has_more: bool,
    pub age_seconds: u64,
    pub timers: usize,
    pub parked: usize,
    pub parked_jobs: Vec<ParkedLine>,
    pub key: Option<String>,
    pub version: u32,
    pub needs_upgrade: bool,
    pub has_started: bool,
    pub running: usize,
    pub retrying: usize,
    pub without_key: usize,
    pub overdue_timers: usize,
    /// For how long the oldest overdue timer has been due, or 0.
    pub overdue_seconds: u64,
    /// Why the worker's state can't be read. The other fields are then empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct ParkedLine {
    /// `PARTITION/ID`
    pub job: String,
    pub key: Option<String>,
    pub attempts: u32,
    pub error: String,
}

/// See [`JobStatus`].
#[derive(Debug, Serialize)]
pub struct JobLine {
    /// `PARTITION/ID`
    pub job: String,
    pub state: String,
    pub event: Option<String>,
    pub key: Option<String>,
    pub attempts: u32,
    /// The time of the next retry, or a timer's deadline, in RFC 3339.
    pub next: Option<String>,
    pub error: Option<String>,
}

impl From<JobStatus> for JobLine {
    fn from(job: JobStatus) -> Self {
        Self {
            job: JobId(job.partition, job.id).to_string(),
            state: job.state.to_string(),
            event: job.event,
            key: job.key,
            attempts: job.attempts,
            next: job.next.map(|time| format_rfc3339_micros(time).to_string()),
            error: job.error,
        }
    }
}

/// The first jobs of a worker.
#[derive(Debug, Serialize)]
pub struct JobPage {
    pub jobs: Vec<JobLine>,
    /// Whether the limit has left jobs out.
    pub has_more: bool,
}

/// A job as operators name it: `PARTITION/ID`.
#[derive(Debug, Clone, Copy)]
pub struct JobId(pub PartitionId, pub TransactionId);

impl FromStr for JobId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let job = text.split_once('/').and_then(|(partition, id)| {
            Some(Self(PartitionId(partition.parse().ok()?), TransactionId(id.parse().ok()?)))
        });
        job.ok_or("write a job as PARTITION/ID, such as 0/17")
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0.0, self.1)
    }
}

/// One job, or all parked jobs.
#[derive(Debug, Clone, Copy)]
pub struct JobChoice(pub Option<(PartitionId, TransactionId)>);

impl FromStr for JobChoice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let job = text.parse().ok().map(|JobId(partition, id)| (partition, id));
        if job.is_some() || text == "all" {
            Ok(Self(job))
        } else {
            Err("write a job as PARTITION/ID, such as 0/17, or `all`")
        }
    }
}

fn seconds_since(time: Option<SystemTime>) -> u64 {
    time.and_then(|time| time.elapsed().ok()).map_or(0, |age| age.as_secs())
}

pub async fn describe(client: &Client, name: &str) -> Result<WorkerLine, WorkerError> {
    let status = client.worker_status(name).await?;
    let line = |ParkedJob { partition, id, key, attempts, error, .. }| ParkedLine {
        job: JobId(partition, id).to_string(),
        key,
        attempts,
        error,
    };
    Ok(WorkerLine {
        name: name.to_owned(),
        events: status.events,
        processes: status.processes,
        backlog: status.backlog,
        has_more: status.has_more,
        age_seconds: seconds_since(status.oldest),
        timers: status.timers,
        parked: status.parked,
        parked_jobs: status.parked_jobs.into_iter().map(line).collect(),
        key: status.key,
        version: status.version,
        needs_upgrade: status.needs_upgrade,
        has_started: status.has_started,
        running: status.running,
        retrying: status.retrying,
        without_key: status.without_key,
        overdue_timers: status.overdue_timers,
        overdue_seconds: seconds_since(status.oldest_overdue_timer),
        error: None,
    })
}

/// Lists up to `limit` unfinished jobs, in the order of [`Client::worker_jobs`].
pub async fn jobs(
    client: &Client,
    name: &str,
    state: Option<JobState>,
    limit: usize,
) -> Result<JobPage, WorkerError> {
    let jobs = client.worker_jobs(name, state, limit.saturating_add(1)).await?;
    let has_more = jobs.len() > limit;
    Ok(JobPage { jobs: jobs.into_iter().take(limit).map(JobLine::from).collect(), has_more })
}

/// Describes all workers. One whose state is damaged does not hide the others.
pub async fn list(client: &Client) -> Result<Vec<WorkerLine>, WorkerError> {
    let mut lines = Vec::new();
    for name in client.workers().await? {
        lines.push(match describe(client, &name).await {
            Ok(line) => line,
            Err(error) => {
                WorkerLine { name, error: Some(error.to_string()), ..WorkerLine::default() }
            }
        });
    }
    Ok(lines)
}
