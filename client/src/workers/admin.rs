//! Lists workers and their parked jobs, and retries or discards those. No process of the worker needs to run.

use std::collections::BTreeSet;
use std::time::SystemTime;

use futures_util::StreamExt;
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::query::Query;

use super::format::{BACKLOG_CONSUMER, STATE_CONSUMER, Step};
use super::store::Store;
use super::{WorkerError, WorkerOptions};
use crate::client::Client;
use crate::error::{AppendError, FeedError};

/// A status lists at most so many parked jobs.
const LISTED: usize = 1000;
const STEPS_PER_RECORD: usize = 256;

/// A worker's state in all partitions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct WorkerStatus {
    /// The event names of its jobs.
    pub events: Vec<String>,
    /// The number of its processes. A dead process counts until a live one evicts it.
    pub processes: usize,
    /// Unfinished jobs and undelivered messages, including parked jobs.
    pub backlog: usize,
    /// Whether the backlog is too long to count, so that `backlog` is a lower bound.
    pub has_more: bool,
    /// When the oldest job of the backlog became due.
    pub oldest: Option<SystemTime>,
    /// Timers that have not fired.
    pub timers: usize,
    /// The number of parked jobs, without the later jobs that wait for them.
    pub parked: usize,
    /// The first 1,000 parked jobs.
    pub parked_jobs: Vec<ParkedJob>,
}

/// A job that has used up its attempts.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ParkedJob {
    /// The job's partition.
    pub partition: PartitionId,
    /// The job's transaction.
    pub id: TransactionId,
    /// The key whose later jobs wait.
    pub key: Option<String>,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The last attempt's error.
    pub error: String,
}

/// What to do with parked jobs. Either way, the later jobs of their keys go on afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unpark {
    /// Runs them again, with all their attempts.
    Retry,
    /// Finishes them without a result.
    Discard,
}

fn unknown(worker: &str) -> WorkerError {
    WorkerError::NotFound(format!(
        "this log has no worker {worker:?}; `waltz worker list` shows its workers"
    ))
}

impl Client {
    /// Returns the names of the log's workers.
    ///
    /// # Errors
    /// When a server does not answer in time.
    pub async fn workers(&self) -> Result<BTreeSet<String>, WorkerError> {
        let servers: BTreeSet<_> =
            self.cluster().await?.partitions.iter().filter_map(|one| one.owner).collect();
        let mut names = BTreeSet::new();
        for server in servers {
            let consumers = self.consumers(Some(server)).await?;
            names.extend(
                consumers
                    .iter()
                    .filter_map(|one| one.name.strip_prefix(BACKLOG_CONSUMER))
                    .map(str::to_owned),
            );
        }
        Ok(names)
    }

    /// Reads a worker's state from the log. The partitions need not be mounted.
    ///
    /// # Errors
    /// When there is no such worker, or its state can't be read.
    pub async fn worker_status(&self, worker: &str) -> Result<WorkerStatus, WorkerError> {
        let (options, mut total) = (WorkerOptions::new(worker), None::<WorkerStatus>);
        for partition in (0..self.partitions()).map(PartitionId) {
            let store = Store::new(self, &options, partition);
            let Some(mut queue) = store.load().await? else { continue };
            while queue.wants_scan() {
                let page = store.event_page(&queue.definition, queue.scanned, queue.mark).await?;
                queue.scan(&page.transactions, page.mark);
            }
            let status = total.get_or_insert_default();
            status.events.clone_from(&queue.definition.events);
            status.processes = status.processes.max(queue.roster.members.len());
            status.backlog += queue.unfinished();
            status.has_more |= queue.scanned < queue.mark;
            status.timers += queue.pending_timers();
            // A job whose transaction was trimmed must still be listed, so that it can be discarded.
            let unless_trimmed = |fetched| match fetched {
                Err(WorkerError::Read(FeedError::Trimmed { .. })) => Ok(None),
                fetched => fetched.map(Some),
            };
            if let Some(id) = queue.oldest()
                && let Some(oldest) = unless_trimmed(store.fetch(id).await)?
            {
                status.oldest = status.oldest.into_iter().chain(oldest.time()).min();
            }
            let mut parked: Vec<_> = queue.backlog.parked().collect();
            status.parked += parked.len();
            parked.truncate(LISTED - status.parked_jobs.len());
            let mut fetches = store.fetch_all(parked.clone());
            for id in parked {
                let transaction = fetches.next().await.map_or(Ok(None), unless_trimmed)?;
                let key = transaction.and_then(|it| queue.definition.key_of(&it).map(String::from));
                let failure = &queue.backlog.failures()[&id];
                status.parked_jobs.push(ParkedJob {
                    partition,
                    id,
                    key,
                    attempts: failure.attempts,
                    error: failure.error.clone(),
                });
            }
        }
        total.ok_or_else(|| unknown(worker))
    }

    /// Retries or discards one parked job, or all of them. Returns their number. Their partitions must be mounted.
    ///
    /// # Errors
    /// [`WorkerError::NotFound`] if there is no such worker, or the given job is not parked.
    pub async fn unpark(
        &self,
        worker: &str,
        job: Option<(PartitionId, TransactionId)>,
        action: Unpark,
    ) -> Result<usize, WorkerError> {
        let (options, mut total) = (WorkerOptions::new(worker), None);
        let step = if action == Unpark::Retry { Step::Retry } else { Step::Discard };
        let partitions =
            job.map_or(0..self.partitions(), |(PartitionId(only), _)| only..only.saturating_add(1));
        for partition in partitions.map(PartitionId) {
            let store = Store::new(self, &options, partition);
            let lock = store.name.parked_lock();
            'load: while let Some(queue) = store.load().await? {
                let (count, mut mark) = (total.get_or_insert(0), queue.mark);
                let chosen =
                    queue.backlog.parked().filter(|id| job.is_none_or(|(_, only)| only == *id));
                let steps: Vec<_> = chosen.map(step).collect();
                for steps in steps.chunks(STEPS_PER_RECORD) {
                    let request = store
                        .name
                        .progress(None, steps.to_vec())
                        .append_lock(lock)
                        .retries(u32::MAX);
                    match self
                        .append_unless(partition, request, &Query::new().lock(lock), mark)
                        .await
                    {
                        Err(AppendError::Conflict { .. }) => continue 'load,
                        appended => mark = appended?.mark(),
                    }
                    *count += steps.len();
                }
                break;
            }
        }
        match (total, job) {
            (Some(0), Some((partition, id))) => Err(WorkerError::NotFound(format!(
                "worker {worker:?} has no parked job {}/{id}",
                partition.0
            ))),
            _ => total.ok_or_else(|| unknown(worker)),
        }
    }

    /// Removes the consumers of a worker whose processes have all stopped, so that retention can trim its state.
    ///
    /// # Errors
    /// When there is no such worker, or the cluster does not answer in time.
    pub async fn remove_worker(&self, worker: &str) -> Result<(), WorkerError> {
        let mut result = Err(unknown(worker));
        for consumer in [STATE_CONSUMER, BACKLOG_CONSUMER].map(|prefix| format!("{prefix}{worker}"))
        {
            let partitions: Vec<_> = self.consumer_marks(&consumer).await?.partitions().collect();
            for partition in partitions {
                self.remove_consumer(partition, &consumer).await?;
                result = Ok(());
            }
        }
        result
    }
}
