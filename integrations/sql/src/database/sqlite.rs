//! The `sqlx` driver for SQLite.

use sqlx::error::DatabaseError;
use sqlx::sqlite::{SqliteConnection, SqliteQueryResult, SqliteRow};
use sqlx::{Executor, Row, Sqlite};
use waltz_marks::Failure;

use super::dialect::{Dialect, Steps};
use crate::database::statement::Statement;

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

    fn rows_affected(result: &SqliteQueryResult) -> u64 {
        result.rows_affected()
    }
}
