//! Snapshots for contexts: one state of the database, read together with its mark.

use sqlx::Transaction;
use waltz_client::{CallbackError, TransactionBuilder};

use crate::callbacks::{SqlApply, SqlCallbacks};
use crate::database::SqlDatabase;
use crate::driver::Driver;
use crate::error::callback_error;

impl<DB: SqlDatabase, A: SqlApply<DB>> SqlCallbacks<DB, A> {
    /// Begins a transaction for a context to read in, on a connection of the pool. All that is read in it is
    /// one state of the database, and the builder is told the mark of this state
    /// ([`TransactionBuilder::computed_at`]): so what the context decides is judged by what it has seen,
    /// even when the database fails over to an older copy of itself.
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
    /// When the database fails, or lacks what the client has applied. Contexts pass the error on: in the
    /// second case it tells the client ([`DatabaseWentBack`](waltz_client::DatabaseWentBack)), which goes back, too, and executes the context
    /// again.
    pub async fn snapshot(
        &self,
        builder: &mut TransactionBuilder,
    ) -> Result<Transaction<'static, DB>, CallbackError> {
        let (shared, at_least) = (self.shared(), (builder.partition(), builder.high_water_mark()));
        let mut driver = Driver::new(shared, shared.marks.snapshot(Some(at_least)), &[]);
        if let Some(mark) = driver.run().await.map_err(callback_error)? {
            builder.computed_at(mark);
        }
        Ok(driver.into_snapshot().expect("a snapshot that succeeds stays open"))
    }
}
