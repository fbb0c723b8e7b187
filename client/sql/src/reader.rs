//! `Reader`, through which a decision queries the database, with and without trials.

use std::fmt;
use std::sync::Arc;

use sqlx::Execute;
use waltz_client::{CallbackError, TransactionBuilder};

use crate::apply::SqlApply;
use crate::callbacks::SqlCallbacks;
use crate::database::SqlDatabase;
use crate::database::statement::Statement;
use crate::error::reader_error;
use crate::lease::Lease;
use crate::query::ReadQuery;
use crate::snapshot::Snapshot;

/// A decision's view of the database; see [`SqlCallbacks::read`].
///
/// It executes one statement at a time. A statement that could end the database transaction, or that writes in a trial,
/// fails with [`sqlx::Error::InvalidArgument`]. After a statement has failed in the database, only
/// `ROLLBACK TO SAVEPOINT` is accepted.
///
/// Strings are prepared like other queries, except for the statements about savepoints. MySQL therefore refuses the
/// statements that it can't prepare, such as `GET DIAGNOSTICS`, with its error 1295.
pub struct Reader<DB: SqlDatabase>(Source<DB>);

enum Source<DB: SqlDatabase> {
    Snapshot(Snapshot<DB>),
    Trial(Arc<Lease<DB>>),
}

impl<DB: SqlDatabase, A: SqlApply<DB>> SqlCallbacks<DB, A> {
    /// Gives a decision a consistent view of the database. In a [trial](crate::SqlOptions::trials) that is the trial's
    /// database transaction, which includes the changes of the earlier decisions. Otherwise it is a
    /// [snapshot](Self::snapshot). A deadlock, a migration or a lost connection executes the decision again.
    ///
    /// ```no_run
    /// # use waltz_client::{CallbackError, PartitionLocalLock, TransactionBuilder};
    /// # use waltz_sql::{SqlApply, SqlCallbacks, sqlx};
    /// # #[cfg(feature = "postgres")]
    /// async fn buy<A: SqlApply<sqlx::Postgres>>(
    ///     seats: &SqlCallbacks<sqlx::Postgres, A>,
    ///     builder: &mut TransactionBuilder,
    /// ) -> Result<bool, CallbackError> {
    ///     let mut rows = seats.read(builder).await?;
    ///     let free: i64 = rows.fetch_one(sqlx::query_scalar("SELECT free FROM seats")).await?;
    ///     builder.write_lock(PartitionLocalLock::new("seats", 0)).data_bytes("sold");
    ///     Ok(free > 0)
    /// }
    /// ```
    ///
    /// # Errors
    /// When a [snapshot](Self::snapshot) is needed and can't be opened. The decision should return the error unchanged.
    pub async fn read(
        &self,
        builder: &mut TransactionBuilder,
    ) -> Result<Reader<DB>, CallbackError> {
        builder.note_database_read();
        let Some((trial, lease)) = self.shared().trial_of(builder) else {
            return Ok(Reader(Source::Snapshot(self.open_snapshot(builder).await?)));
        };
        trial.mark_as_read();
        let reader = Reader(Source::Trial(lease.clone()));
        // A query whose future was dropped is still running, and has to count towards the decision's time limit.
        builder.check_afterwards(move |_| {
            Box::pin(async move {
                lease.until_idle().await;
                Ok(())
            })
        });
        Ok(reader)
    }
}

impl<DB: SqlDatabase> Reader<DB> {
    /// Executes a query and returns its first row.
    ///
    /// # Errors
    /// When the query is refused or fails, or there is no row.
    pub async fn fetch_one<'q, Q: ReadQuery<DB> + Execute<'q, DB>>(
        &mut self,
        query: Q,
    ) -> sqlx::Result<Q::Output> {
        self.fetch_optional(query).await?.ok_or(sqlx::Error::RowNotFound)
    }

    /// Executes a query and returns its first row, if any.
    ///
    /// # Errors
    /// When the query is refused or fails.
    pub async fn fetch_optional<'q, Q: ReadQuery<DB> + Execute<'q, DB>>(
        &mut self,
        query: Q,
    ) -> sqlx::Result<Option<Q::Output>> {
        self.fetch(Statement::unchecked(query)?, 1).await?.pop().map(Q::decode).transpose()
    }

    /// Executes a query and returns all rows.
    ///
    /// # Errors
    /// When the query is refused or fails.
    pub async fn fetch_all<'q, Q: ReadQuery<DB> + Execute<'q, DB>>(
        &mut self,
        query: Q,
    ) -> sqlx::Result<Vec<Q::Output>> {
        self.fetch(Statement::unchecked(query)?, usize::MAX)
            .await?
            .into_iter()
            .map(Q::decode)
            .collect()
    }

    /// Executes a statement whose rows are not needed, such as `SET LOCAL` or `SAVEPOINT`.
    ///
    /// # Errors
    /// When the statement is refused or fails.
    pub async fn execute<'q>(&mut self, statement: impl Execute<'q, DB>) -> sqlx::Result<()> {
        self.fetch(Statement::unchecked(statement)?, 0).await.map(drop)
    }

    async fn fetch(
        &mut self,
        statement: Statement<DB>,
        max_rows: usize,
    ) -> sqlx::Result<Vec<DB::Row>> {
        let rows = match &mut self.0 {
            Source::Snapshot(snapshot) => snapshot.fetch(statement, max_rows).await,
            Source::Trial(lease) => lease.fetch(statement, max_rows).await,
        };
        rows.map_err(reader_error)
    }
}

impl<DB: SqlDatabase> fmt::Debug for Reader<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("database", &DB::NAME).finish_non_exhaustive()
    }
}
