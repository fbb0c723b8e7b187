//! The branches' database: account balances, the state of each transfer, and what each branch has received.

use waltz_client::errors::{CallbackError, NotYetKnown};
use waltz_client::{Json, PartitionId, Transaction};
use waltz_sql::sqlx::query::QueryScalar;
use waltz_sql::sqlx::sqlite::SqliteArguments;
use waltz_sql::sqlx::{self, Sqlite, SqlitePool};
use waltz_sql::{Connection, Reader, SqlApply, SqlCallbacks};

use crate::log::{Account, BRANCHES, Entry};

pub(crate) const TABLES: &[&str] = &[
    "CREATE TABLE IF NOT EXISTS accounts (account INTEGER PRIMARY KEY, cents INTEGER NOT NULL)",
    "CREATE TABLE IF NOT EXISTS transfers (
        number INTEGER PRIMARY KEY, cents INTEGER NOT NULL, state TEXT NOT NULL)",
    "CREATE TABLE IF NOT EXISTS received (
        branch INTEGER, sender INTEGER, origin TEXT NOT NULL, PRIMARY KEY (branch, sender))",
];

/// What is done to the database for each transaction of the log.
pub(crate) struct Ledger;

/// The database, which contexts read.
pub(crate) type Books = SqlCallbacks<Sqlite, Ledger>;

impl SqlApply<Sqlite> for Ledger {
    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        if transaction.header() != BRANCHES {
            return Ok(());
        }
        let entry: Entry = transaction.data(&Json).await.map_err(NotYetKnown::new)?;
        if let Some(origin) = entry.origin() {
            let receive = sqlx::query("INSERT OR REPLACE INTO received VALUES (?, ?, ?)")
                .bind(transaction.partition().0)
                .bind(origin.partition.0)
                .bind(origin.to_string());
            connection.execute(receive).await?;
        }
        let (account, cents) = match entry {
            Entry::Opened { account, cents } => (account, cents),
            Entry::Sent(transfer) => (transfer.from, -transfer.cents),
            Entry::Received { transfer, .. } => (transfer.to, transfer.cents),
            Entry::Refused { .. } => return Ok(()),
            Entry::Refunded { transfer, .. } => (transfer.from, transfer.cents),
        };
        let post = sqlx::query(
            "INSERT INTO accounts VALUES (?, ?)
             ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents",
        );
        connection.execute(post.bind(account).bind(cents)).await?;
        let (transfer, state) = match entry {
            Entry::Sent(transfer) => (transfer, "on its way"),
            Entry::Received { transfer, .. } => (transfer, "received"),
            Entry::Refunded { transfer, .. } => (transfer, "refunded"),
            Entry::Opened { .. } | Entry::Refused { .. } => return Ok(()),
        };
        // The branches are applied side by side: the end of a transfer may come before its beginning.
        let note = sqlx::query(
            "INSERT INTO transfers VALUES (?, ?, ?) ON CONFLICT (number) DO UPDATE
             SET state = CASE excluded.state WHEN 'on its way' THEN state ELSE excluded.state END",
        );
        connection.execute(note.bind(transfer.number).bind(transfer.cents).bind(state)).await?;
        Ok(())
    }
}

/// What an account has; `None`: there is no such account.
pub(crate) async fn balance(
    rows: &mut Reader<Sqlite>,
    account: Account,
) -> sqlx::Result<Option<i64>> {
    let query = sqlx::query_scalar("SELECT cents FROM accounts WHERE account = ?");
    rows.fetch_optional(query.bind(account)).await
}

/// The query for the origin of what a branch has received last from another one.
pub(crate) fn last_received(
    branch: PartitionId,
    sender: PartitionId,
) -> QueryScalar<'static, Sqlite, String, SqliteArguments> {
    let query = sqlx::query_scalar("SELECT origin FROM received WHERE branch = ? AND sender = ?");
    query.bind(branch.0).bind(sender.0)
}

/// Whether somebody has ordered a transfer of this number.
pub(crate) async fn is_known(rows: &mut Reader<Sqlite>, number: i64) -> sqlx::Result<bool> {
    let query = sqlx::query_scalar("SELECT COUNT(*) > 0 FROM transfers WHERE number = ?");
    rows.fetch_one(query.bind(number)).await
}

/// All accounts, how many cents they have, and how many are on their way.
pub(crate) async fn totals(pool: &SqlitePool) -> sqlx::Result<(i64, i64, i64)> {
    let query = sqlx::query_as(
        "SELECT COUNT(*), SUM(cents),
         (SELECT COALESCE(SUM(cents), 0) FROM transfers WHERE state = 'on its way') FROM accounts",
    );
    query.fetch_one(pool).await
}

/// How many transfers ended in each state.
pub(crate) async fn states(pool: &SqlitePool) -> sqlx::Result<Vec<(String, i64)>> {
    let query =
        sqlx::query_as("SELECT state, COUNT(*) FROM transfers GROUP BY state ORDER BY state");
    query.fetch_all(pool).await
}
