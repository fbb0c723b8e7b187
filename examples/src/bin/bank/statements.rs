//! The bank's statement service: a read model in its own database, with a row for every change of an account. It only
//! reads the log, and never appends.

use std::collections::BTreeMap;

use waltz_client::errors::CallbackError;
use waltz_client::{EventKind, Json, Transaction};
use waltz_sql::sqlx::{self, PgPool, Postgres};
use waltz_sql::{Connection, Events, SqlApply};

use crate::log::{Account, EVENTS, Entry};

pub(crate) const TABLE: &str = "CREATE TABLE IF NOT EXISTS lines (
    account BIGINT, id BIGINT, cents BIGINT NOT NULL, balance BIGINT NOT NULL,
    PRIMARY KEY (account, id))";

/// What is done to the database for each transaction of the log.
pub(crate) struct Statements;

impl SqlApply<Postgres> for Statements {
    fn events(&self) -> Events {
        Events::new(EVENTS)
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, Postgres>,
    ) -> Result<(), CallbackError> {
        // Erasures and repairs always arrive, but don't concern these tables.
        if transaction.event_kind() != EventKind::Application {
            return Ok(());
        }
        let entry: Entry = transaction.data(&Json).await?;
        for (account, cents) in entry.postings() {
            let line = sqlx::query(
                "INSERT INTO lines SELECT $1, $2, $3, $3 + COALESCE(
                 (SELECT balance FROM lines WHERE account = $1 ORDER BY id DESC LIMIT 1), 0)",
            );
            let id = i64::try_from(transaction.id().0)?;
            connection.execute(line.bind(account).bind(id).bind(cents)).await?;
        }
        Ok(())
    }
}

/// The balance after each line, by account and transaction.
pub(crate) async fn balances(pool: &PgPool) -> sqlx::Result<BTreeMap<(Account, i64), i64>> {
    let rows: Vec<(Account, i64, i64)> =
        sqlx::query_as("SELECT account, id, balance FROM lines").fetch_all(pool).await?;
    Ok(rows.into_iter().map(|(account, id, balance)| ((account, id), balance)).collect())
}
