//! The callers that run heavy searches. They have a client and a thread of their own, as another tenant would, so
//! that decoding their pages does not hold up the measured caller.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use anyhow::Context;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use waltz_admin::command::connect::connect;
use waltz_client::{Client, ClientConfig, HistoryOptions, Mark, NoDatabase, PartitionId, Query};

use super::EVENT;

/// Callers that search a log whenever they are started.
pub(super) struct Searchers {
    client: Client,
    runtime: Handle,
    partitions: u32,
    callers: u32,
    /// Dropping it ends the thread.
    _alive: oneshot::Sender<()>,
}

/// What the callers of one turn share.
#[derive(Default)]
struct Progress {
    is_stopped: AtomicBool,
    found: AtomicU64,
    /// Notified whenever a search returns.
    answered: Notify,
}

/// The callers while they search.
pub(super) struct Running {
    tasks: JoinSet<anyhow::Result<()>>,
    progress: Arc<Progress>,
    began: Instant,
}

impl Searchers {
    pub(super) async fn connect(
        config: ClientConfig,
        partitions: u32,
        callers: u32,
    ) -> anyhow::Result<Self> {
        let (alive, dropped) = oneshot::channel();
        let (started, handle) = oneshot::channel();
        let work = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = started.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(dropped);
            }
            Err(error) => _ = started.send(Err(error)),
        };
        let failed = "could not start the thread of the searches";
        std::thread::Builder::new().name("searchers".into()).spawn(work).context(failed)?;
        let runtime: Handle = handle.await?.context(failed)?;
        let client = runtime.spawn(connect(config, NoDatabase::newest())).await??;
        Ok(Self { client, runtime, partitions, callers, _alive: alive })
    }

    /// Starts all callers, and returns once the first search has returned.
    pub(super) async fn start(&self) -> anyhow::Result<Running> {
        let mut tasks = JoinSet::new();
        let progress = Arc::<Progress>::default();
        let began = Instant::now();
        for caller in 0..self.callers {
            let partition = PartitionId(caller % self.partitions);
            tasks.spawn_on(search(self.client.clone(), partition, progress.clone()), &self.runtime);
        }
        tokio::select! {
            () = progress.answered.notified() => {}
            Some(failed) = tasks.join_next() => failed??,
        }
        Ok(Running { tasks, progress, began })
    }

    pub(super) async fn close(self) {
        self.client.close().await;
    }
}

impl Running {
    /// Waits for the searches in flight. Returns how many events a second were found until this call.
    pub(super) async fn stop(self) -> anyhow::Result<f64> {
        self.progress.is_stopped.store(true, Ordering::Relaxed);
        let found = self.progress.found.load(Ordering::Relaxed);
        let rate = found as f64 / self.began.elapsed().as_secs_f64();
        self.tasks.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;
        Ok(rate)
    }
}

/// Reads all events of a partition page by page, again and again.
async fn search(
    client: Client,
    partition: PartitionId,
    progress: Arc<Progress>,
) -> anyhow::Result<()> {
    let query = Query::new().event(EVENT);
    let mut after = Mark::NONE;
    while !progress.is_stopped.load(Ordering::Relaxed) {
        let options = HistoryOptions::new().after(after).partial();
        let page = client.history_with(partition, &query, options).await;
        let page = page.context("a search failed")?;
        after = if page.mark < page.newest { page.mark } else { Mark::NONE };
        progress.found.fetch_add(page.transactions.len() as u64, Ordering::Relaxed);
        progress.answered.notify_one();
    }
    Ok(())
}
