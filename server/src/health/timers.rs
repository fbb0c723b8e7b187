//! Looks for overdue timers in the partitions that this process serves. A worker without a running process exports no
//! metrics, so the node reads the worker's state from the log, as a client.
//!
//! A scrape gets the result of the last check, and starts the next check if it is due. A node that is not scraped, or that
//! has no workers, reads nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Builder;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;
use waltz_client::{Client, ClientConfig, NoDatabase, PartitionId};
use waltz_core::diagnostics::measure::Measurements;

use crate::metrics::TimerDelays;

/// The pause after a check is this many times as long as the check, within the two bounds.
const PAUSE_FACTOR: u32 = 20;
const SHORTEST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(600);
/// The time for reading one worker in one partition.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Partitions and their workers, by the name of their log.
type Workers = BTreeMap<String, Vec<(PartitionId, String)>>;

#[derive(Debug)]
pub(super) struct TimerChecks {
    config: ClientConfig,
    /// When the next check is due. A running check holds the lock.
    due: Arc<Mutex<Instant>>,
    delays: watch::Sender<Arc<TimerDelays>>,
}

impl TimerChecks {
    pub(super) fn new(config: ClientConfig) -> Self {
        Self { config, due: Arc::new(Mutex::new(Instant::now())), delays: watch::Sender::default() }
    }

    /// Returns the last result, and starts a check of these shards if one is due.
    pub(super) fn poll<'a>(
        &self,
        shards: impl Iterator<Item = &'a Measurements>,
    ) -> Arc<TimerDelays> {
        if let Ok(mut due) = self.due.clone().try_lock_owned()
            && *due <= Instant::now()
        {
            let workers = workers_of(shards);
            let config = self.config.clone();
            let delays = self.delays.clone();
            if workers.is_empty() {
                delays.send_replace(Arc::default());
            } else {
                // Decoding a large checkpoint must not delay the liveness probe, which this thread answers.
                tokio::task::spawn_blocking(move || {
                    let began = Instant::now();
                    delays.send_replace(Arc::new(check(&config, &workers)));
                    *due = Instant::now()
                        + (began.elapsed() * PAUSE_FACTOR).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
                });
            }
        }
        self.delays.borrow().clone()
    }
}

fn workers_of<'a>(shards: impl Iterator<Item = &'a Measurements>) -> Workers {
    let mut workers = Workers::new();
    for shard in shards {
        for served in &shard.partitions {
            for name in
                served.consumers.iter().filter_map(|(name, _)| name.strip_prefix("worker-state."))
            {
                let log = shard.names.log(served.partition.log());
                workers.entry(log).or_default().push((served.partition, name.to_owned()));
            }
        }
    }
    workers
}

fn check(config: &ClientConfig, workers: &Workers) -> TimerDelays {
    let mut delays = workers.values().flatten().map(|worker| (worker.clone(), None)).collect();
    for (log, workers) in workers {
        let checking = check_log(config.clone().log(log), workers, &mut delays);
        let runtime = Builder::new_current_thread().enable_all().build();
        if let Err(error) =
            runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(checking))
        {
            tracing::warn!("can't check log {log} for overdue timers: {error:#}");
        }
    }
    delays
}

/// Checks all workers, even if some fail, and returns the last error.
async fn check_log(
    config: ClientConfig,
    workers: &[(PartitionId, String)],
    delays: &mut TimerDelays,
) -> anyhow::Result<()> {
    let client = Client::connect(config, NoDatabase::newest()).await?;
    let mut result = Ok(());
    for (partition, worker) in workers {
        match delay_of(&client, partition.within_log(), worker).await {
            Ok(delay) => _ = delays.insert((*partition, worker.clone()), Some(delay)),
            Err(error) => result = Err(error.context(format!("could not read worker {worker}"))),
        }
    }
    client.close().await;
    result
}

async fn delay_of(
    client: &Client,
    partition: PartitionId,
    worker: &str,
) -> anyhow::Result<Duration> {
    let status = timeout(READ_TIMEOUT, client.worker_status_in(worker, partition)).await??;
    Ok(status.oldest_overdue_timer.and_then(|deadline| deadline.elapsed().ok()).unwrap_or_default())
}
