//! Compares the tables of two databases, by performing the steps of [`waltz_marks::rows`] with `sqlx`.

use std::time::Duration;

use thiserror::Error;
use tokio::time::{Instant, sleep};
use waltz_marks::Cell;
use waltz_marks::rows::{Comparison, ReadStep, RowsError, Scope, Side};
use waltz_protocol::time::Time;

use crate::apply::SqlApply;
use crate::callbacks::SqlCallbacks;
use crate::database::SqlDatabase;
use crate::driver::Driver;
use crate::error::{SqlError, sql_error};
use crate::execute::execute;
use crate::shared::Shared;
use crate::watchdog::Watchdog;

/// Why two databases could not be compared. A difference is not an error.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CompareError {
    /// One of the databases failed.
    #[error(transparent)]
    Database(#[from] SqlError),
    /// The scope does not fit the tables, the marks did not become equal, or a migration interfered.
    #[error(transparent)]
    Rows(#[from] RowsError),
}

impl<DB: SqlDatabase, A: SqlApply<DB>> SqlCallbacks<DB, A> {
    /// Compares this copy with the `serving` database at equal marks, in bounded memory. Call it on the callbacks of a
    /// [`Rebuild`](waltz_client::Rebuild) that has caught up.
    ///
    /// The copy is held back until the marks are equal, for at most `timeout`. The serving database is only read, in
    /// one snapshot, so `serving` needs no client.
    ///
    /// # Errors
    /// When a database fails, there are no tables to compare, or the marks don't become equal in time.
    pub async fn compare_with(
        &self,
        serving: &SqlCallbacks<DB, impl SqlApply<DB>>,
        scope: Scope,
        timeout: Duration,
    ) -> Result<Comparison, CompareError> {
        self.compare(serving, scope, Some(timeout)).await
    }

    /// Like [`Self::compare_with`], but compares the rows as they are now, whatever the marks say.
    ///
    /// # Errors
    /// When a database fails, or there are no tables to compare.
    pub async fn compare_now(
        &self,
        original: &SqlCallbacks<DB, impl SqlApply<DB>>,
        scope: Scope,
    ) -> Result<Comparison, CompareError> {
        self.compare(original, scope, None).await
    }

    async fn compare(
        &self,
        original: &SqlCallbacks<DB, impl SqlApply<DB>>,
        scope: Scope,
        timeout: Option<Duration>,
    ) -> Result<Comparison, CompareError> {
        let original = original.shared();
        let copy = self.shared();
        let mut reading = copy.marks.compare(&original.marks, scope, timeout);
        let began = Instant::now();
        let mut answer = None;
        let mut snapshots = Snapshots { original: None, copy: None };
        loop {
            match reading.resume(Time::ZERO + began.elapsed(), answer.take()) {
                ReadStep::Open(side) => {
                    let snapshot = match side {
                        Side::Original => OpenSnapshot::of(original).await?,
                        Side::Copy => OpenSnapshot::of(copy).await?,
                    };
                    *snapshots.of(side) = Some(snapshot);
                }
                ReadStep::Query(side, query) => {
                    let snapshot = snapshots.of(side).as_mut();
                    answer = snapshot.expect("a query follows `Open`").query(query.sql).await?;
                }
                ReadStep::Close(side) => *snapshots.of(side) = None,
                ReadStep::Sleep(pause) => sleep(pause).await,
                ReadStep::End(result) => return Ok(result?),
            }
        }
    }
}

/// The snapshots that a comparison has open.
struct Snapshots<'a, DB: SqlDatabase> {
    original: Option<OpenSnapshot<'a, DB>>,
    copy: Option<OpenSnapshot<'a, DB>>,
}

impl<'a, DB: SqlDatabase> Snapshots<'a, DB> {
    fn of(&mut self, side: Side) -> &mut Option<OpenSnapshot<'a, DB>> {
        match side {
            Side::Original => &mut self.original,
            Side::Copy => &mut self.copy,
        }
    }
}

struct OpenSnapshot<'a, DB: SqlDatabase> {
    transaction: sqlx::Transaction<'static, DB>,
    watchdog: Watchdog<'a, DB>,
}

impl<'a, DB: SqlDatabase> OpenSnapshot<'a, DB> {
    async fn of(shared: &'a Shared<DB, impl SqlApply<DB>>) -> Result<Self, SqlError> {
        let operation = shared.marks.snapshot(None);
        let watchdog = Watchdog::new(&shared.marks, &shared.pools, operation.backend());
        let mut driver = Driver::new(shared, operation, &[]);
        driver.run().await.map_err(sql_error)?;
        let transaction = driver.into_snapshot().expect("a snapshot that succeeds stays open");
        Ok(Self { transaction, watchdog })
    }

    async fn query(&mut self, sql: String) -> Result<Option<String>, SqlError> {
        let rows = self.watchdog.wait(execute::<DB>(&mut self.transaction, sql)).await;
        let rows =
            rows.map_err(|source| SqlError::Database { action: "read the tables", source })?;
        Ok(rows.first.into_iter().next().and_then(Cell::into_text))
    }
}
