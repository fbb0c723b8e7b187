//! Workers run a handler for each matching event, due [`Timer`] and [`message`]. A handler runs at least once, and its
//! result is committed exactly once. All state is in the log.
//!
//! ```
//! use waltz_client::workers::{WorkerError, WorkerOptions};
//! use waltz_client::errors::CallbackError;
//! use waltz_client::{AppendRequest, Client};
//!
//! # async fn charge(order: &[u8], idempotency_key: &str) -> Result<String, CallbackError> { Ok(String::new()) }
//! # async fn example(client: Client) -> Result<(), WorkerError> {
//! let worker = client.worker(WorkerOptions::new("charge").event("order.placed").key("customer")).await?;
//! worker.run(8, async |job| {
//!     let receipt = charge(job.data(), &job.id()).await?;
//!     Ok(Some(AppendRequest::new(receipt).event("order.paid")))
//! }).await;
//! # Ok(())
//! # }
//! ```

// The rules are in the crate `waltz-workers`. This module has the public API and drives its machine: `engine` steps it,
// `task` does a partition's I/O, and `handle` connects an attempt with its handler. They reach the cluster and the clock
// only through a client, so the simulator runs them unchanged.
mod admin;
mod bookkeeping;
mod budget;
pub(crate) mod chains;
mod closing;
mod companion;
pub(crate) mod convert;
mod decoded_envelope;
mod engine;
pub(crate) mod entity_jobs;
mod error;
mod error_texts;
mod gauges;
mod handle;
mod idle;
mod job;
mod listing;
mod liveness;
#[cfg(test)]
mod old_format_tests;
mod opening;
pub(crate) mod options;
mod registry;
mod relay;
mod removal;
mod requests;
mod start;
mod status;
mod store;
mod submission;
mod subscription;
mod supervisor;
mod task;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub use admin::Unpark;
pub use bookkeeping::{Bookkeeping, BookkeepingEntry};
pub use budget::MemoryBudget;
#[doc(hidden)]
pub use decoded_envelope::{DecodedEnvelope, EnvelopePurpose};
use engine::{Engine, StopOnDrop};
#[doc(hidden)]
pub use error::UnreadableChange;
pub use error::{Exhaustion, FinalFailure, JobError, WorkerError};
use futures_util::future::join_all;
use handle::AttemptHandle;
pub use idle::{FailedJob, JobFailures};
pub use job::{Completion, Job};
pub use options::{WorkerOptions, WorkerStart};
pub use requests::{Envelope, Timer, message};
pub use status::{JobState, JobStatus, ParkedJob, WorkerStatus};
use tracing::Instrument;
use waltz_protocol::id::PartitionId;
use waltz_protocol::time::Time;
use waltz_workers::{Input, Reply};

use crate::connection::client::Client;
use crate::values::context::AppendRequest;
use crate::values::error::{CallbackError, ClientError};

/// One process's share of a worker. Created by [`Client::worker`]. If all clones are dropped without [`Self::close`],
/// other processes take over after the lease.
#[derive(Clone)]
pub struct Worker(Arc<StopOnDrop>);

impl Client {
    /// Opens a worker in all partitions that this client mounts, and creates it if it is new. The process gets a share
    /// of the jobs once it asks for one.
    ///
    /// If some partitions don't answer for 3 s, the worker opens without them, and lists them in [`Worker::problems`]
    /// until they are back. A change of the definition needs all partitions, and so does a new worker that has events and
    /// no [`WorkerOptions::start`]. A new worker that starts at the end needs partition 0.
    ///
    /// A job starts only after this client's callbacks have applied its transaction. The database integrations pass
    /// over the worker's bookkeeping. Custom callbacks get it, and have to skip it.
    ///
    /// # Errors
    /// When the options are invalid or conflict with the recorded definition, a new worker without
    /// [`WorkerOptions::start`] already has events in the log, or the cluster refuses the worker. Other
    /// errors are retried for the client's [`connect_timeout`](crate::ClientConfig::connect_timeout).
    pub async fn worker(&self, options: WorkerOptions) -> Result<Worker, WorkerError> {
        let worker = self.start_worker(options)?;
        worker.opened().await?;
        Ok(worker)
    }

