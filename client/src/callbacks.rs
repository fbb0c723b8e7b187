//! The callbacks that an application implements for its client.

use std::future::Future;

use waltz_core::client::{FeedStart, LogFork, Start};
use waltz_core::id::{CreationId, Mark, PartitionId};

use crate::error::{CallbackError, FeedError};
use crate::transaction::Transaction;

/// The application's side: its database, driven by the log.
///
/// Calls for one partition come one at a time and in order; partitions run in parallel. The
/// futures run on the runtime's own threads: move work that blocks for long elsewhere.
pub trait ClientCallbacks: Send + Sync + 'static {
    /// Returns what the application has applied of a partition. The partition's feed starts after
    /// it.
    fn high_water_mark(
        &self,
        partition: PartitionId,
    ) -> impl Future<Output = Result<Mark, CallbackError>> + Send;

    /// Returns where the feed of a partition starts. By default that is after
    /// [`Self::high_water_mark`]; applications without a database may want the newest transaction
    /// instead.
    fn start(
        &self,
        partition: PartitionId,
    ) -> impl Future<Output = Result<Start, CallbackError>> + Send {
        async move { self.high_water_mark(partition).await.map(Start::After) }
    }

    /// Returns where the feed of a partition starts, and in which log: the one that
    /// [`Self::follow`] was given to store. Another log is refused with [`FeedError::OtherLog`],
    /// and nothing of it is applied. By default as [`Self::start`] says, in whichever log answers.
    fn feed_start(
        &self,
        partition: PartitionId,
    ) -> impl Future<Output = Result<FeedStart, CallbackError>> + Send {
        async move { self.start(partition).await.map(FeedStart::from) }
    }

    /// Stores the log that a partition's feed follows. It is called when [`Self::feed_start`] named
    /// no log and this one has answered: an application with a database stores it beside its mark.
    /// Nothing is applied or appended before that is done; when it fails, [`Self::feed_start`] is
    /// asked again. By default nothing is stored.
    fn follow(
        &self,
        partition: PartitionId,
        log: CreationId,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send {
        let _ = (partition, log);
        async { Ok(()) }
    }

    /// Goes on with another log: the one that was followed was recovered by force, and goes on as
    /// `fork.log`. The application stores that beside its mark, in the place of `fork.former`. It fails if the
    /// application has applied more than `fork.shared`, as another instance may have; then it is asked for
    /// [`Self::feed_start`] again. Nothing is applied or appended before that is done.
    ///
    /// By default it looks where [`Self::feed_start`] is, and has [`Self::follow`] store the log.
    fn follow_fork(
        &self,
        partition: PartitionId,
        fork: &LogFork,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send {
        let fork = *fork;
        async move {
            let LogFork { log, shared, .. } = fork;
            check_within(self.feed_start(partition).await?.start, shared)?;
            self.follow(partition, log).await?;
            match self.feed_start(partition).await?.log {
                Some(stored) if stored != log => {
                    Err(format!("it still says log {stored}: have `follow` replace that").into())
                }
                _ => Ok(()),
            }
        }
    }

    /// Called before [`Self::on_feed_end`] says [`FeedError::OtherLog`], if the log was recovered by force and
    /// the application has applied more than what both logs have. By default nothing more than the line in the
    /// log.
    fn on_fork(&self, partition: PartitionId, fork: &LogFork) {
        let _ = (partition, fork);
    }

    /// Applies one committed transaction. When it fails, it is reported to
    /// [`Self::uncaught_exception`] and comes again. Two errors say that nothing is wrong with it, and are
    /// not reported: [`NotYetKnown`](crate::NotYetKnown) leaves it to a newer version of the application, and
    /// [`DatabaseWentBack`](crate::DatabaseWentBack) has [`Self::feed_start`] asked again.
    fn apply_transaction(
        &self,
        transaction: &Transaction,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;

    /// Applies all transactions of a partition that are ready, in order. Returns how many were
    /// applied, and the error that stopped it before the end. By default it applies them one by
    /// one; a database wants them in one of its transactions.
    fn apply_batch(
        &self,
        batch: &[Transaction],
    ) -> impl Future<Output = (usize, Result<(), CallbackError>)> + Send {
        async move {
            for (applied, transaction) in batch.iter().enumerate() {
                if let Err(error) = self.apply_transaction(transaction).await {
                    return (applied, Err(error));
                }
            }
            (batch.len(), Ok(()))
        }
    }

    /// Called when a partition can't be fed any more, nor appended to: its log was trimmed further
    /// than the application has applied, or ends before, or is another one than the application
    /// follows. By default nothing more than the line in the log.
    fn on_feed_end(&self, partition: PartitionId, error: &FeedError) {
        let _ = (partition, error);
    }

    /// Called when a transaction failed to apply; it will come again. Logged by default.
    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError) {
        tracing::error!(
            partition = %transaction.partition(),
            id = %transaction.id(),
            %error,
            "a transaction failed to apply and will be applied again"
        );
    }
}

/// Makes sure that nothing is applied beyond what a log shares with its fork.
pub(crate) fn check_within(start: Start, shared: Mark) -> Result<(), CallbackError> {
    match start {
        Start::After(mark) if mark > shared => {
            Err(format!("{mark} is applied, and the log forked after {shared}").into())
        }
        _ => Ok(()),
    }
}

/// The mark that a feed starts after, where no database tells.
fn mark_before(start: Start) -> Result<Mark, CallbackError> {
    match start {
        Start::After(mark) => Ok(mark),
        Start::Newest => Err("the feed starts at the newest transaction".into()),
    }
}

/// Callbacks without a database, for clients that only append.
#[derive(Debug, Clone, Copy)]
pub struct NoDatabase {
    start: FeedStart,
}

impl NoDatabase {
    /// Feeds start at the newest transaction.
    pub fn newest() -> Self {
        Self { start: Start::Newest.into() }
    }

    /// Feeds start after a mark.
    pub fn after(mark: Mark) -> Self {
        Self { start: mark.into() }
    }

    /// Feeds are of this log: another one is refused, and nothing is appended to it. It is for clients of
    /// one partition, as each partition has a log of its own.
    #[must_use]
    pub fn log(self, log: CreationId) -> Self {
        Self { start: FeedStart { log: Some(log), ..self.start } }
    }
}

impl Default for NoDatabase {
    fn default() -> Self {
        Self::newest()
    }
}

impl ClientCallbacks for NoDatabase {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        mark_before(self.start.start)
    }

    async fn start(&self, _: PartitionId) -> Result<Start, CallbackError> {
        Ok(self.start.start)
    }

    async fn feed_start(&self, _: PartitionId) -> Result<FeedStart, CallbackError> {
        Ok(self.start)
    }

    async fn apply_transaction(&self, _: &Transaction) -> Result<(), CallbackError> {
        Ok(())
    }

    async fn apply_batch(&self, batch: &[Transaction]) -> (usize, Result<(), CallbackError>) {
        (batch.len(), Ok(()))
    }
}
