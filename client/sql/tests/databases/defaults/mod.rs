//! Tests that a service with default settings gets the right result, or is refused before any harm is done.
//!
//! The data of each transaction is the statements that apply it.

mod checks;
mod consumers;
mod decisions;
mod drivers;
mod events;
mod owners;
mod stored;
mod writes;

use std::fmt::Display;
use std::time::Duration;

use sqlx::{AssertSqlSafe, Pool};
use tokio::time::{sleep, timeout};
use waltz_client::erasure::ERASED_EVENT;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientConfig, Deciding, NoDatabase, PartitionId,
    Transaction, TransactionBuilder, Utf8,
};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks, SqlOptions};

use crate::support::TestDatabase;

const P: PartitionId = PartitionId(0);
const TIMEOUT: Duration = Duration::from_secs(120);
const ACCOUNTS: &str =
    "CREATE TABLE accounts (id BIGINT PRIMARY KEY, cents BIGINT NOT NULL CHECK (cents < 1000000));
    INSERT INTO accounts VALUES (7, 0)";
const BALANCE: &str = "SELECT cents FROM accounts WHERE id = 7";
/// `apply` takes 50 ms for a statement with this ending.
const SLOW: &str = " -- slow";

type Names = &'static [&'static str];

fn book(cents: i64) -> String {
    format!("UPDATE accounts SET cents = cents + {cents} WHERE id = 7")
}

/// Applies the events with these names. An erasure empties the account.
struct Statements(Names);

impl<DB: TestDatabase> SqlApply<DB> for Statements {
    fn events(&self) -> Events {
        Events::new(self.0.iter().copied())
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        rows: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        let statement = match transaction.event() {
            Some(ERASED_EVENT) => "UPDATE accounts SET cents = 0".to_owned(),
            _ => transaction.data(&Utf8).await?,
        };
        if statement.ends_with(SLOW) {
            sleep(Duration::from_millis(50)).await;
        }
        for part in statement.split("; ") {
            rows.execute(AssertSqlSafe(part.to_owned())).await?;
        }
        Ok(())
    }
}

/// A cluster, and a client of another service that appends without any check.
struct Log {
    writer: Client,
    config: ClientConfig,
    cluster: TestCluster,
}

impl Log {
    /// Most tests here change the database behind the log's back, as a restore does.
    async fn new() -> Self {
        Self::of(TestCluster::start().without_checks()).await
    }

    async fn of(cluster: TestCluster) -> Self {
        let writer = cluster.client(NoDatabase::newest()).await;
        Self { writer, config: cluster.client_config(), cluster }
    }

    async fn append(&self, event: &str, statement: impl Into<String>) {
        self.writer.append(P, AppendRequest::new(statement.into()).event(event)).await.unwrap();
    }

    async fn length(&self) -> u64 {
        self.writer.end_of(P).await.unwrap().count()
    }

    async fn connect<DB: TestDatabase>(
        &self,
        database: SqlCallbacks<DB, Statements>,
    ) -> Instance<DB> {
        let client = self.cluster.connect(self.config.clone(), database.clone()).await.unwrap();
        Instance { client, database }
    }

    /// Starts an instance with default options, and waits until it has caught up.
    async fn serve<DB: TestDatabase>(
        &self,
        database: &Database<DB>,
        events: Names,
    ) -> Instance<DB> {
        let instance = self.connect(database.callbacks(events).await).await;
        instance.client.flush().await.unwrap();
        instance
    }
}

struct Database<DB: TestDatabase> {
    pool: Pool<DB>,
    place: DB::Place,
}

impl<DB: TestDatabase> Database<DB> {
    async fn new() -> Self {
        let place = DB::place().await;
        let pool = DB::connect(&place).await;
        DB::execute(&pool, ACCOUNTS).await;
        Self { pool, place }
    }

    async fn callbacks(&self, events: Names) -> SqlCallbacks<DB, Statements> {
        self.callbacks_with(events, SqlOptions::default()).await
    }

    async fn callbacks_with(
        &self,
        events: Names,
        options: SqlOptions,
    ) -> SqlCallbacks<DB, Statements> {
        let pool = DB::connect(&self.place).await;
        let callbacks = SqlCallbacks::with_options(pool, Statements(events), options);
        Box::pin(callbacks.migrate()).await.unwrap();
        callbacks
    }

    async fn number(&self, query: &str) -> i64 {
        DB::integers(&self.pool, query).await[0][0]
    }

    async fn balance(&self) -> i64 {
        self.number(BALANCE).await
    }

    /// The number of transactions that count as applied.
    async fn next_id(&self) -> i64 {
        self.number("SELECT next_id FROM waltz_marks WHERE partition_id = 0").await
    }
}

struct Instance<DB: TestDatabase> {
    client: Client,
    database: SqlCallbacks<DB, Statements>,
}

impl<DB: TestDatabase> Instance<DB> {
    /// Submits a decision that reads nothing.
    fn submit(&self, event: &'static str, statement: impl Into<String>) -> Deciding<()> {
        let statement: String = statement.into();
        self.client.submit_fn(P, move |mut builder: TransactionBuilder| {
            builder.event(event).data_bytes(statement.clone());
            async move { Ok(builder.commit(())) }
        })
    }

    /// Waits until the client's health reports a problem that contains this text, and returns the problem.
    async fn problem_with(&self, text: &str) -> String {
        let waiting = async {
            loop {
                match self.client.health().problem() {
                    Some(problem) if problem.contains(text) => break problem,
                    _ => sleep(Duration::from_millis(5)).await,
                }
            }
        };
        let problem = timeout(TIMEOUT, waiting).await;
        problem.unwrap_or_else(|_| panic!("{text:?} is not in {:?}", self.client.health()))
    }

    async fn close(self) {
        self.client.close().await;
    }
}

#[track_caller]
fn assert_fails<T>(result: Result<T, impl Display>, texts: &[&str]) {
    let Err(error) = result else { panic!("expected an error with {texts:?}") };
    let error = error.to_string();
    assert!(texts.iter().all(|text| error.contains(text)), "expected {texts:?} in: {error}");
}
