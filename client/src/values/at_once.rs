//! `AtOnce`, a wrapper around callbacks that limits how many partitions apply transactions concurrently.

use tokio::sync::Semaphore;
use waltz_core_client::gate::ApplyFault;
use waltz_core_client::{DatabaseFact, Events, FeedStart, Fingerprint, LogFork, Start, StoredFact};
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};

use crate::values::callbacks::{ClientCallbacks, ImportStep};
use crate::values::error::{CallbackError, FeedError};
use crate::values::transaction::Transaction;
use crate::values::trial::{Trial, TrialSettings};

/// Wraps callbacks to limit how many partitions apply transactions concurrently; the other partitions wait. Use it if
/// the database has fewer connections than there are partitions, or the machine has few cores.
///
/// ```
/// # use waltz_client::errors::ConnectError;
/// # use waltz_client::{AtOnce, Client, ClientCallbacks, ClientConfig};
/// async fn connect(callbacks: impl ClientCallbacks) -> Result<Client, ConnectError> {
///     Client::connect(ClientConfig::new(["127.0.0.1:7400"]), AtOnce::new(4, callbacks)).await
/// }
/// ```
#[derive(Debug)]
pub struct AtOnce<C> {
    callbacks: C,
    turns: Semaphore,
}

impl<C: ClientCallbacks> AtOnce<C> {
    /// Lets at most `partitions` partitions apply at a time.
    ///
    /// # Panics
    /// If `partitions` is 0.
    pub fn new(partitions: usize, callbacks: C) -> Self {
        assert!(partitions > 0, "at least one partition has to apply at a time");
        Self { callbacks, turns: Semaphore::new(partitions.min(Semaphore::MAX_PERMITS)) }
    }
}

impl<C: ClientCallbacks> ClientCallbacks for AtOnce<C> {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        self.callbacks.high_water_mark(partition).await
    }

    async fn start(&self, partition: PartitionId) -> Result<Start, CallbackError> {
        self.callbacks.start(partition).await
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        self.callbacks.feed_start(partition).await
    }

    async fn follow(&self, partition: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        self.callbacks.follow(partition, log).await
    }

    async fn follow_fork(
        &self,
        partition: PartitionId,
        fork: &LogFork,
    ) -> Result<(), CallbackError> {
        self.callbacks.follow_fork(partition, fork).await
    }

    fn on_fork(&self, partition: PartitionId, fork: &LogFork) {
        self.callbacks.on_fork(partition, fork);
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let _turn = self.turns.acquire().await?;
        self.callbacks.apply_transaction(transaction).await
    }

    async fn apply_batch(&self, batch: &[Transaction]) -> (usize, Result<(), CallbackError>) {
        match self.turns.acquire().await {
            Ok(_turn) => self.callbacks.apply_batch(batch).await,
            Err(closed) => (0, Err(closed.into())),
        }
    }

    async fn stored_mark(&self, partition: PartitionId) -> Result<Option<Mark>, CallbackError> {
        let _turn = self.turns.acquire().await?;
        self.callbacks.stored_mark(partition).await
    }

    fn imports_to_skip(&self) -> Vec<String> {
        self.callbacks.imports_to_skip()
    }

    async fn settle_import(&self, id: &str, step: ImportStep) -> Result<bool, CallbackError> {
        let _turn = self.turns.acquire().await;
        self.callbacks.settle_import(id, step).await
    }

    async fn read_fact(&self, fact: &DatabaseFact) -> Result<StoredFact, CallbackError> {
        let _turn = self.turns.acquire().await?;
        self.callbacks.read_fact(fact).await
    }

    async fn record_fact(&self, fact: &DatabaseFact, value: u64) -> Result<(), CallbackError> {
        let _turn = self.turns.acquire().await?;
        self.callbacks.record_fact(fact, value).await
    }

    fn is_observing(&self, partition: PartitionId) -> bool {
        self.callbacks.is_observing(partition)
    }

    fn hurry(&self, partition: PartitionId, mark: Mark) {
        self.callbacks.hurry(partition, mark);
    }

    fn rejection(
        &self,
        partition: PartitionId,
        first: TransactionId,
    ) -> Option<(TransactionId, Option<String>)> {
        self.callbacks.rejection(partition, first)
    }

    fn take_skip_count(&self) -> u64 {
        self.callbacks.take_skip_count()
    }

    fn events(&self) -> Option<Events> {
        self.callbacks.events()
    }

    async fn identify_database(&self) -> Result<Option<String>, CallbackError> {
        let _turn = self.turns.acquire().await?;
        self.callbacks.identify_database().await
    }

    async fn fingerprint(
        &self,
        partition: PartitionId,
    ) -> Result<Option<Fingerprint>, CallbackError> {
        let _turn = self.turns.acquire().await?;
        self.callbacks.fingerprint(partition).await
    }

    async fn store_fingerprint(
        &self,
        partition: PartitionId,
        new: Option<Fingerprint>,
    ) -> Result<(), CallbackError> {
        let _turn = self.turns.acquire().await?;
        self.callbacks.store_fingerprint(partition, new).await
    }

    fn on_backlog(&self, partition: PartitionId, end: Option<Mark>) {
        self.callbacks.on_backlog(partition, end);
    }

    fn new_server(&self, partition: PartitionId) -> Option<u64> {
        self.callbacks.new_server(partition)
    }

    fn on_log_end(&self, partition: PartitionId, server: u64, end: Mark) {
        self.callbacks.on_log_end(partition, server, end);
    }

    fn take_skipped_hook_count(&self) -> u64 {
        self.callbacks.take_skipped_hook_count()
    }

    fn take_apply_faults(&self) -> Vec<ApplyFault> {
        self.callbacks.take_apply_faults()
    }

    fn trials(&self) -> Option<TrialSettings> {
        self.callbacks.trials()
    }

    async fn run_trial(&self, trial: Trial) -> Result<(), CallbackError> {
        let _turn = self.turns.acquire().await?;
        self.callbacks.run_trial(trial).await
    }

    fn on_feed_end(&self, partition: PartitionId, error: &FeedError) {
        self.callbacks.on_feed_end(partition, error);
    }

    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError) {
        self.callbacks.uncaught_exception(transaction, error);
    }
}
