//! An application's callbacks behind one type, so that the driver is compiled once and not for each application.

use std::pin::Pin;

use waltz_core::client::{FeedStart, LogFork};
use waltz_core::id::{CreationId, PartitionId};

use crate::callbacks::ClientCallbacks;
use crate::error::{CallbackError, FeedError};
use crate::transaction::Transaction;

pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
type Done = Result<(), CallbackError>;

/// The methods of [`ClientCallbacks`] that the driver calls. A batch costs one allocation.
pub(crate) trait AnyCallbacks: Send + Sync {
    fn feed_start(&self, partition: PartitionId) -> Boxed<'_, Result<FeedStart, CallbackError>>;
    fn follow(&self, partition: PartitionId, log: CreationId) -> Boxed<'_, Done>;
    fn follow_fork<'a>(&'a self, partition: PartitionId, fork: &'a LogFork) -> Boxed<'a, Done>;
    fn apply_batch<'a>(&'a self, batch: &'a [Transaction]) -> Boxed<'a, (usize, Done)>;
    fn on_fork(&self, partition: PartitionId, fork: &LogFork);
    fn on_feed_end(&self, partition: PartitionId, error: &FeedError);
    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError);
}

impl<C: ClientCallbacks> AnyCallbacks for C {
    fn feed_start(&self, partition: PartitionId) -> Boxed<'_, Result<FeedStart, CallbackError>> {
        Box::pin(ClientCallbacks::feed_start(self, partition))
    }

    fn follow(&self, partition: PartitionId, log: CreationId) -> Boxed<'_, Done> {
        Box::pin(ClientCallbacks::follow(self, partition, log))
    }

    fn follow_fork<'a>(&'a self, partition: PartitionId, fork: &'a LogFork) -> Boxed<'a, Done> {
        Box::pin(ClientCallbacks::follow_fork(self, partition, fork))
    }

    fn apply_batch<'a>(&'a self, batch: &'a [Transaction]) -> Boxed<'a, (usize, Done)> {
        Box::pin(ClientCallbacks::apply_batch(self, batch))
    }

    fn on_fork(&self, partition: PartitionId, fork: &LogFork) {
        ClientCallbacks::on_fork(self, partition, fork);
    }

    fn on_feed_end(&self, partition: PartitionId, error: &FeedError) {
        ClientCallbacks::on_feed_end(self, partition, error);
    }

    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError) {
        ClientCallbacks::uncaught_exception(self, transaction, error);
    }
}
