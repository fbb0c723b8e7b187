//! `ClientCallbacks`, through which the client applies committed transactions to the application's database.

use std::any::Any;
use std::future::Future;

use waltz_core_client::gate::ApplyFault;
use waltz_core_client::read_model::SkippedChange;
use waltz_core_client::{DatabaseFact, Events, FeedStart, Fingerprint, LogFork, Start, StoredFact};
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};

use crate::values::error::{CallbackError, FeedError};
use crate::values::transaction::Transaction;
use crate::values::trial::{Trial, TrialSettings};

/// What a client asks a database integration about an import that its settings name. `waltz-marks` has the rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportStep {
    /// A feed is about to start. The answer is `false` if the database has to know whether the log has the import.
    Starting,
    /// The log was searched. This lists the import's first row in each partition that has any. The answer is always `true`.
    Searched(Vec<(PartitionId, TransactionId)>),
    /// The client is about to import the database's rows. The answer is always `true`.
    Importing,
}

/// The callbacks through which a client applies committed transactions to the application's database.
///
/// Calls for one partition are made one at a time and in order; partitions run in parallel. The futures run on the
/// runtime's worker threads, so move long blocking work to other threads.
pub trait ClientCallbacks: Send + Sync + 'static {
    /// Returns the mark up to which the application has applied a partition. The partition's feed starts after it.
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

    /// Returns where a partition's feed starts, and the log id that [`Self::follow`] has stored. If the server has a
    /// different log, the feed ends with [`FeedError::OtherLog`] and nothing is applied. The default returns
    /// [`Self::start`] without a log id, which accepts any log.
    fn feed_start(
        &self,
        partition: PartitionId,
    ) -> impl Future<Output = Result<FeedStart, CallbackError>> + Send {
        async move { self.start(partition).await.map(FeedStart::from) }
    }

    /// Stores the id of the partition's log. It is called after mounting if [`Self::feed_start`] returned no log id. An
    /// application with a database should store the id next to its mark.
    ///
    /// Nothing is applied or appended until this succeeds. After a failure, [`Self::feed_start`] is called again. The
    /// default stores nothing.
    fn follow(
        &self,
        partition: PartitionId,
        log: CreationId,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send {
        let _ = (partition, log);
        async { Ok(()) }
    }

    /// Switches to the new log id after a recovery by force (an unsafe recovery) has forked the log: the application
    /// replaces the stored `fork.former` with `fork.log`.
    ///
    /// It must fail if the database is beyond `fork.shared`, which another instance may have caused. The client then
    /// calls [`Self::feed_start`] again. Nothing is applied or appended until this succeeds.
    ///
    /// The default checks the mark from [`Self::feed_start`], and then calls [`Self::follow`] with the new id.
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
                    Err(format!("the application still reports log {stored} after the fork; it must replace the stored log id").into())
                }
                _ => Ok(()),
            }
        }
    }

    /// Called if the log was recovered by force and the application has applied transactions beyond the fork. A call of
    /// [`Self::on_feed_end`] with [`FeedError::OtherLog`] follows. The default does nothing; the client logs the error
    /// in any case.
    fn on_fork(&self, partition: PartitionId, fork: &LogFork) {
        let _ = (partition, fork);
    }

    /// Applies one committed transaction. An error is passed to [`Self::uncaught_exception`], and the transaction is
    /// retried.
    ///
    /// Two errors are handled differently and are not passed on: [`NotYetKnown`](crate::NotYetKnown) leaves the
    /// transaction to a newer version of the application, and [`DatabaseWentBack`](crate::errors::DatabaseWentBack) restarts
    /// the feed from [`Self::feed_start`].
    fn apply_transaction(
        &self,
        transaction: &Transaction,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;

    /// Applies consecutive transactions of one partition, in order. Returns how many were applied, and the error if it
    /// stopped early. The default applies them one by one; override it to use a single database transaction.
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

    /// Reads the mark that the database has now, without changing anything. If it is older than what was applied, the
    /// client restarts the feed from [`Self::feed_start`]. It is called every few seconds for a quiet partition, by
    /// [`flush`](crate::Client::flush) and [`wait_until_applied`](crate::Client::wait_until_applied), and before and after
    /// a job. Calls are coalesced.
    ///
    /// The default returns `None`, which turns the check off. The client then notices a loss only when an apply
    /// returns [`DatabaseWentBack`](crate::errors::DatabaseWentBack).
    fn stored_mark(
        &self,
        partition: PartitionId,
    ) -> impl Future<Output = Result<Option<Mark>, CallbackError>> + Send {
        let _ = partition;
        async { Ok(None) }
    }

    /// Reads a fact about the whole database. A [`Rebuild`](crate::Rebuild) uses it to refuse the marks of another copy.
    /// Callbacks that wrap others should forward this call and [`Self::record_fact`].
    ///
    /// It is called only if [`Self::stored_mark`] returns a mark. The defaults store the fact as the log id of
    /// partition 2,147,483,647, which no log has, with [`Self::feed_start`] and [`Self::follow`].
    fn read_fact(
        &self,
        fact: &DatabaseFact,
    ) -> impl Future<Output = Result<StoredFact, CallbackError>> + Send {
        async move {
            let stored = self.feed_start(fact.marks_row()).await?.log;
            Ok(stored.map_or(StoredFact::Absent, |CreationId(value)| StoredFact::Value(value)))
        }
    }

    /// Records a fact that [`Self::read_fact`] has reported as absent. It must fail if another process has recorded a
    /// different value meanwhile.
    fn record_fact(
        &self,
        fact: &DatabaseFact,
        value: u64,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send {
        self.follow(fact.marks_row(), CreationId(value))
    }

    /// Returns the imports whose rows the database has already, according to its settings. Database integrations
    /// implement this and [`Self::settle_import`], and callbacks that wrap one should forward both.
    fn imports_to_skip(&self) -> Vec<String> {
        Vec::new()
    }

    /// Lets the database record whether it has the rows of an import. Returns whether the client may go on.
    fn settle_import(
        &self,
        id: &str,
        step: ImportStep,
    ) -> impl Future<Output = Result<bool, CallbackError>> + Send {
        let _ = (id, step);
        async { Ok(true) }
    }

    /// Returns the kinds of entities of which the database is a read model. The client then rewrites each transaction
    /// for it, and runs entities on a connection that does not wait for the database. Database integrations implement
    /// this, and callbacks that wrap one have to forward it.
    fn read_model_kinds(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the changes that the settings of a read model leave out of it. Callbacks that wrap one have to forward this.
    #[doc(hidden)]
    fn changes_to_skip(&self) -> Vec<SkippedChange> {
        Vec::new()
    }

    /// Returns whether another instance has applied the partition's latest batch to a shared database. While nothing
    /// waits for the partition, the client then collects transactions for up to about a second before the next
    /// batch.
    fn is_observing(&self, partition: PartitionId) -> bool {
        let _ = partition;
        false
    }

    /// Tells a read model that a caller waits until `mark` is applied. It should then not wait for another instance to
    /// apply that, because the other instance may be collecting a batch. This must not block. Database integrations
    /// implement it, and callbacks that wrap one should forward it.
    fn hurry(&self, partition: PartitionId, mark: Mark) {
        let _ = (partition, mark);
    }

    /// If the application has failed to apply the transaction or atomic group that begins at `first`, returns the member
    /// that has failed, and the value with which an operator can skip them. Database integrations implement this for stall
    /// reports, and callbacks that wrap one should forward it.
    fn rejection(
        &self,
        partition: PartitionId,
        first: TransactionId,
    ) -> Option<(TransactionId, Option<String>)> {
        let _ = (partition, first);
        None
    }

    /// Returns how many of an operator's skips the database has passed since the last call. Database integrations implement
    /// this for the client's metrics, and callbacks that wrap one should forward it.
    fn take_skip_count(&self) -> u64 {
        0
    }

    /// Returns the events that the database has declared. The client then refuses a decision that appends another event,
    /// or that reads the database without a lock. Database integrations implement this and the next seven methods, and
    /// callbacks that wrap one have to forward them.
    fn events(&self) -> Option<Events> {
        None
    }

    /// Returns the name of the consumer that the client registers and advances for the database, if it needs one. It is
    /// called when the first feed starts, and then every 30 s.
    fn identify_database(
        &self,
    ) -> impl Future<Output = Result<Option<String>, CallbackError>> + Send {
        async { Ok(None) }
    }

    /// Returns what [`Self::store_fingerprint`] has stored. If the log has another transaction with that id, the feed ends.
    fn fingerprint(
        &self,
        partition: PartitionId,
    ) -> impl Future<Output = Result<Option<Fingerprint>, CallbackError>> + Send {
        let _ = partition;
        async { Ok(None) }
    }

    /// Stores the fingerprint of an applied transaction, unless a later one is stored. `None` removes the fingerprint.
    fn store_fingerprint(
        &self,
        partition: PartitionId,
        new: Option<Fingerprint>,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send {
        let _ = (partition, new);
        async { Ok(()) }
    }

    /// Tells the database, before it applies, where the log ended when the feed started. The after-commit hooks up to
    /// there may have run already. `None` means that the feed has not reached that mark. This must not block.
    fn on_backlog(&self, partition: PartitionId, end: Option<Mark>) {
        let _ = (partition, end);
    }

    /// Identifies the database's server if it has changed since the feed started, as after a failover. The client then
    /// asks where the log ends, and calls [`Self::on_log_end`].
    fn new_server(&self, partition: PartitionId) -> Option<u64> {
        let _ = partition;
        None
    }

    /// Tells the database up to where another instance may have run hooks before `server` took over.
    fn on_log_end(&self, partition: PartitionId, server: u64, end: Mark) {
        let _ = (partition, server, end);
    }

    /// Returns for how many transactions the database has skipped the hooks since the last call.
    fn take_skipped_hook_count(&self) -> u64 {
        0
    }

    /// Returns the events whose `apply` has broken a rule since the last call. The client refuses to write them.
    fn take_apply_faults(&self) -> Vec<ApplyFault> {
        Vec::new()
    }

    /// Turns trials on: all contexts are then executed by [`Self::run_trial`]. Database integrations implement both
    /// methods, and callbacks that wrap one have to forward both.
    fn trials(&self) -> Option<TrialSettings> {
        None
    }

    /// Executes and applies the waiting contexts in one database transaction, before they are appended.
    fn run_trial(&self, trial: Trial) -> impl Future<Output = Result<(), CallbackError>> + Send {
        let _ = trial;
        async { Err("the callbacks implement `trials`, but not `run_trial`".into()) }
    }

    /// Called by a test cluster before it connects a client. A database integration starts to observe the test, and
    /// returns a `checking::ClosingCheck`.
    #[doc(hidden)]
    fn closing_check(&self) -> Option<Box<dyn Any + Send>> {
        None
    }

    /// Called when this client can no longer read or append to a partition. For example, the log was trimmed beyond the
    /// application's mark, ends before that mark, or is not the log that the application follows. The default does
    /// nothing; the client logs the error in any case.
    fn on_feed_end(&self, partition: PartitionId, error: &FeedError) {
        let _ = (partition, error);
    }

    /// Called when a transaction has failed to apply. The transaction will be retried. The default logs the error.
    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError) {
        tracing::error!(
            partition = %transaction.partition(),
            id = %transaction.id(),
            %error,
            "a transaction failed to apply and will be applied again"
        );
    }
}

/// Fails if the application has applied transactions beyond `shared`, the point where the log forked.
pub(crate) fn check_within(start: Start, shared: Mark) -> Result<(), CallbackError> {
    match start {
        Start::After(mark) if mark > shared => {
            Err(format!("{mark} is applied, and the log forked after {shared}").into())
        }
        _ => Ok(()),
    }
}

/// Returns the mark after which a feed starts, for callbacks without a database.
fn mark_before(start: Start) -> Result<Mark, CallbackError> {
    match start {
        Start::After(mark) => Ok(mark),
        Start::Newest => Err("the feed starts at the newest transaction".into()),
    }
}

/// Callbacks without a database, for clients that only append.
///
/// Such a client is not sent the transactions of others, unless it uses entities or workers. Its high-water mark advances
/// with each of its own appends, conflicts and flushes. Otherwise it may lag by about a millisecond for each idle
/// client. If retention trims the log beyond that mark, the client continues at the end of the log, and its undecided
/// appends end in doubt.
#[derive(Debug, Clone, Copy)]
pub struct NoDatabase {
    start: FeedStart,
}

impl NoDatabase {
    /// Starts each feed at the current end of its partition.
    pub fn newest() -> Self {
        Self { start: Start::Newest.into() }
    }

    /// Starts each feed after `mark`.
    pub fn after(mark: Mark) -> Self {
        Self { start: mark.into() }
    }

    /// Requires the partition's log to have this id; nothing is read from or appended to any other log. Use it only
    /// with a single partition, because each partition has its own log id.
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