    /// Like [`Self::worker`], without waiting for [`Worker::opened`].
    #[doc(hidden)]
    pub fn start_worker(&self, options: WorkerOptions) -> Result<Worker, WorkerError> {
        options.check()?;
        if options.definition.selection.lets_erasures_overtake() {
            let text = "the worker has no key, so an erasure can overtake the person's earlier jobs; key it by the person's id";
            tracing::warn!(worker = options.name, "{text}");
        }
        Ok(Worker(Arc::new(StopOnDrop(supervisor::start(self.clone(), options)))))
    }
}

impl Worker {
    fn engine(&self) -> &Arc<Engine> {
        &self.0.0
    }

    /// Waits until the available partitions are loaded. The worker keeps trying after an error.
    #[doc(hidden)]
    pub async fn opened(&self) -> Result<(), WorkerError> {
        let client = &self.engine().client;
        let began = client.clock().now();
        let is_final = |(error, time): &&(WorkerError, Time)| {
            error.is_permanent() || time.since(began) >= client.connect_timeout
        };
        let opened = self.engine().wait_for(|state| {
            let is_refused = state.problems.values().any(|(error, _)| error.is_permanent());
            let machine = state.machine();
            if machine.is_closing() {
                Some(Err(ClientError::Closed.into()))
            } else if machine.mounted_partitions().is_empty() {
                let text = "a worker needs a client that mounts partitions";
                Some(Err(WorkerError::Invalid(text.to_owned())))
            } else if machine.is_open() && !is_refused {
                Some(Ok(()))
            } else {
                state.problems.values().find(is_final).map(|(error, _)| Err(error.clone()))
            }
        });
        opened.await.inspect(|()| self.engine().state().has_opened = true)
    }

    /// How many partitions can hand out jobs.
    #[doc(hidden)]
    pub fn loaded_partitions(&self) -> usize {
        self.engine().state().machine().loaded_partitions()
    }

    /// Waits for a job. Returns `None` once the worker or its client is closed. Any number of tasks may call this, and
    /// it is cancel safe.
    pub async fn next(&self) -> Option<Job> {
        self.next_with(&self.engine().options).await
    }

    /// Like [`Self::next`], with the attempts, backoff and timeout of other options.
    #[doc(hidden)]
    pub async fn next_with(&self, options: &WorkerOptions) -> Option<Job> {
        let engine = self.engine();
        let policy = options.policy;
        let mut waiting = None;
        loop {
            let offered = engine.jobs.notified();
            let Some(Reply::Taken { attempt, job, start }) = engine.step(Input::Take(policy))
            else {
                if engine.state().machine().is_closing() {
                    return None;
                }
                waiting.get_or_insert_with(|| Taker::new(engine));
                offered.await;
                continue;
            };
            // There may be a job for the next caller too.
            engine.jobs.notify_one();
            let handle = AttemptHandle::new(engine.clone(), attempt, job, policy.timeout);
            if let Some(job) = handle.start(start).await {
                return Some(job);
            }
        }
    }

    /// Runs up to `concurrency` handlers at a time in the calling task, until the worker or its client is closed. A
    /// handler returns the result for [`Job::complete`], or an error for [`Job::fail_with`]. It is dropped at its timeout.
    ///
    /// Dropping this future, as a shutdown does, gives up the running jobs. They run again, and no attempt is counted.
    pub async fn run(
        &self,
        concurrency: usize,
        handler: impl AsyncFn(&Job) -> Result<Option<AppendRequest>, CallbackError>,
    ) {
        let work = |_| async {
            while let Some(job) = self.next_cancellable(&self.engine().options).await {
                let handled = job.handler.run(handler(&job)).instrument(job.span());
                let ended = self.engine().client.clock().timeout(self.timeout(), handled).await;
                end_attempt(job, ended);
            }
        };
        join_all((0..concurrency.max(1)).map(work)).await;
    }

