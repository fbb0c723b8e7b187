//! Executes the state machine's statements with `sqlx`.

use futures_util::TryStreamExt;
use sqlx::{AssertSqlSafe, Either, Row, SqlSafeStr};
use waltz_marks::{Cell, Reply, Rows};

use crate::database::statement::Statement;
use crate::database::{SqlDatabase, describe};
use crate::error::Cause;

/// Executes SQL text that the state machine has generated.
pub(crate) async fn execute<DB: SqlDatabase>(
    connection: &mut DB::Connection,
    sql: impl Into<String>,
) -> Result<Rows, sqlx::Error> {
    last_result::<DB>(connection, Statement::own(AssertSqlSafe(sql.into()).into_sql_str())).await
}

/// The text may have several statements, of which the last one counts.
pub(crate) async fn last_result<DB: SqlDatabase>(
    connection: &mut DB::Connection,
    statement: Statement<DB>,
) -> Result<Rows, sqlx::Error> {
    let mut steps = DB::fetch_many(connection, statement);
    let mut rows = Vec::new();
    let mut last = (0, Vec::new());
    while let Some(step) = steps.try_next().await? {
        match step {
            Either::Left(result) => last = (DB::rows_affected(&result), std::mem::take(&mut rows)),
            Either::Right(row) => rows.push(row),
        }
    }
    let (changed, rows) = last;
    let mut first = Vec::new();
    if let Some(row) = rows.first() {
        for column in 0..row.len() {
            first.push(match DB::integer_at(row, column) {
                Some(number) => Cell::Number(number),
                None => DB::text_at(row, column)?.map_or(Cell::Null, Cell::Text),
            });
        }
    }
    Ok(Rows { count: changed.max(rows.len() as u64), first })
}

pub(crate) fn failed<DB: SqlDatabase>(error: sqlx::Error) -> Reply<Cause> {
    Reply::Failed(describe::<DB>(&error), Cause::Database(error))
}
