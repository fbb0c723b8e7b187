//! A schedule appends an event at each of its deadlines, once for all processes that declare it. [Workers](crate::workers)
//! do the real work, as jobs of that event. The event's data is its deadline in RFC 3339.
//!
//! ```
//! use waltz_client::Client;
//! use waltz_client::schedules::ScheduleOptions;
//! use waltz_client::workers::{WorkerError, WorkerOptions, WorkerStart};
//!
//! # async fn example(client: Client) -> Result<(), WorkerError> {
//! let report = client.worker(WorkerOptions::new("report").event("nightly").start(WorkerStart::End)).await?;
//! let nightly = client.schedule(ScheduleOptions::cron("nightly", "30 2 * * *").zone("Europe/Berlin")).await?;
//! report.run(1, async |_job| Ok(None)).await;
//! nightly.close().await;
//! # Ok(())
//! # }
//! ```

// The rules are in the crate `waltz-workers`. This module reaches the cluster and the clock only through a client, so the
// simulator runs it unchanged.
mod admin;
mod options;
mod store;
mod tasks;

use std::collections::BTreeMap;

pub use admin::{ScheduleAction, ScheduleState, ScheduleStatus};
pub use options::ScheduleOptions;
use tasks::Driver;
use waltz_protocol::id::PartitionId;
#[doc(hidden)]
pub use waltz_workers::schedules::format::TimeFormat;

use crate::connection::client::Client;
use crate::workers::chains::{chain_options, mounts};
use crate::workers::{Worker, WorkerError};

/// One process's share of a schedule, created by [`Client::schedule`]. It runs in the background until it is closed or
/// dropped, or its client is closed.
#[derive(Debug)]
#[must_use = "this process stops running the schedule when this is dropped"]
pub struct Schedule(Worker);

impl Client {
    /// Declares a schedule, and runs it together with the other processes that declare it. A new schedule or definition
    /// begins with its first deadline from now on. A definition that was replaced earlier returns only when no process with
    /// the newer one is left.
    ///
    /// # Errors
    /// When the options are invalid, the schedule's partition does not answer, or the schedule is new and this client does
    /// not mount its partition.
    pub async fn schedule(&self, options: ScheduleOptions) -> Result<Schedule, WorkerError> {
        let driver = Driver::declare(self, options).await?;
        let ScheduleOptions { name, partition, .. } = &driver.options;
        if !mounts(self, *partition) {
            let text = "this client does not mount the schedule's partition, so another process has to run it";
            tracing::warn!(schedule = name, %partition, "{text}");
        }
        let worker = self.worker(chain_options(name)).await?;
        worker.spawn(driver.clone().run_timers(worker.clone()));
        worker.spawn(driver.watch(worker.clone()));
        Ok(Schedule(worker))
    }

    /// Like [`Self::schedule`], without running the schedule. Tests use it for a process that dies after it has started.
    #[doc(hidden)]
    pub async fn declare_schedule(&self, options: ScheduleOptions) -> Result<(), WorkerError> {
        Driver::declare(self, options).await.map(drop)
    }
}

impl Schedule {
    /// Returns the errors that currently block this process, by partition. It keeps trying.
    pub fn problems(&self) -> BTreeMap<PartitionId, WorkerError> {
        self.0.problems()
    }

    /// Leaves the schedule to the other processes. Deadlines that pass while none runs count as missed.
    pub async fn close(&self) {
        self.0.close().await;
    }

    /// Returns the worker that handles the schedule's timer.
    #[doc(hidden)]
    pub fn worker(&self) -> &Worker {
        &self.0
    }
}

impl Drop for Schedule {
    fn drop(&mut self) {
        self.0.abort();
    }
}
