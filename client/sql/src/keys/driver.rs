//! Performs the steps of the key store's rules with `sqlx`. It decides nothing.

use std::io;
use std::time::Duration;

use futures_util::FutureExt;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
use futures_util::TryStreamExt;
use sqlx::Pool;
use sqlx::pool::PoolConnection;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
use sqlx::{AssertSqlSafe, Either, Executor, Row};
use tokio::time::{Instant, sleep, timeout};
use waltz_client::erasure::sql::{KeyDialect, KeyDriver, KeyFailure, KeyRows, KeyStatement};
use waltz_marks::Severity;

use crate::database::{SqlDatabase, describe};

/// A database that can store keys. Not implemented outside of this crate.
pub trait KeyDatabase: SqlDatabase {
    /// The kind of database.
    #[doc(hidden)]
    const KEY_DIALECT: KeyDialect;

    /// Executes a statement.
    #[doc(hidden)]
    fn execute(
        connection: &mut Self::Connection,
        statement: KeyStatement,
    ) -> impl Future<Output = sqlx::Result<KeyRows>> + Send;
}

macro_rules! key_database {
    ($feature:literal, $database:ident) => {
        #[cfg(feature = $feature)]
        impl KeyDatabase for sqlx::$database {
            const KEY_DIALECT: KeyDialect = KeyDialect::$database;

            async fn execute(
                connection: &mut Self::Connection,
                KeyStatement { sql, parameters, .. }: KeyStatement,
            ) -> sqlx::Result<KeyRows> {
                let mut steps = if parameters.is_empty() {
                    connection.fetch_many(sqlx::raw_sql(AssertSqlSafe(sql)))
                } else {
                    // Behind PgBouncer, the name of a cached statement may stand for another client's statement.
                    let is_cached = Self::KEY_DIALECT != KeyDialect::Postgres;
                    let query = sqlx::query::<Self>(AssertSqlSafe(sql)).persistent(is_cached);
                    connection
                        .fetch_many(parameters.into_iter().fold(query, |it, one| it.bind(one)))
                };
                let mut result = KeyRows::default();
                while let Some(step) = steps.try_next().await? {
                    match step {
                        Either::Left(done) => result.changed += done.rows_affected(),
                        Either::Right(row) => {
                            let texts = (0..row.len()).map(|column| row.try_get_unchecked(column));
                            result.rows.push(texts.collect::<sqlx::Result<_>>()?);
                        }
                    }
                }
                Ok(result)
            }
        }
    };
}

key_database!("postgres", Postgres);
key_database!("mysql", MySql);
key_database!("sqlite", Sqlite);

pub(super) struct Driver<DB: KeyDatabase> {
    pool: Pool<DB>,
    connection: Option<PoolConnection<DB>>,
    timeout: Duration,
    began: Instant,
}

impl<DB: KeyDatabase> Driver<DB> {
    pub(super) fn new(pool: Pool<DB>) -> Self {
        Self { pool, connection: None, timeout: Duration::ZERO, began: Instant::now() }
    }

    /// Closes the socket without waiting for the server.
    fn discard(&mut self) {
        drop(self.connection.take().map(PoolConnection::detach));
    }
}

async fn bounded<DB: KeyDatabase, T>(
    pool: &Pool<DB>,
    limit: Duration,
    wait: impl Future<Output = sqlx::Result<T>>,
) -> Result<T, KeyFailure<sqlx::Error>> {
    let outcome = match DB::KEY_DIALECT {
        KeyDialect::Sqlite => wait.await,
        _ => timeout(limit, wait).await.unwrap_or_else(|_| {
            // The idle connections have probably been lost too, and each would cost another timeout.
            for _ in 0..pool.num_idle() {
                drop(pool.try_acquire().map(PoolConnection::detach));
            }
            let reason = format!("the key store's database did not answer within {limit:?}");
            Err(io::Error::new(io::ErrorKind::TimedOut, reason).into())
        }),
    };
    outcome.map_err(|error| match describe::<DB>(&error).severity(DB::DIALECT) {
        Severity::Permanent => KeyFailure::Permanent(error),
        Severity::Contention => KeyFailure::Contention(error),
        _ => KeyFailure::Unavailable(error),
    })
}

impl<DB: KeyDatabase> KeyDriver for Driver<DB> {
    type Error = sqlx::Error;

    const PREPARES_SEPARATELY: bool = true;

    async fn connect(&mut self, timeout: Duration) -> Result<KeyDialect, KeyFailure<sqlx::Error>> {
        self.timeout = timeout;
        self.connection = Some(bounded(&self.pool, timeout, self.pool.acquire()).await?);
        Ok(DB::KEY_DIALECT)
    }

    async fn execute(
        &mut self,
        statement: KeyStatement,
    ) -> Result<KeyRows, KeyFailure<sqlx::Error>> {
        let connection = self.connection.as_mut().expect("the rules connect first");
        bounded(&self.pool, self.timeout, DB::execute(connection, statement)).await
    }

    async fn release(&mut self, discard: bool) {
        if discard {
            self.discard();
        } else if let Some(mut connection) = self.connection.take() {
            // The pool pings a returned connection without a timeout, so a silent one would keep its place for ever.
            let pool = self.pool.clone();
            let limit = self.timeout;
            let returned = connection.return_to_pool();
            tokio::spawn(async move { bounded(&pool, limit, returned.map(Ok)).await });
        }
    }

    async fn sleep(&mut self, pause: Duration) {
        sleep(pause).await;
    }

    fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }
}

impl<DB: KeyDatabase> Drop for Driver<DB> {
    fn drop(&mut self) {
        self.discard();
    }
}
