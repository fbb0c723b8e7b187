//! The workers that this node runs for its callers: one for each log, name and definition, whichever token asks.
//!
//! A node has no token of its own. The workers of a log share one client, which presents the token of the caller that
//! needed it first. Every request is therefore checked for the role `writer` with its own token.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout_at};
use waltz_client::workers::{MemoryBudget, Worker, WorkerError, WorkerOptions};
use waltz_client::{Client, FeedMode, NoDatabase, PartitionState, Partitions};

use crate::http::callers::{Caller, lock};
use crate::http::refusal::Refusal;
use crate::http::writer_check::WriterCheck;

/// The memory that all hosted workers share for their caches and backlogs.
const MEMORY_BYTES: usize = 64 << 20;
const WORKERS_PER_NODE: usize = 1024;
/// Enough for 32 workers, each of which has two definitions during a deployment.
const WORKERS_PER_LOG: usize = 64;
/// How long a worker stays open without requests and receipts. It has handed its jobs to other processes long before.
const IDLE: Duration = Duration::from_secs(30);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// How long requests wait for a new worker to load all partitions. After that they make do with those that it has.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The hosted workers of all logs.
#[derive(Debug)]
pub(super) struct Hosting {
    memory: MemoryBudget,
    worker_permits: Arc<Semaphore>,
    logs: Mutex<HashMap<String, Arc<HostedLog>>>,
}

/// The shared client of one log, and its workers.
#[derive(Debug, Default)]
struct HostedLog {
    /// Unlike a caller's client, it mounts all partitions and receives their data. Empty while it connects.
    client: OnceCell<Client>,
    writer_check: WriterCheck,
    workers: Mutex<Vec<WorkerSlot>>,
}

#[derive(Debug)]
struct WorkerSlot {
    used: Instant,
    hosted: Arc<HostedWorker>,
}

