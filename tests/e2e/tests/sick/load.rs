//! A light, paced load of appends, reads and timers on every partition.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::ensure;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use waltz_client::workers::{Timer, WorkerOptions};
use waltz_client::{AppendRequest, Client, FeedOptions, Mark, PartitionId, TransactionId};

use crate::cluster::PARTITIONS;
use crate::until;

/// The pause between an answer and the next append to that partition. So a slow server lowers the rate.
const APPEND_PAUSE: Duration = Duration::from_millis(100);
/// The same for reads, and for setting timers.
const ROUND_PAUSE: Duration = Duration::from_secs(3);
/// A replay reads this many transactions, which is more than a server's cache holds.
const REPLAYED: u64 = 20;
static RECORD: [u8; 256] = [b'x'; 256];
const WORKER: &str = "timers";

/// When the operations of one kind succeeded in one partition, in ascending order.
#[derive(Clone, Default)]
pub(crate) struct Successes(Arc<Mutex<Vec<Instant>>>);

impl Successes {
    fn record(&self) {
        self.0.lock().unwrap().push(Instant::now());
    }

    fn between(&self, from: Instant, to: Instant) -> Vec<Instant> {
        self.0.lock().unwrap().iter().copied().filter(|time| (from..to).contains(time)).collect()
    }

    /// Successes per second.
    pub(crate) fn rate(&self, from: Instant, to: Instant) -> f64 {
        self.between(from, to).len() as f64 / (to - from).as_secs_f64()
    }

    /// The longest time without a success.
    pub(crate) fn longest_gap(&self, from: Instant, to: Instant) -> Duration {
        let times = [vec![from], self.between(from, to), vec![to]].concat();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }
}

/// Runs until it is dropped.
#[derive(Default)]
pub(crate) struct Load {
    pub(crate) appends: [Successes; PARTITIONS as usize],
    pub(crate) reads: [Successes; PARTITIONS as usize],
    pub(crate) timers: [Successes; PARTITIONS as usize],
    tasks: JoinSet<()>,
}

impl Load {
    pub(crate) async fn start(client: &Client) -> anyhow::Result<Self> {
        let mut load = Self::default();
        let worker = until(async || Ok(client.worker(WorkerOptions::new(WORKER)).await?)).await?;
        let timers = load.timers.clone();
        load.tasks.spawn(async move {
            worker
                .run(8, async move |job| {
                    timers[job.transaction().partition().0 as usize].record();
                    Ok(None)
                })
                .await;
        });
        for index in 0..PARTITIONS as usize {
            let client = client.clone();
            let partition = PartitionId(index as u32);
            let appends = load.appends[index].clone();
            let reads = load.reads[index].clone();
            load.tasks.spawn(async move {
                let append = || async {
                    if client.append(partition, AppendRequest::new(&RECORD[..])).await.is_ok() {
                        appends.record();
                    }
                };
                let read = || async {
                    if fetch_and_replay(&client, partition).await.is_ok() {
                        reads.record();
                    }
                };
                let set_timer = || async {
                    let timer = Timer::new(WORKER, "timer").after(APPEND_PAUSE, "due");
                    // A failure shows as a timer that does not run.
                    let _ = client.append(partition, timer).await;
                };
                tokio::join!(
                    repeat(APPEND_PAUSE, append),
                    repeat(ROUND_PAUSE, read),
                    repeat(ROUND_PAUSE, set_timer)
                );
            });
        }
        Ok(load)
    }

    /// Checks that each kind of operation has succeeded in each partition since then.
    pub(crate) fn check_progress(&self, since: Instant) -> anyhow::Result<()> {
        let kinds = [("append", &self.appends), ("read", &self.reads), ("timer", &self.timers)];
        for (kind, partitions) in kinds {
            for (partition, successes) in partitions.iter().enumerate() {
                let is_stuck = successes.between(since, Instant::now()).is_empty();
                ensure!(!is_stuck, "no {kind} has succeeded in partition {partition}");
            }
        }
        Ok(())
    }
}

async fn repeat<F: Future<Output = ()>>(pause: Duration, operation: impl Fn() -> F) {
    loop {
        operation().await;
        sleep(pause).await;
    }
}

async fn fetch_and_replay(client: &Client, partition: PartitionId) -> anyhow::Result<()> {
    let end = client.high_water_mark(partition).unwrap_or(Mark::NONE).count();
    let first = TransactionId(end.saturating_sub(REPLAYED));
    client.fetch(partition, TransactionId(0)).await?;
    client.fetch(partition, first).await?;
    let mut feed = client.feed_with(partition, Mark::before(first), FeedOptions::new().until_now());
    while let Some(transaction) = feed.next().await {
        transaction?;
    }
    Ok(())
}
