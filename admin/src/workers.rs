//! The state of a log's workers, as commands and HTTP report it.

use std::str::FromStr;

use serde::Serialize;
use waltz_client::workers::{ParkedJob, WorkerError};
use waltz_client::{Client, PartitionId, TransactionId};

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

/// One parked job, or all.
#[derive(Debug, Clone, Copy)]
pub struct JobChoice(pub Option<(PartitionId, TransactionId)>);

impl FromStr for JobChoice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let job = text.split_once('/').and_then(|(partition, id)| {
            Some((PartitionId(partition.parse().ok()?), TransactionId(id.parse().ok()?)))
        });
        if job.is_some() || text == "all" {
            Ok(Self(job))
        } else {
            Err("write a job as PARTITION/ID, such as 0/17, or `all`")
        }
    }
}

pub async fn describe(client: &Client, name: &str) -> Result<WorkerLine, WorkerError> {
    let status = client.worker_status(name).await?;
    let line = |ParkedJob { partition, id, key, attempts, error, .. }| ParkedLine {
        job: format!("{}/{id}", partition.0),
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
        age_seconds: status
            .oldest
            .and_then(|time| time.elapsed().ok())
            .map_or(0, |age| age.as_secs()),
        timers: status.timers,
        parked: status.parked,
        parked_jobs: status.parked_jobs.into_iter().map(line).collect(),
        error: None,
    })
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
