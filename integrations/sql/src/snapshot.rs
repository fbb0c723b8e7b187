//! `SqlCallbacks::snapshot`, which gives a context a consistent read of the database together with its mark.

use std::error::Error;
use std::iter::successors;

use sqlx::Transaction;
use waltz_client::errors::StaleSnapshot;
use waltz_client::{CallbackError, TransactionBuilder};

use crate::apply::SqlApply;
use crate::callbacks::SqlCallbacks;
use crate::database::{SqlDatabase, describe};
use crate::driver::Driver;
use crate::error::callback_error;
use crate::shared::Shared;
use crate::watchdog::Watchdog;

impl<DB: SqlDatabase, A: SqlApply<DB>> SqlCallbacks<DB, A> {
    /// Opens a read transaction for a context, on a connection from the pool. All reads in it see one snapshot, whose
    /// mark is passed to [`TransactionBuilder::computed_at`]. The context's locks are therefore checked against the
    /// state that it read, even if the database fails over to a lagging replica.
    ///
    /// If a migration changes any table before the context returns, its result is discarded and it is executed again.
    /// The same happens if it returns the error of a query that a migration or a lost connection has caused. A context
    /// that still runs after [`patience`](crate::SqlOptions::patience), at least 30 s, is interrupted and executed again
    /// unless the database is working for it.
    ///
    /// ```no_run
    /// # use waltz_client::{CallbackError, PartitionLocalLock, TransactionBuilder};
    /// # use waltz_sql::{SqlApply, SqlCallbacks, SqlDatabase, sqlx};
    /// # #[cfg(feature = "postgres")]
    /// async fn buy<A: SqlApply<sqlx::Postgres>>(
    ///     seats: &SqlCallbacks<sqlx::Postgres, A>,
    ///     builder: &mut TransactionBuilder,
    /// ) -> Result<bool, CallbackError> {
    ///     let mut snapshot = seats.snapshot(builder).await?;
    ///     let free: i64 = sqlx::query_scalar("SELECT free FROM seats").fetch_one(&mut *snapshot).await?;
    ///     builder.write_lock(PartitionLocalLock::new("seats", 0)).data_bytes("sold");
    ///     Ok(free > 0)
    /// }
    /// ```
    ///
    /// # Errors
    /// When the database fails, or lacks transactions that the client has applied. The context should return the error
    /// unchanged. In the second case it is [`DatabaseWentBack`](waltz_client::DatabaseWentBack), which makes the client
    /// restart its feed at the database's mark and execute the context again.
    pub async fn snapshot(
        &self,
        builder: &mut TransactionBuilder,
    ) -> Result<Transaction<'static, DB>, CallbackError> {
        let (shared, at_least) = (self.shared(), (builder.partition(), builder.high_water_mark()));
        let operation = shared.marks.snapshot(Some(at_least));
        let (guard, backend) = (operation.guard().clone(), operation.backend().clone());
        let mut driver = Driver::new(shared, operation, &[]);
        if let Some(mark) = driver.run().await.map_err(callback_error)? {
            builder.computed_at(mark);
        }
        if DB::DIALECT.has_server() {
            let (callbacks, backend) = (self.clone(), backend.clone());
            builder.interrupt_when(async move {
                let Shared { marks, pools, .. } = callbacks.shared();
                let watchdog = Watchdog::new(marks, pools, &backend);
                StaleSnapshot::new(watchdog.perform(marks.watch_unseen(&backend)).await).into()
            });
        }
        let callbacks = self.clone();
        builder.check_afterwards(move |error| {
            let error = error.map(|error| &**error as &dyn Error);
            if let Some(error) =
                successors(error, |&it| it.source()).find_map(|it| it.downcast_ref())
            {
                guard.statement_failed(&describe::<DB>(error));
            }
            Box::pin(async move {
                let shared = callbacks.shared();
                let ending = shared.marks.end_snapshot(&guard, &backend, false);
                let result = Driver::new(shared, ending, &[]).run().await;
                if result.is_err() {
                    shared.pools.statements_outdated();
                }
                result.map_err(|stale| StaleSnapshot::new(stale).into())
            })
        });
        Ok(driver.into_snapshot().expect("a snapshot that succeeds stays open"))
    }
}
