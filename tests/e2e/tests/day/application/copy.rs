//! The application's SQL copy: a SQLite table with a row for each of its events and erasures.

use std::path::Path;

use anyhow::Context;
use waltz_client::erasure::ERASED_EVENT;
use waltz_client::operator::Lineage;
use waltz_client::{CallbackError, ClientCallbacks, Mark, PartitionId, Query, Transaction, Utf8};
use waltz_sql::sqlx::sqlite::{SqliteConnectOptions, SqliteSynchronous};
use waltz_sql::sqlx::{self, Sqlite, SqlitePool};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks};

use super::EVENTS;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(super) partition: u32,
    pub(super) id: u64,
    pub(super) event: String,
    pub(crate) data: String,
}

impl Row {
    /// Matches the transactions that get a row.
    pub(super) fn query() -> Query {
        EVENTS.into_iter().fold(Query::new().event(ERASED_EVENT), Query::event)
    }

    pub(super) async fn of(transaction: &Transaction) -> Result<Self, CallbackError> {
        Ok(Self {
            partition: transaction.partition().0,
            id: transaction.id().0,
            event: transaction.event().unwrap_or_default().to_owned(),
            data: transaction.data(&Utf8).await?,
        })
    }
}

struct Rows;

impl SqlApply<Sqlite> for Rows {
    fn events(&self) -> Events {
        Events::new(EVENTS.into_iter().chain([ERASED_EVENT]))
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        let Row { partition, id, event, data } = Row::of(transaction).await?;
        let insert = sqlx::query("INSERT INTO events VALUES (?, ?, ?, ?)");
        connection.execute(insert.bind(partition).bind(id as i64).bind(event).bind(data)).await?;
        Ok(())
    }
}

pub(crate) struct SqlCopy(SqlCallbacks<Sqlite, Rows>);

impl SqlCopy {
    pub(crate) async fn create(file: &Path) -> anyhow::Result<Self> {
        let options = SqliteConnectOptions::new().filename(file).create_if_missing(true);
        let pool = SqlitePool::connect_with(options.synchronous(SqliteSynchronous::Off)).await?;
        // Without a key, a transaction that is applied twice shows as two rows.
        let table = "CREATE TABLE events (partition_id INTEGER, id INTEGER, event TEXT, data TEXT)";
        sqlx::query(table).execute(&pool).await?;
        let callbacks = SqlCallbacks::new(pool, Rows);
        callbacks.migrate().await?;
        Ok(Self(callbacks))
    }

    pub(crate) fn callbacks(&self) -> impl ClientCallbacks + use<> {
        self.0.clone()
    }

    /// All rows, by partition and id.
    pub(crate) async fn rows(&self) -> anyhow::Result<Vec<Row>> {
        let select = sqlx::query_as("SELECT * FROM events ORDER BY partition_id, id");
        let rows: Vec<(u32, i64, String, String)> = select.fetch_all(self.0.pool()).await?;
        let row = |(partition, id, event, data)| Row { partition, id: id as u64, event, data };
        Ok(rows.into_iter().map(row).collect())
    }

    /// Undoes what the copy has applied beyond a fork, as `docs/recovery.md` describes. Returns the fork's mark.
    pub(super) async fn set_back(
        &self,
        partition: PartitionId,
        lineage: &Lineage,
    ) -> anyhow::Result<Mark> {
        let followed = self.0.feed_start(partition).await.map_err(anyhow::Error::from_boxed)?.log;
        let fork = followed.and_then(|log| lineage.forked_after(log));
        let fork = fork.with_context(|| format!("{lineage:?} has not forked from {followed:?}"))?;
        for statement in [
            "DELETE FROM events WHERE id >= ? AND partition_id = ?",
            "UPDATE waltz_marks SET next_id = ?, log_id = NULL WHERE partition_id = ?",
        ] {
            sqlx::query(statement)
                .bind(fork.count() as i64)
                .bind(partition.0)
                .execute(self.0.pool())
                .await?;
        }
        Ok(fork)
    }
}
