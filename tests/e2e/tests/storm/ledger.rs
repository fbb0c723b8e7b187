//! The service's database: the counters of the self-checking load, and a row for every applied transaction.
//!
//! If a transaction is applied twice, out of order, or after a change that it should have conflicted with, it
//! does not fit its counter, and the service stops.

use std::future::Future;

use sqlx::{MySql, MySqlPool, PgPool, Postgres, Row, Sqlite, SqlitePool};
use waltz_bench::checked::{Counters, Step};
use waltz_client::{
    CallbackError, Mark, PartitionId, Transaction, TransactionBuilder, TransactionId,
};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks, SqlDatabase, sqlx};

/// How many partitions there are.
pub(crate) const PARTITIONS: u32 = 4;
/// How many counters each has.
pub(crate) const COUNTERS: u32 = 250;

/// A counter's number in the database.
fn number(partition: PartitionId, counter: u32) -> i64 {
    i64::from(partition.0 * COUNTERS + counter)
}

/// What the note of a transaction says: no other one takes this counter to this value.
pub(crate) async fn note_of(transaction: &Transaction) -> Result<i64, CallbackError> {
    let Step { counter, value, .. } = step_of(transaction).await?;
    Ok(value as i64 * i64::from(COUNTERS) + i64::from(counter))
}

async fn step_of(transaction: &Transaction) -> Result<Step, CallbackError> {
    Step::decode(&transaction.bytes().await?).ok_or_else(|| "it is no step".into())
}

/// Applies steps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ledger;

/// The counters as decisions read them, in a snapshot. MariaDB shows a commit to other sessions before it has written it to
/// disk, so after a kill a direct read could be older than the client's mark.
pub(crate) struct Applied<DB: SqlDatabase>(pub(crate) SqlCallbacks<DB, Ledger>);

impl<DB: SqlDatabase> Clone for Applied<DB> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// The ledger's tables, in whichever database.
pub(crate) trait Book: Clone + Send + Sync + 'static {
    type Database: SqlDatabase;

    /// Makes the tables and the counters.
    fn create(&self) -> impl Future<Output = sqlx::Result<()>> + Send;
    /// What all counters come to.
    fn total(&self) -> impl Future<Output = sqlx::Result<i64>> + Send;
    /// The notes of a partition from an id on, in the order of ids, so many at most.
    fn notes(
        &self,
        partition: PartitionId,
        after: Mark,
        limit: i64,
    ) -> impl Future<Output = sqlx::Result<Vec<(TransactionId, i64)>>> + Send;
    /// The pool itself.
    fn pool(&self) -> sqlx::Pool<Self::Database>;
}

macro_rules! ledger {
    ($database:ty, $pool:ty, $argument:literal) => {
        ledger!(@ $database, $pool,
            concat!("SELECT value FROM counters WHERE counter = ", $argument, "1"),
            concat!("UPDATE counters SET value = ", $argument, "1 WHERE counter = ", $argument, "2"),
            concat!("INSERT INTO notes (part, id, operation) VALUES (",
                $argument, "1, ", $argument, "2, ", $argument, "3)"),
            concat!("SELECT id, operation FROM notes WHERE part = ", $argument, "1 AND id >= ",
                $argument, "2 ORDER BY id LIMIT ", $argument, "3"));
    };
    (@ $database:ty, $pool:ty, $read:expr, $write:expr, $note:expr, $notes:expr) => {
        impl SqlApply<$database> for Ledger {
            fn events(&self) -> Events {
                Events::all()
            }

            async fn apply(
                &self,
                transaction: &Transaction,
                connection: &mut Connection<'_, $database>,
            ) -> Result<(), CallbackError> {
                let partition = transaction.partition();
                let id = transaction.id().0 as i64;
                let Step { counter, value, .. } = step_of(transaction).await?;
                let counter = number(partition, counter);
                let value = value as i64;
                let row = connection.fetch_one(sqlx::query($read).bind(counter)).await?;
                let before: i64 = row.try_get(0)?;
                if value != before + 1 {
                    return Err(format!("counter {counter} goes from {before} to {value}").into());
                }
                connection.execute(sqlx::query($write).bind(value).bind(counter)).await?;
                let note = sqlx::query($note).bind(i64::from(partition.0)).bind(id);
                let note = note.bind(note_of(transaction).await?);
                connection.execute(note).await?;
                Ok(())
            }

            fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError) {
                super::instance::give_up(transaction, error);
            }
        }

        impl Counters for Applied<$database> {
            async fn value(
                &self,
                builder: &mut TransactionBuilder,
                counter: u32,
            ) -> Result<u64, CallbackError> {
                let read = sqlx::query_scalar($read).bind(number(builder.partition(), counter));
                let value: i64 = self.0.read(builder).await?.fetch_one(read).await?;
                Ok(value as u64)
            }
        }

        impl Book for $pool {
            type Database = $database;

            async fn create(&self) -> sqlx::Result<()> {
                for table in TABLES {
                    sqlx::query(table).execute(self).await?;
                }
                for counter in 0..PARTITIONS * COUNTERS {
                    let counter = sqlx::AssertSqlSafe(format!(
                        "INSERT INTO counters (counter, value) VALUES ({counter}, 0)"
                    ));
                    sqlx::query(counter).execute(self).await?;
                }
                Ok(())
            }

            async fn total(&self) -> sqlx::Result<i64> {
                let rows = sqlx::query("SELECT value FROM counters").fetch_all(self).await?;
                rows.iter().map(|row| row.try_get::<i64, _>(0)).sum()
            }

            async fn notes(
                &self,
                partition: PartitionId,
                after: Mark,
                limit: i64,
            ) -> sqlx::Result<Vec<(TransactionId, i64)>> {
                let first = after.next().0 as i64;
                let notes =
                    sqlx::query($notes).bind(i64::from(partition.0)).bind(first).bind(limit);
                let rows = notes.fetch_all(self).await?;
                let note = |row: &<$database as sqlx::Database>::Row| {
                    Ok((TransactionId(row.try_get::<i64, _>(0)? as u64), row.try_get(1)?))
                };
                rows.iter().map(note).collect()
            }

            fn pool(&self) -> sqlx::Pool<$database> {
                self.clone()
            }
        }
    };
}

/// No key on notes: one that came twice is to be seen.
const TABLES: [&str; 3] = [
    "CREATE TABLE counters (counter BIGINT NOT NULL PRIMARY KEY, value BIGINT NOT NULL)",
    "CREATE TABLE notes (part BIGINT NOT NULL, id BIGINT NOT NULL, operation BIGINT NOT NULL)",
    "CREATE INDEX notes_by_id ON notes (part, id)",
];

ledger!(Postgres, PgPool, "$");
ledger!(Sqlite, SqlitePool, "?");
ledger!(@ MySql, MySqlPool,
    "SELECT value FROM counters WHERE counter = ?",
    "UPDATE counters SET value = ? WHERE counter = ?",
    "INSERT INTO notes (part, id, operation) VALUES (?, ?, ?)",
    "SELECT id, operation FROM notes WHERE part = ? AND id >= ? ORDER BY id LIMIT ?");
