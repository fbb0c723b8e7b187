//! A service that decides on entities, and answers queries from a SQL read model of them.
//!
//! `examples/accounts/` has the same service in Python and Java. Needs a node:
//! `cargo run --release -p waltz-server -- serve`.
#![expect(clippy::print_stdout, reason = "it shows what it did")]

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use waltz_client::{CallbackError, Client, DecideError, Entity};
use waltz_examples::own_log;
use waltz_sql::sqlx::sqlite::SqliteConnectOptions;
use waltz_sql::sqlx::{self, Sqlite, SqlitePool};
use waltz_sql::{ApplyChange, Connection, ReadModel, SqlCallbacks};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Books an amount on an account, and lists all balances.
#[derive(Debug, Parser)]
#[command(allow_negative_numbers = true)]
struct Arguments {
    /// The address of any node
    #[arg(long, default_value = "127.0.0.1:7400")]
    node: String,
    /// The file of the read model
    #[arg(long, default_value = "waltz-accounts.db")]
    database: PathBuf,
    account: String,
    cents: i64,
}

#[derive(Clone, Default)]
struct Account {
    cents: i64,
}

impl Entity for Account {
    const KIND: &str = "account";
    type Change = i64;

    fn apply(&mut self, cents: &i64) {
        self.cents += cents;
    }
}

struct Balances;

impl ApplyChange<Sqlite> for Balances {
    type Entity = Account;

    async fn apply(
        &self,
        key: &str,
        cents: &i64,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        let add = "INSERT INTO balances VALUES (?, ?)
                   ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents";
        connection.execute(sqlx::query(add).bind(key).bind(cents)).await?;
        Ok(())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let Arguments { node, database, account, cents } = Arguments::parse();
    let config = own_log(&node, "accounts").await?;
    let options = SqliteConnectOptions::new().filename(database).create_if_missing(true);
    let pool = SqlitePool::connect_with(options).await?;
    let table =
        "CREATE TABLE IF NOT EXISTS balances (account TEXT PRIMARY KEY, cents BIGINT NOT NULL)";
    sqlx::query(table).execute(&pool).await?;

    let database = SqlCallbacks::new(pool.clone(), ReadModel::new(Balances));
    database.migrate().await?;
    let client = Client::connect(config, database).await?;
    let accounts = client.entities::<Account>(1).with_timeout(TIMEOUT);

    let book = move |it: &Account| match it.cents + cents {
        ..0 => Err("too little money"),
        _ => Ok((vec![cents], ())),
    };
    match accounts.decide(&account, book).await {
        Ok(()) => {}
        Err(DecideError::Declined(reason)) => println!("{reason}"),
        Err(DecideError::Failed(error)) => return Err(error.into()),
    }
    accounts.wait_until_applied(&account, TIMEOUT).await?;

    let richest = sqlx::query_as::<_, (String, i64)>(
        "SELECT account, cents FROM balances ORDER BY cents DESC",
    );
    for (account, cents) in richest.fetch_all(&pool).await? {
        println!("{account} {cents}");
    }
    client.close().await;
    Ok(())
}
