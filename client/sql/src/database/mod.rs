//! The supported databases, and the differences between their `sqlx` drivers.

pub(crate) mod statement;

use waltz_marks::{Failure, FailureKind};

#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;

/// A supported database: [`sqlx::Postgres`], [`sqlx::MySql`] (also for MariaDB) or [`sqlx::Sqlite`].
pub trait SqlDatabase: dialect::Dialect {}

impl<DB: dialect::Dialect> SqlDatabase for DB {}

/// Describes an error for the state machine, which classifies it.
pub(crate) fn describe<DB: SqlDatabase>(error: &sqlx::Error) -> Failure {
    let kind = match error {
        sqlx::Error::Io(_)
        | sqlx::Error::Protocol(_)
        | sqlx::Error::Tls(_)
        | sqlx::Error::PoolTimedOut
        | sqlx::Error::WorkerCrashed
        | sqlx::Error::BeginFailed => FailureKind::Connection,
        _ => FailureKind::Database,
    };
    let mut failure = Failure::new(kind, error);
    if let Some(error) = error.as_database_error() {
        DB::add_codes(&mut failure, error);
    }
    failure
}

pub(crate) mod dialect {
    use std::sync::Arc;
    use std::sync::atomic::AtomicBool;

    use futures_util::future::BoxFuture;
    use futures_util::stream::BoxStream;
    use sqlx::error::DatabaseError;
    use sqlx::{Database, Either, Pool};
    use waltz_marks::Failure;

    use crate::database::statement::Statement;

    /// What a statement comes to, step by step.
    pub(crate) type Steps<'c, DB> = BoxStream<
        'c,
        Result<Either<<DB as Database>::QueryResult, <DB as Database>::Row>, sqlx::Error>,
    >;

    /// Not implemented outside of this crate.
    pub trait Dialect: Database {
        /// The kind of database.
        const DIALECT: waltz_marks::Dialect;
        /// Whether the database refuses to prepare several statements at once.
        const PREPARES_ONE: bool;

        /// Whether the driver takes it for granted that a statement which it keeps has the same columns
        /// for ever.
        const KEEPS_COLUMNS: bool = false;

        /// Copies the server's error codes.
        fn add_codes(failure: &mut Failure, error: &dyn DatabaseError);

        /// Executes a statement.
        fn fetch_many(
            connection: &mut Self::Connection,
            statement: Statement<Self>,
        ) -> Steps<'_, Self>
        where
            Self: super::SqlDatabase;

        /// The value of a column, if it is an integer.
        fn integer_at(row: &Self::Row, column: usize) -> Option<i64>;

        /// The value of a column as text; `None` for `NULL`.
        fn text_at(row: &Self::Row, column: usize) -> Result<Option<String>, sqlx::Error>;

        /// Drops the connection's prepared statements, unless the server renews them after a migration.
        fn forget_statements(_: &mut Self::Connection) -> BoxFuture<'_, Result<(), sqlx::Error>> {
            Box::pin(async { Ok(()) })
        }

        /// Has a database without a server interrupt the running statement when the flag is set. `None` waits for that
        /// statement's end, and removes the flag.
        fn interrupt_on(_: &mut Self::Connection, _: Option<Arc<AtomicBool>>) -> BoxFuture<'_, ()> {
            Box::pin(async {})
        }

        /// Whether a write transaction in one pool blocks all writes in the other.
        fn share_write_lock(_: &Pool<Self>, _: &Pool<Self>) -> bool {
            false
        }

        /// How many rows a statement changed.
        fn rows_affected(result: &Self::QueryResult) -> u64;
    }
}
