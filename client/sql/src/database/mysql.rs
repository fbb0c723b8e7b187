//! The `sqlx` driver for MySQL and MariaDB.

use sqlx::error::DatabaseError;
use sqlx::mysql::{MySqlConnection, MySqlDatabaseError, MySqlQueryResult, MySqlRow};
use sqlx::{Executor, MySql, Row};
use waltz_marks::Failure;

use super::dialect::{Dialect, Steps};
use crate::database::statement::Statement;

impl Dialect for MySql {
    const DIALECT: waltz_marks::Dialect = waltz_marks::Dialect::MySql;

    const PREPARES_ONE: bool = true;

    fn add_codes(failure: &mut Failure, error: &dyn DatabaseError) {
        failure.sqlstate = error.code().map(String::from);
        failure.code = error.try_downcast_ref::<MySqlDatabaseError>().map(|it| it.number().into());
    }

    fn fetch_many(connection: &mut MySqlConnection, statement: Statement<Self>) -> Steps<'_, Self> {
        Executor::fetch_many(connection, statement)
    }

    fn integer_at(row: &MySqlRow, column: usize) -> Option<i64> {
        row.try_get(column).ok()?
    }

    fn text_at(row: &MySqlRow, column: usize) -> Result<Option<String>, sqlx::Error> {
        row.try_get_unchecked(column)
    }

    fn rows_affected(result: &MySqlQueryResult) -> u64 {
        result.rows_affected()
    }
}
