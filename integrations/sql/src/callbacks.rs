//! `SqlCallbacks`, the client's callbacks on a database.

use std::fmt;
use std::future::Future;
use std::num::NonZeroUsize;
use std::sync::Arc;

use sqlx::Pool;
use tokio::sync::{Mutex, MutexGuard};
use waltz_client::{
    CallbackError, ClientCallbacks, CreationId, FeedStart, LogFork, Mark, PartitionId, Transaction,
};
use waltz_marks::{Applied, Marks, Operation, Options, Position};

use crate::connection::Connection;
use crate::database::SqlDatabase;
use crate::driver::Driver;
use crate::error::{Cause, SqlError, callback_error, sql_error};
use crate::options::SqlOptions;

/// What an application does with its database for each committed transaction.
///
/// Applying has to be a function of the transaction and the database alone: what it changes is
/// rolled back when the database transaction can't be committed, and it is called again.
pub trait SqlApply<DB: SqlDatabase>: Send + Sync + 'static {
    /// Applies one committed transaction.
    ///
    /// # Errors
    /// What the application fails with: nothing of the transaction is kept, the error is given to
    /// [`Self::uncaught_exception`], and the transaction comes again. Errors of the database that
    /// pass by themselves, such as lost connections and deadlocks, are not reported: the
    /// transaction is applied again at once. Nor is [`NotYetKnown`](waltz_client::NotYetKnown), which leaves
    /// the transaction to a newer version of the application.
    fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, DB>,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;

    /// Applies several consecutive transactions at once, with the same effect as [`Self::apply`] for each. One
    /// statement for all of them saves the round trips. `false`, the default, has them applied one by one, after
    /// whatever it has changed is rolled back.
    ///
    /// # Errors
    /// Whatever it has changed is rolled back then. The transactions are applied one by one, which finds the one
    /// that fails.
    fn apply_together(
        &self,
        transactions: &[Transaction],
        connection: &mut Connection<'_, DB>,
    ) -> impl Future<Output = Result<bool, CallbackError>> + Send {
        let _ = (transactions, connection);
        async { Ok(false) }
    }

    /// Whether [`Self::apply`] reads the transaction's data. It is loaded before the database
    /// transaction begins, so that no lock is held while the log is asked; to load it in
    /// [`Self::apply`] all the same would hold locks for as long as that takes.
    fn needs_data(&self, transaction: &Transaction) -> bool {
        let _ = transaction;
        true
    }

    /// A transaction failed to apply; it will come again. Logged by default.
    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError) {
        tracing::error!(
            partition = %transaction.partition(),
            id = %transaction.id(),
            %error,
            "a transaction failed to apply and will be applied again"
        );
    }
}

/// Callbacks that keep a database up to date with the log: every transaction is applied exactly
/// once, together with the high-water mark, however many instances share the database. Clones
/// share everything.
pub struct SqlCallbacks<DB: SqlDatabase, A> {
    shared: Arc<Shared<DB, A>>,
}

/// What all partitions use.
pub(crate) struct Shared<DB: SqlDatabase, A> {
    pub(crate) pool: Pool<DB>,
    pub(crate) application: A,
    pub(crate) options: SqlOptions,
    pub(crate) marks: Marks,
    /// Where writers would poll for their turn, those of this process take it in order instead.
    writer: Option<Mutex<()>>,
}

impl<DB: SqlDatabase, A: SqlApply<DB>> SqlCallbacks<DB, A> {
    /// Callbacks on a pool of connections. Each mounted partition uses one while it applies, and
    /// none between; what contexts read with takes more.
    pub fn new(pool: Pool<DB>, application: A) -> Self {
        Self::with_options(pool, application, SqlOptions::default())
    }

    /// As [`Self::new`], with options.
    pub fn with_options(pool: Pool<DB>, application: A, options: SqlOptions) -> Self {
        let marks = Marks::new(Options {
            table: options.table.clone(),
            explicit_begin: true,
            apply_together: true,
            abort_on_error: true,
            max_transactions: options.max_transactions,
            max_bytes: options.max_bytes,
            timeout: options.patience,
            // Without randomness, instances merely pause alike.
            seed: getrandom::u64().unwrap_or_default(),
            ..Options::new(DB::DIALECT)
        });
        let writer = DB::DIALECT.has_one_writer().then(|| Mutex::new(()));
        Self { shared: Arc::new(Shared { pool, application, options, marks, writer }) }
    }

    /// Makes the table of high-water marks, unless it is there; one that a former release has made gets
    /// what is new, while instances of that release go on. All instances may do so at once, before each
    /// connects its client.
    ///
    /// # Errors
    /// When the database fails for longer than it is given, or may not make tables.
    pub async fn migrate(&self) -> Result<(), SqlError> {
        self.run(self.shared.marks.migrate(Vec::new())).await.map_err(sql_error)
    }

    async fn run<T: Send>(&self, operation: Operation<T, Cause>) -> T {
        Driver::new(&self.shared, operation, &[]).run().await
    }

    /// The connections that these callbacks use. Contexts read with [`Self::snapshot`]: what they read
    /// with the pool alone may be older than their client's high-water mark, from a replica that lags behind
    /// or after a failover, and no lock would notice.
    pub fn pool(&self) -> &Pool<DB> {
        &self.shared.pool
    }

    pub(crate) fn shared(&self) -> &Shared<DB, A> {
        &self.shared
    }

    /// The application.
    pub fn application(&self) -> &A {
        &self.shared.application
    }
}

impl<DB: SqlDatabase, A> Shared<DB, A> {
    /// To be held while writing.
    pub(crate) async fn turn(&self) -> Option<MutexGuard<'_, ()>> {
        match &self.writer {
            Some(writer) => Some(writer.lock().await),
            None => None,
        }
    }
}

impl<DB: SqlDatabase, A: SqlApply<DB>> ClientCallbacks for SqlCallbacks<DB, A> {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        self.run(self.shared.marks.mark(partition)).await.map_err(callback_error)
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        let position = self.run(self.shared.marks.position(partition)).await;
        let Position { mark, log } = position.map_err(callback_error)?;
        Ok(FeedStart { start: mark.into(), log })
    }

    async fn follow(&self, partition: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        self.run(self.shared.marks.follow(partition, log)).await.map_err(callback_error)
    }

    async fn follow_fork(
        &self,
        partition: PartitionId,
        fork: &LogFork,
    ) -> Result<(), CallbackError> {
        self.run(self.shared.marks.follow_fork(partition, *fork)).await.map_err(callback_error)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.apply_batch(std::slice::from_ref(transaction)).await.1
    }

    async fn apply_batch(&self, batch: &[Transaction]) -> (usize, Result<(), CallbackError>) {
        let mut applied = 0;
        while let Some(left) = NonZeroUsize::new(batch.len() - applied) {
            let rest = &batch[applied..];
            let operation = self.shared.marks.apply(rest[0].partition(), rest[0].id(), left);
            let Applied { count, error } = Driver::new(&self.shared, operation, rest).run().await;
            applied += count;
            if let Some(error) = error {
                return (applied, Err(callback_error(error)));
            }
        }
        (applied, Ok(()))
    }

    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError) {
        self.shared.application.uncaught_exception(transaction, error);
    }
}

impl<DB: SqlDatabase, A> Clone for SqlCallbacks<DB, A> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<DB: SqlDatabase, A> fmt::Debug for SqlCallbacks<DB, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shared { pool, options, .. } = &*self.shared;
        f.debug_struct("SqlCallbacks")
            .field("database", &DB::NAME)
            .field("pool", pool)
            .field("options", options)
            .finish_non_exhaustive()
    }
}
