//! The `sqlx` driver for SQLite.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use sqlx::error::DatabaseError;
use sqlx::sqlite::{SqliteConnection, SqliteQueryResult, SqliteRow};
use sqlx::{Executor, Pool, Row, Sqlite};
use waltz_marks::Failure;

use super::dialect::{Dialect, Steps};
use crate::database::statement::Statement;

/// How many instructions of SQLite's virtual machine run between two checks for an interrupt.
const INTERRUPT_INTERVAL: i32 = 10_000;

impl Dialect for Sqlite {
    const DIALECT: waltz_marks::Dialect = waltz_marks::Dialect::Sqlite;

    const PREPARES_ONE: bool = false;

    // It panics otherwise, and whoever waits for the row may wait for ever.
    const KEEPS_COLUMNS: bool = true;

    fn add_codes(failure: &mut Failure, error: &dyn DatabaseError) {
        failure.code = error.code().and_then(|code| code.parse().ok());
    }

    fn fetch_many(
        connection: &mut SqliteConnection,
        statement: Statement<Self>,
    ) -> Steps<'_, Self> {
        Executor::fetch_many(connection, statement)
    }

    fn integer_at(row: &SqliteRow, column: usize) -> Option<i64> {
        row.try_get(column).ok()?
    }

    fn text_at(row: &SqliteRow, column: usize) -> Result<Option<String>, sqlx::Error> {
        row.try_get_unchecked(column)
    }

    fn interrupt_on(
        connection: &mut SqliteConnection,
        flag: Option<Arc<AtomicBool>>,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // If the connection's thread has crashed, the next statement reports that.
            let Ok(mut handle) = connection.lock_handle().await else { return };
            match flag {
                Some(flag) => handle.set_progress_handler(INTERRUPT_INTERVAL, move || {
                    !flag.swap(false, Ordering::Relaxed)
                }),
                None => handle.remove_progress_handler(),
            }
        })
    }

    fn share_write_lock(one: &Pool<Self>, other: &Pool<Self>) -> bool {
        let file = |pool: &Pool<Self>| {
            let name = pool.connect_options().get_filename().to_owned();
            name.canonicalize().unwrap_or(name)
        };
        file(one) == file(other)
    }

    fn rows_affected(result: &SqliteQueryResult) -> u64 {
        result.rows_affected()
    }
}