    /// Like [`Self::run`], but a job whose attempts are used up is not parked. `on_exhausted` runs in place of the handler,
    /// and what it returns or decides is committed exactly once, with the job's completion. If it fails, it runs again
    /// after a backoff, unless its error is a [`FinalFailure`], which parks the job.
    pub async fn run_with(
        &self,
        concurrency: usize,
        handler: impl AsyncFn(&Job) -> Result<Option<AppendRequest>, CallbackError>,
        on_exhausted: impl AsyncFn(&Job, &Exhaustion) -> Result<Option<AppendRequest>, CallbackError>,
    ) {
        let options = self.engine().options.clone().hand_out_exhausted();
        // An async closure that chose between the two functions would keep this future from being `Send`.
        let work = |_| async {
            while let Some(job) = self.next_cancellable(&options).await {
                let handled = async {
                    match job.exhaustion() {
                        Some(exhaustion) => on_exhausted(&job, exhaustion).await,
                        None => handler(&job).await,
                    }
                };
                let handled = job.handler.run(handled).instrument(job.span());
                let ended = self.engine().client.clock().timeout(self.timeout(), handled).await;
                end_attempt(job, ended);
            }
        };
        join_all((0..concurrency.max(1)).map(work)).await;
    }

    /// Waits for a job that is given back if it is dropped before [`end_attempt`].
    async fn next_cancellable(&self, options: &WorkerOptions) -> Option<Job> {
        let mut job = self.next_with(options).await?;
        job.handle.is_cancellable = true;
        Some(job)
    }

    /// Returns how long an attempt may take.
    pub fn timeout(&self) -> std::time::Duration {
        self.engine().options.policy.timeout
    }

    /// Returns how many attempts have timed out while their [`Job`] has not been ended or dropped.
    pub fn stuck(&self) -> usize {
        self.engine().state().machine().stuck(self.engine().client.clock().now()).count()
    }

    /// Waits until [`Self::stuck`] exceeds `count`, and returns it. Returns `None` once the worker is stopped.
    #[doc(hidden)]
    pub async fn more_stuck_than(&self, count: usize) -> Option<usize> {
        let clock = self.engine().client.clock();
        let exceeded =
            self.engine().wait_for(|state| match state.machine().stuck(clock.now()).count() {
                _ if state.machine().is_closing() => Some(None),
                stuck => (stuck > count).then_some(Some(stuck)),
            });
        exceeded.await
    }

    /// Returns the errors that currently block this process, by partition. The worker keeps trying.
    pub fn problems(&self) -> BTreeMap<PartitionId, WorkerError> {
        let isolated = self.engine().registry.isolated_job().map(|job| (job.partition, job.into()));
        let state = self.engine().state();
        let errors =
            state.problems.iter().map(|(partition, (error, _))| (*partition, error.clone()));
        isolated.into_iter().chain(errors).collect()
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Worker").field(&self.engine().options).finish()
    }
}

/// Ends an attempt with what its handler has returned, or with `None` after its timeout.
fn end_attempt(mut job: Job, ended: Option<Result<Option<AppendRequest>, CallbackError>>) {
    job.handle.is_cancellable = false;
    match ended {
        // The machine fails and logs an attempt that has timed out.
        None => {}
        Some(Ok(result)) => drop(job.complete(result)),
        // The machine logs the first of these for each job.
        Some(Err(error)) if error::is_unreadable(&error) => drop(job.fail_with(error)),
        Some(Err(error)) => {
            tracing::warn!(job = job.id(), attempt = job.attempt(), %error, "a job has failed");
            drop(job.fail_with(error));
        }
    }
}

/// Counts a caller that waits for a job.
struct Taker<'a>(&'a Engine);

impl<'a> Taker<'a> {
    fn new(engine: &'a Engine) -> Self {
        engine.step(Input::CallerWaits);
        Self(engine)
    }
}

impl Drop for Taker<'_> {
    fn drop(&mut self) {
        self.0.step(Input::CallerLeft);
    }
}