/// A running worker. Requests and receipts keep it alive, and it stops when the last reference is dropped.
#[derive(Debug)]
pub(super) struct HostedWorker {
    pub(super) worker: Worker,
    pub(super) client: Client,
    options: WorkerOptions,
    open_deadline: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Hosting {
    /// Also starts the task that closes idle workers and lost clients.
    pub(super) fn start() -> Arc<Self> {
        let hosting = Arc::new(Self {
            memory: MemoryBudget::new(MEMORY_BYTES),
            worker_permits: Arc::new(Semaphore::new(WORKERS_PER_NODE)),
            logs: Mutex::default(),
        });
        let weak = Arc::downgrade(&hosting);
        tokio::spawn(async move {
            while weak.upgrade().inspect(|hosting| hosting.sweep()).is_some() {
                sleep(SWEEP_INTERVAL).await;
            }
        });
        hosting
    }

    /// Returns a client that mounts all partitions of the caller's log.
    ///
    /// # Errors
    /// When the caller is not a writer of that log, or the cluster is not reached.
    pub(super) async fn client(&self, caller: &Caller) -> Result<Client, Refusal> {
        Ok(self.log(caller).await?.1)
    }

    /// Returns the worker that has the definition of `options`, and starts it with them if there is none.
    ///
    /// # Errors
    /// As [`Self::client`], or when the options are invalid or the node has too many workers.
    pub(super) async fn worker(
        &self,
        caller: &Caller,
        options: &WorkerOptions,
    ) -> Result<Arc<HostedWorker>, Refusal> {
        let (log, client) = self.log(caller).await?;
        let mut workers = lock(&log.workers);
        let now = Instant::now();
        if let Some(slot) =
            workers.iter_mut().find(|slot| slot.hosted.options.has_definition_of(options))
        {
            slot.used = now;
            return Ok(slot.hosted.clone());
        }
        let permit = self.worker_permits.clone().try_acquire_owned().ok();
        let Some(permit) = permit.filter(|_| workers.len() < WORKERS_PER_LOG) else {
            return Err(Refusal::busy(format_args!(
                "this node runs its limit of {WORKERS_PER_LOG} workers for one log or {WORKERS_PER_NODE} in all, \
                 and each definition of a worker counts; try again later, or ask another node"
            )));
        };
        let hosted = Arc::new(HostedWorker {
            worker: client
                .start_worker(options.clone().memory(self.memory.clone()).remote_handlers())?,
            client,
            options: options.clone(),
            open_deadline: now + OPEN_TIMEOUT,
            _permit: permit,
        });
        workers.push(WorkerSlot { used: now, hosted: hosted.clone() });
        Ok(hosted)
    }

    /// Forgets a worker that can't be opened, so that the next request starts it with its own options.
    pub(super) fn remove(&self, caller: &Caller, hosted: &Arc<HostedWorker>) {
        if let Some(log) = lock(&self.logs).get(&caller.name) {
            lock(&log.workers).retain(|slot| !Arc::ptr_eq(&slot.hosted, hosted));
        }
    }

    /// Checks the caller's role, and returns its log with the shared client. A client that can no longer write is
    /// replaced by one with the caller's token.
    async fn log(&self, caller: &Caller) -> Result<(Arc<HostedLog>, Client), Refusal> {
        caller.require_writer().await?;
        let entry = || lock(&self.logs).entry(caller.name.clone()).or_default().clone();
        let mut log = entry();
        if log.is_lost() || log.is_denied().await {
            lock(&self.logs).retain(|_, other| !Arc::ptr_eq(other, &log));
            log.stop_workers();
            log = entry();
        }
        let connect = || {
            let config = caller.config.clone().partitions(Partitions::All).feed(FeedMode::Records);
            Client::connect(config, NoDatabase::newest())
        };
        let client = log.client.get_or_try_init(connect).await?.clone();
        Ok((log, client))
    }

    fn sweep(&self) {
        let now = Instant::now();
        lock(&self.logs).retain(|_, log| {
            if log.is_lost() {
                log.stop_workers();
                return false;
            }
            let mut workers = lock(&log.workers);
            workers.retain_mut(|slot| {
                if Arc::strong_count(&slot.hosted) > 1 {
                    slot.used = now;
                }
                now - slot.used < IDLE
            });
            !workers.is_empty() || Arc::strong_count(log) > 1
        });
    }
}

impl HostedLog {
    /// Whether the client's token was revoked, its log was deleted or renamed, or a partition has forked.
    fn is_lost(&self) -> bool {
        self.client.get().is_some_and(|client| {
            client.is_spent()
                || client.health().partitions.values().any(|one| one.state == PartitionState::Ended)
        })
    }

    /// Whether the client's token has lost the role `writer`. A reader stays connected, so only a request tells.
    async fn is_denied(&self) -> bool {
        let Some(client) = self.client.get() else { return false };
        let refusal = self.writer_check.run(client).await.err();
        client.is_spent() || refusal.is_some_and(|refusal| refusal.status == StatusCode::FORBIDDEN)
    }

    /// The workers take no more jobs. Their receipts stay valid in the partitions that the client can still write to.
    fn stop_workers(&self) {
        lock(&self.workers).drain(..).for_each(|slot| slot.hosted.worker.stop());
    }
}

impl HostedWorker {
    /// Waits until all partitions are loaded, or one of them is taking too long or has failed.
    ///
    /// # Errors
    /// When waiting can't help in any partition, as with a definition that the log refuses.
    pub(super) async fn opened(&self) -> Result<(), WorkerError> {
        let is_everywhere = || self.worker.problems().len() >= self.client.partitions() as usize;
        match timeout_at(self.open_deadline, self.worker.opened()).await {
            Ok(Err(error @ WorkerError::Invalid(_))) => Err(error),
            Ok(Err(error)) if error.is_permanent() && is_everywhere() => Err(error),
            _ => Ok(()),
        }
    }
}
