//! The interface of workers to schedules. A schedule is a chain: a worker with one timer, whose job sets the timer again.

use std::sync::Arc;

use waltz_protocol::id::{Mark, PartitionId};
use waltz_workers::schedules::ChainView;

use super::companion::Companion;
use super::engine::StopOnDrop;
use super::removal::expect_stopped;
use super::store::Store;
use super::{Worker, WorkerError, WorkerOptions};
use crate::connection::client::Client;
use crate::values::envelope::STATE_CONSUMER;

/// The options of a chain's worker. A parked timer would end the chain, so its attempts have no limit.
pub(crate) fn chain_options(name: &str) -> WorkerOptions {
    WorkerOptions { restarts_after_removal: true, ..WorkerOptions::new(name).attempts(u32::MAX) }
}

impl Worker {
    /// Returns the view of this process, unless the partition is not loaded or the worker is closing.
    pub(crate) fn chain_view(&self, partition: PartitionId) -> Option<ChainView> {
        let state = self.engine().state();
        let queue = state.machine().queue(partition).filter(|_| !state.machine().is_closing())?;
        Some(ChainView::new(queue, true))
    }

    /// Runs a task until it ends or the worker is stopped.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.engine().spawn(task);
    }

    /// Logs an error, and lists it in [`Self::problems`].
    pub(crate) fn report(&self, partition: PartitionId, error: WorkerError) {
        self.engine().report(partition, error);
    }

    /// Stops the worker as if all its clones were dropped.
    pub(crate) fn abort(&self) {
        drop(StopOnDrop(self.engine().clone()));
    }
}

pub(crate) fn mounts(client: &Client, partition: PartitionId) -> bool {
    client.shared.inspect(|machine| machine.progress(partition).is_some()).unwrap_or(false)
}

/// A client that mounts a partition, and whose appends don't wait for the application's database.
pub(crate) enum Appender<'a> {
    Owner(&'a Client),
    Companion(Arc<Companion>),
}

impl<'a> Appender<'a> {
    pub(crate) async fn new(
        owner: &'a Client,
        partition: PartitionId,
    ) -> Result<Self, WorkerError> {
        let shared = Companion::of(owner).map_or(Self::Owner(owner), Self::Companion);
        if mounts(shared.client(), partition) {
            return Ok(shared);
        }
        let companion = Companion::unmounted(owner);
        companion.0.set_partitions([partition].into_iter().collect()).await?;
        Ok(Self::Companion(Arc::new(companion)))
    }

    pub(crate) fn client(&self) -> &Client {
        match self {
            Self::Owner(client) => client,
            Self::Companion(companion) => &companion.0,
        }
    }
}

impl Client {
    /// Reads the view of a chain at the log's end.
    pub(crate) async fn load_chain(
        &self,
        worker: &str,
        partition: PartitionId,
    ) -> Result<ChainView, WorkerError> {
        let options = chain_options(worker);
        let store = Store::new(self, &options, partition);
        if let Some(queue) = store.load().await? {
            return Ok(ChainView::new(&queue, true));
        }
        let queue = store.load_unstarted().await?.ok_or(WorkerError::StateTrimmed(partition))?;
        Ok(ChainView::new(&queue, false))
    }

    /// Registers the retention hold of a chain's worker. An existing hold is not moved.
    pub(crate) async fn hold_chain(
        &self,
        worker: &str,
        partition: PartitionId,
    ) -> Result<(), WorkerError> {
        Store::new(self, &chain_options(worker), partition).hold(STATE_CONSUMER, Mark::NONE).await
    }

    /// Holds a roll call, and returns whether a process of the worker may be alive.
    pub(crate) async fn may_run_chain(
        &self,
        worker: &str,
        partition: PartitionId,
    ) -> Result<bool, WorkerError> {
        let appender = Appender::new(self, partition).await?;
        let options = chain_options(worker);
        match expect_stopped(Store::new(appender.client(), &options, partition)).await {
            Err(WorkerError::Running(_)) => Ok(true),
            stopped => stopped.map(|()| false),
        }
    }
}
