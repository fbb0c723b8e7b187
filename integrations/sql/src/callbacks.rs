//! `SqlCallbacks`, the client's callbacks on a database.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::{Arc, PoisonError};

use sqlx::Pool;
use tokio::sync::{Mutex, MutexGuard};
use waltz_client::{
    CallbackError, ClientCallbacks, CreationId, FeedStart, LogFork, Mark, PartitionId, Transaction,
};

use crate::backoff::Backoff;
use crate::batch::apply_batch;
use crate::connection::Connection;
use crate::database::SqlDatabase;
use crate::error::SqlError;
use crate::marks::{MarkError, Marks};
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
    /// The logs that the database follows, where its table says so.
    followed: std::sync::Mutex<BTreeMap<PartitionId, CreationId>>,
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
        let marks = Marks::new::<DB>(&options.table);
        let writer = DB::ONE_WRITER.then(|| Mutex::new(()));
        Self {
            shared: Arc::new(Shared {
                pool,
                application,
                options,
                marks,
                followed: Default::default(),
                writer,
            }),
        }
    }

    /// Makes the table of high-water marks, unless it is there; one that a former release has made gets
    /// what is new, while instances of that release go on. All instances may do so at once, before each
    /// connects its client.
    ///
    /// # Errors
    /// When the database fails for longer than it is given, or may not make tables.
    pub async fn migrate(&self) -> Result<(), SqlError> {
        let _turn = self.shared.turn().await;
        let mut backoff = Backoff::new(self.shared.options.patience);
        while let Err(error) = self.shared.migrate_once().await {
            let action = "make the table of high-water marks";
            backoff.failed_with::<DB>(action, error).await?;
        }
        Ok(())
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

    /// A partition's mark and the log that it is of; its row is made if there is none.
    pub(crate) async fn position(
        &self,
        partition: PartitionId,
    ) -> Result<(Mark, Option<CreationId>), SqlError> {
        let mut backoff = Backoff::new(self.options.patience);
        loop {
            match self.position_once(partition).await {
                Ok(position) => return Ok(position),
                Err(error) => {
                    let action = "read the high-water mark; is its table made (see migrate)";
                    backoff.failed_with::<DB>(action, error).await?;
                }
            }
        }
    }

    async fn position_once(
        &self,
        partition: PartitionId,
    ) -> Result<(Mark, Option<CreationId>), MarkError> {
        let mut connection = self.pool.acquire().await?;
        if let Some(position) = self.marks.position::<DB>(&mut connection, partition).await? {
            return Ok(position);
        }
        self.marks.insert::<DB>(&mut connection, partition).await?;
        let position = self.marks.position::<DB>(&mut connection, partition).await?;
        position.ok_or(MarkError::Database(sqlx::Error::RowNotFound))
    }

    /// Stores what the log that a partition's mark is of was recovered as.
    async fn follow_fork(&self, partition: PartitionId, fork: &LogFork) -> Result<(), SqlError> {
        let mut backoff = Backoff::new(self.options.patience);
        loop {
            match self.follow_fork_once(partition, fork).await {
                Ok(stored) => {
                    self.note(partition, stored.then_some(fork.log));
                    return Ok(());
                }
                Err(error) => {
                    backoff.failed_with::<DB>("store which log is followed", error).await?;
                }
            }
        }
    }

    async fn follow_fork_once(
        &self,
        partition: PartitionId,
        fork: &LogFork,
    ) -> Result<bool, MarkError> {
        let mut connection = self.pool.acquire().await?;
        self.marks.follow_fork::<DB>(&mut connection, partition, fork).await
    }

    /// Stores which log a partition's mark is of.
    async fn follow(&self, partition: PartitionId, log: CreationId) -> Result<(), SqlError> {
        let mut backoff = Backoff::new(self.options.patience);
        loop {
            match self.follow_once(partition, log).await {
                Ok(stored) => {
                    self.note(partition, stored.then_some(log));
                    return Ok(());
                }
                Err(error) => {
                    backoff.failed_with::<DB>("store which log is followed", error).await?;
                }
            }
        }
    }

    /// The log that a partition's row names, if it does.
    pub(crate) fn followed(&self, partition: PartitionId) -> Option<CreationId> {
        let followed = self.followed.lock().unwrap_or_else(PoisonError::into_inner);
        followed.get(&partition).copied()
    }

    fn note(&self, partition: PartitionId, log: Option<CreationId>) {
        let mut followed = self.followed.lock().unwrap_or_else(PoisonError::into_inner);
        match log {
            Some(log) => followed.insert(partition, log),
            None => followed.remove(&partition),
        };
    }

    async fn follow_once(
        &self,
        partition: PartitionId,
        log: CreationId,
    ) -> Result<bool, MarkError> {
        let mut connection = self.pool.acquire().await?;
        self.marks.follow::<DB>(&mut connection, partition, log).await
    }

    async fn migrate_once(&self) -> Result<(), MarkError> {
        let mut connection = self.pool.acquire().await?;
        Ok(self.marks.migrate::<DB>(&mut connection).await?)
    }
}

impl<DB: SqlDatabase, A: SqlApply<DB>> ClientCallbacks for SqlCallbacks<DB, A> {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        let _turn = self.shared.turn().await;
        Ok(self.shared.position(partition).await?.0)
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        let _turn = self.shared.turn().await;
        let (mark, log) = self.shared.position(partition).await?;
        self.shared.note(partition, log);
        Ok(FeedStart { start: mark.into(), log })
    }

    async fn follow(&self, partition: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        let _turn = self.shared.turn().await;
        Ok(self.shared.follow(partition, log).await?)
    }

    async fn follow_fork(
        &self,
        partition: PartitionId,
        fork: &LogFork,
    ) -> Result<(), CallbackError> {
        let _turn = self.shared.turn().await;
        Ok(self.shared.follow_fork(partition, fork).await?)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.apply_batch(std::slice::from_ref(transaction)).await.1
    }

    async fn apply_batch(&self, batch: &[Transaction]) -> (usize, Result<(), CallbackError>) {
        apply_batch(&self.shared, batch).await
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
