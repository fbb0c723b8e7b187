//! `Connection`, the guarded connection on which the application applies transactions. It refuses statements that could
//! end the database transaction.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::TryStreamExt;
use sqlx::{Either, Execute};
use waltz_marks::{Failure, FailureKind, Guard};

use crate::database::statement::Statement;
use crate::database::{SqlDatabase, describe};
use crate::error::StatementError;
use crate::watchdog::Watchdog;

/// The connection on which an application applies transactions.
///
/// It accepts anything that `sqlx` can execute ([`sqlx::query`](fn@sqlx::query) with its arguments, or a string), one
/// statement at a time, inside the database transaction that also advances the high-water mark. Statements that could
/// commit, roll back or change the isolation level are [refused](StatementError::Refused). Put session settings in the
/// pool's options.
///
/// After a statement fails, only `ROLLBACK TO SAVEPOINT` is accepted. Without that rollback the transaction is not
/// applied even if the application ignores the error, because databases differ in what an error undoes. A savepoint
/// lasts until [`SqlApply::apply`](crate::SqlApply::apply) returns.
pub struct Connection<'t, DB: SqlDatabase> {
    inner: &'t mut DB::Connection,
    guard: &'t Guard,
    /// The wrapper preserves the auto traits of this public type.
    watchdog: AssertUnwindSafe<&'t Watchdog<'t, DB>>,
    /// It stays set if the application drops the future of a statement.
    is_executing: bool,
}

impl<'t, DB: SqlDatabase> Connection<'t, DB> {
    pub(crate) fn new(
        inner: &'t mut DB::Connection,
        guard: &'t Guard,
        watchdog: &'t Watchdog<'t, DB>,
    ) -> Self {
        Self { inner, guard, watchdog: AssertUnwindSafe(watchdog), is_executing: false }
    }

    /// Executes a statement.
    ///
    /// # Errors
    /// When the statement is refused or the database fails.
    pub async fn execute<'q>(
        &mut self,
        query: impl Execute<'q, DB>,
    ) -> Result<DB::QueryResult, StatementError> {
        let statement = self.checked(query)?;
        Ok(self.run(statement, 0).await?.0)
    }

    /// Executes a query and returns its first row.
    ///
    /// # Errors
    /// When the statement is refused, the database fails, or there is no row. After [`sqlx::Error::RowNotFound`] the
    /// connection is still usable.
    pub async fn fetch_one<'q>(
        &mut self,
        query: impl Execute<'q, DB>,
    ) -> Result<DB::Row, StatementError> {
        let row = self.fetch_optional(query).await?;
        row.ok_or(StatementError::Database(sqlx::Error::RowNotFound))
    }

    /// Executes a query and returns its first row, if any.
    ///
    /// # Errors
    /// When the statement is refused or the database fails.
    pub async fn fetch_optional<'q>(
        &mut self,
        query: impl Execute<'q, DB>,
    ) -> Result<Option<DB::Row>, StatementError> {
        Ok(self.fetch(query, 1).await?.pop())
    }

    /// Executes a query and returns all rows.
    ///
    /// # Errors
    /// When the statement is refused or the database fails.
    pub async fn fetch_all<'q>(
        &mut self,
        query: impl Execute<'q, DB>,
    ) -> Result<Vec<DB::Row>, StatementError> {
        self.fetch(query, usize::MAX).await
    }

    pub(crate) async fn fetch<'q>(
        &mut self,
        query: impl Execute<'q, DB>,
        max_rows: usize,
    ) -> Result<Vec<DB::Row>, StatementError> {
        let statement = self.checked(query)?;
        Ok(self.run(statement, max_rows).await?.1)
    }

    /// Returns the flag that [`Self::interrupt`] needs.
    pub(crate) async fn make_interruptible(&mut self) -> Arc<AtomicBool> {
        let stop = Arc::<AtomicBool>::default();
        DB::interrupt_on(self.inner, Some(stop.clone())).await;
        stop
    }

    /// Gives up the database transaction if a statement is still running, so that nothing has to wait for it.
    pub(crate) async fn interrupt(&mut self, stop: &AtomicBool) {
        if std::mem::take(&mut self.is_executing) {
            let reason = "a statement was still running when its time in the trial ended";
            self.guard.statement_failed(&Failure::new(FailureKind::Connection, reason));
            self.watchdog.abandon(reason);
            stop.store(true, Ordering::Relaxed);
            DB::interrupt_on(self.inner, None).await;
        }
    }

    /// Executes what no application may.
    #[cfg(all(test, feature = "sqlite"))]
    pub(crate) async fn cheat(&mut self, sql: &'static str) -> Result<(), sqlx::Error> {
        let statement = Statement::own(sqlx::SqlStr::from_static(sql));
        run::<DB>(self.inner, statement, 0).await.map(drop)
    }

    /// Tells the guard if the application has dropped a statement, whose outcome is then unknown.
    pub(crate) fn report_abandoned_statement(&mut self) {
        if std::mem::take(&mut self.is_executing) {
            let reason = "a statement was dropped before it was done";
            self.guard.statement_failed(&Failure::new(FailureKind::Application, reason));
        }
    }

    fn checked<'q>(
        &mut self,
        query: impl Execute<'q, DB>,
    ) -> Result<Statement<DB>, StatementError> {
        self.report_abandoned_statement();
        Statement::checked(query, self.guard)
    }

    async fn run(
        &mut self,
        statement: Statement<DB>,
        max_rows: usize,
    ) -> Result<(DB::QueryResult, Vec<DB::Row>), StatementError> {
        self.is_executing = true;
        let executed = self.watchdog.wait(run::<DB>(self.inner, statement, max_rows)).await;
        self.is_executing = false;
        Ok(executed.inspect_err(|error| self.guard.statement_failed(&describe::<DB>(error)))?)
    }
}

/// Executes a statement to its end; of its rows, so many are kept.
pub(crate) async fn run<DB: SqlDatabase>(
    connection: &mut DB::Connection,
    statement: Statement<DB>,
    max_rows: usize,
) -> Result<(DB::QueryResult, Vec<DB::Row>), sqlx::Error> {
    let mut result = DB::QueryResult::default();
    let mut rows = Vec::new();
    let mut steps = DB::fetch_many(connection, statement);
    while let Some(step) = steps.try_next().await? {
        match step {
            Either::Left(part) => result.extend([part]),
            Either::Right(row) if rows.len() < max_rows => rows.push(row),
            Either::Right(_) => {}
        }
    }
    Ok((result, rows))
}

impl<DB: SqlDatabase> fmt::Debug for Connection<'_, DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("database", &DB::NAME).finish_non_exhaustive()
    }
}
