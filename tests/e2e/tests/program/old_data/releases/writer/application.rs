//! The application that writes the samples with a release's client, and continues them with today's.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_client::workers::WorkerOptions;
use waltz_client::{Client, ClientCallbacks, ClientConfig, Entities, Entity};
use waltz_sql::sqlx::sqlite::SqliteConnectOptions;
use waltz_sql::sqlx::{self, SqlitePool};

pub(crate) async fn connect(server: &str, log: &str, callbacks: impl ClientCallbacks) -> Client {
    Client::connect(ClientConfig::new([server]).log(log), callbacks).await.unwrap()
}

pub(crate) async fn sqlite(file: impl AsRef<Path>) -> SqlitePool {
    let options = SqliteConnectOptions::new().filename(file).create_if_missing(true);
    SqlitePool::connect_with(options).await.unwrap()
}

/// The rows of the table `applied`, in the order of their insertion.
pub(crate) async fn applied(pool: &SqlitePool) -> Vec<String> {
    sqlx::query_scalar("SELECT data FROM applied ORDER BY rowid").fetch_all(pool).await.unwrap()
}

pub(crate) fn charge_worker() -> WorkerOptions {
    WorkerOptions::new("charge")
        .event("ordered")
        .key("customer")
        .attempts(2)
        .backoff(Duration::from_millis(10))
        .lease(Duration::from_secs(1))
}

/// An entity whose state shows each change, and their order.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Account {
    entries: Vec<i64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Booked {
    pub(crate) cents: i64,
    /// A long note makes a snapshot due.
    pub(crate) note: String,
}

impl Booked {
    pub(crate) fn new(cents: i64) -> Self {
        Self { cents, note: String::new() }
    }
}

impl Entity for Account {
    const KIND: &str = "account";
    type Change = Booked;

    fn apply(&mut self, change: &Booked) {
        self.entries.push(change.cents);
    }
}

pub(crate) fn accounts(client: &Client) -> Entities<Account> {
    client.entities(1).snapshots(1)
}

/// Appends a change, and returns the entries that the account had before it.
pub(crate) async fn book(accounts: &Entities<Account>, key: &str, cents: i64) -> Vec<i64> {
    let decide = move |it: &Account| Ok::<_, &str>((vec![Booked::new(cents)], it.entries.clone()));
    accounts.decide(key, decide).await.unwrap()
}
