//! The bank's account service: transfers money and stores each account's balance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use waltz_client::errors::{CallbackError, Conflict};
use waltz_client::{
    EventKind, Json, PartitionId, Transaction, TransactionBuilder, TransactionContext,
};
use waltz_sql::sqlx::{self, PgPool, Postgres};
use waltz_sql::{Connection, Events, Reader, SqlApply, SqlCallbacks};

use crate::log::{self, Account, Entry};

pub(crate) const TABLE: &str = "CREATE TABLE IF NOT EXISTS accounts (
    account BIGINT PRIMARY KEY, cents BIGINT NOT NULL, changed_by BIGINT NOT NULL)";

/// What is done to the database for each transaction of the log.
pub(crate) struct Accounts;

/// The database, which contexts read.
pub(crate) type Bank = SqlCallbacks<Postgres, Accounts>;

impl SqlApply<Postgres> for Accounts {
    fn events(&self) -> Events {
        Events::new(log::EVENTS)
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
            let post = sqlx::query(
                "INSERT INTO accounts VALUES ($1, $2, $3) ON CONFLICT (account) DO UPDATE
                 SET cents = accounts.cents + EXCLUDED.cents, changed_by = EXCLUDED.changed_by",
            );
            let id = i64::try_from(transaction.id().0)?;
            connection.execute(post.bind(account).bind(cents).bind(id)).await?;
        }
        Ok(())
    }
}

/// An account as it is now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Balance {
    pub(crate) cents: i64,
    /// The id of the transaction that made it so.
    pub(crate) changed_by: i64,
}

/// All accounts.
pub(crate) async fn balances(pool: &PgPool) -> sqlx::Result<BTreeMap<Account, Balance>> {
    let rows: Vec<(Account, i64, i64)> =
        sqlx::query_as("SELECT account, cents, changed_by FROM accounts").fetch_all(pool).await?;
    let balance = |(account, cents, changed_by)| (account, Balance { cents, changed_by });
    Ok(rows.into_iter().map(balance).collect())
}

async fn balance(rows: &mut Reader<Postgres>, account: Account) -> sqlx::Result<Option<i64>> {
    let query = sqlx::query_scalar("SELECT cents FROM accounts WHERE account = $1");
    rows.fetch_optional(query.bind(account)).await
}

/// Opens an account, unless it is open.
pub(crate) struct Open {
    pub(crate) bank: Bank,
    pub(crate) account: Account,
}

impl TransactionContext for Open {
    fn partition(&self, partitions: u32) -> PartitionId {
        log::partition(self.account, partitions)
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let mut rows = self.bank.read(builder).await?;
        if balance(&mut rows, self.account).await?.is_some() {
            return Ok(false);
        }
        let entry = Entry::Opened { account: self.account, cents: log::OPENING_CENTS };
        builder.event(entry.event()).write_lock(log::lock(self.account)).data(&Json, &entry)?;
        Ok(true)
    }
}

/// Moves money, if there is enough of it.
pub(crate) struct Transfer {
    pub(crate) bank: Bank,
    pub(crate) from: Account,
    pub(crate) to: Account,
    pub(crate) cents: i64,
    /// Counts how often transfers met a conflict.
    pub(crate) conflicts: Arc<AtomicU64>,
}

impl TransactionContext for Transfer {
    fn partition(&self, partitions: u32) -> PartitionId {
        log::partition(self.from, partitions)
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let Self { from, to, cents, .. } = *self;
        let mut rows = self.bank.read(builder).await?;
        let balance = balance(&mut rows, from).await?.ok_or("there is no such account")?;
        if balance < cents {
            return Ok(false);
        }
        let entry = Entry::Transferred { from, to, cents };
        builder
            .event(entry.event())
            // It depends on what the payer has, and changes it.
            .write_lock(log::lock(from))
            // It changes what the receiver has, and does not depend on it.
            .append_lock(log::lock(to))
            .data(&Json, &entry)?;
        Ok(true)
    }

    fn on_lock_failure(&mut self, _: &Conflict) {
        self.conflicts.fetch_add(1, Ordering::Relaxed);
    }
}
