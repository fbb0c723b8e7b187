//! The test service of one log: submits transactions to every partition and records their outcomes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use waltz_bench::checked::{Lane, Ledger, Load, Name, Told};
use waltz_client::errors::FeedError;
use waltz_client::{
    Client, ClientConfig, FeedOptions, HistoryOptions, Mark, PartitionId, Query, Transaction,
};

use crate::database::Database;
use crate::{TIMEOUT, until};

/// Submissions in flight in each partition.
const LANES: u32 = 2;
/// So few that they conflict.
const COUNTERS: u32 = 3;
const DATA_BYTES: usize = 100;
/// Between two submissions of a lane.
const PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Service {
    /// The header of its transactions. No other service has it.
    header: u32,
    pub(crate) partitions: u32,
    pub(crate) database: Database,
    told: Arc<Mutex<Vec<(Name, Told)>>>,
    /// How many lanes it has had.
    lanes: u64,
    running: Option<Running>,
}

struct Running {
    client: Client,
    lanes: JoinSet<()>,
    is_over: Arc<AtomicBool>,
}

impl Service {
    pub(crate) fn new(header: u32, partitions: u32) -> Self {
        let (database, told) = Default::default();
        Self { header, partitions, database, told, lanes: 0, running: None }
    }

    pub(crate) async fn start(&mut self, config: ClientConfig) -> anyhow::Result<()> {
        assert!(self.running.is_none(), "one client applies to its database");
        let database = self.database.clone();
        let client = Client::connect(config, database.clone()).await?;
        let load = Arc::new(Load::new(client.clone(), database, self.header, DATA_BYTES));
        let mut lanes = JoinSet::new();
        let is_over = Arc::new(AtomicBool::new(false));
        for partition in (0..self.partitions * LANES).map(|lane| lane / LANES) {
            self.lanes += 1;
            let mut lane = Lane::new(&load, self.lanes, partition..partition + 1, 0..COUNTERS);
            let told = self.told.clone();
            let is_over = is_over.clone();
            lanes.spawn(async move {
                while !is_over.load(Ordering::Relaxed) {
                    let end = lane.submit().await;
                    told.lock().unwrap().push(end);
                    sleep(PAUSE).await;
                }
            });
        }
        self.running = Some(Running { client, lanes, is_over });
        Ok(())
    }

    /// Lets its submissions end, and closes its client.
    pub(crate) async fn stop(&mut self) -> anyhow::Result<()> {
        let Running { client, lanes, is_over } = self.running.take().expect("it runs");
        is_over.store(true, Ordering::Relaxed);
        timeout(TIMEOUT, lanes.join_all()).await.context("a submission does not end")?;
        client.close().await;
        Ok(())
    }

    /// Waits until it commits in every partition.
    pub(crate) async fn until_commits(&self) -> anyhow::Result<()> {
        let before = self.told.lock().unwrap().len();
        until(async || {
            let told = &self.told.lock().unwrap()[before..];
            for partition in (0..self.partitions).map(PartitionId) {
                let is_there =
                    |told: &Told| matches!(told, Told::Committed(at) if at.0 == partition);
                let mut ends = told.iter().map(|(_, told)| told);
                let failure = ends.clone().rfind(|told| !matches!(told, Told::Committed(_)));
                ensure!(ends.any(is_there), "{partition} commits nothing; it says {failure:?}");
            }
            Ok(())
        })
        .await
    }

    /// Compares the whole log with what the service was told. The log has so many transactions of others. How many
    /// were acknowledged.
    pub(crate) async fn audit(&self, reader: &Client, foreign: u64) -> anyhow::Result<u64> {
        let ledger = Ledger::new(self.header);
        for (name, told) in self.told.lock().unwrap().iter().cloned() {
            ledger.told(name, told);
        }
        for partition in (0..self.partitions).map(PartitionId) {
            let read = timeout(TIMEOUT, ledger.read(reader, partition, async |_| Ok(()))).await;
            read.with_context(|| format!("the feed of {partition} does not end"))??;
            until(async || compare_history(reader, partition).await).await?;
        }
        let found = ledger.close();
        let wrong = [found.unsound, found.untrue].concat();
        ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
        ensure!(found.foreign == foreign, "it has {} transactions of others", found.foreign);
        Ok(found.committed)
    }
}

/// Makes sure that the history of a lock has what the feed has with it: that of the partition's last transaction.
async fn compare_history(reader: &Client, partition: PartitionId) -> anyhow::Result<()> {
    let last = HistoryOptions::new().newest_first().limit(1);
    let last = match reader.history_with(partition, &Query::new(), last).await {
        Err(FeedError::Trimmed { .. }) => return Ok(()),
        last => last?,
    };
    let locks = last.transactions.iter().flat_map(Transaction::locks);
    let Some((_, lock)) = locks.into_iter().find(|(kind, _)| kind.changes()) else { return Ok(()) };
    let query = Query::new().lock(lock);
    let options = HistoryOptions::new().upto(last.mark);
    let (after, history) = match reader.history_with(partition, &query, options.clone()).await {
        Err(FeedError::Trimmed { start, .. }) => {
            (start, reader.history_with(partition, &query, options.after(start)).await?)
        }
        history => (Mark::NONE, history?),
    };
    let options = FeedOptions::new().headers_only().until_now();
    let mut feed = reader.feed_with(partition, after, options);
    let mut fed = Vec::new();
    while let Some(transaction) = feed.next().await.transpose()? {
        if last.mark.includes(transaction.id()) && transaction.matches(&query) {
            fed.push(transaction.req_id());
        }
    }
    let found: Vec<_> = history.transactions.iter().map(Transaction::req_id).collect();
    assert_eq!(found, fed, "the history of {lock} in {partition}");
    Ok(())
}
