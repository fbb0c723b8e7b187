//! Tests the setting with which an operator has single transactions skipped.

use std::process::Command;
use std::time::Duration;

use sqlx::{AssertSqlSafe, Pool, Postgres, Sqlite};
use tokio::time::{sleep, timeout};
use waltz_client::import::{ImportOptions, ImportRow};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, NoDatabase, PartitionId, Rebuild,
    RebuildOptions, Transaction, TransactionId, Utf8,
};
use waltz_sql::{Comparison, Connection, Events, Scope, SqlApply, SqlCallbacks, SqlOptions};
use waltz_test_node::TestNode;

use crate::support::TestDatabase;

crate::on_every_database!(
    a_skip_frees_all_instances_and_a_rebuild_needs_it_too,
    a_table_without_log_ids_skips_too,
);

const P: PartitionId = PartitionId(0);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Stores the data of each transaction as a number.
struct Numbers {
    /// Whether other data is stored as 0, and is no error.
    is_lenient: bool,
}

impl<DB: TestDatabase> SqlApply<DB> for Numbers {
    fn events(&self) -> Events {
        Events::new(["*", "waltz-erased"])
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        let parsed = transaction.data(&Utf8).await?.parse::<i64>();
        let number = if self.is_lenient { parsed.unwrap_or(0) } else { parsed? };
        connection.execute(AssertSqlSafe(format!("INSERT INTO numbers VALUES ({number})"))).await?;
        Ok(())
    }

    async fn apply_together(
        &self,
        transactions: &[Transaction],
        connection: &mut Connection<'_, DB>,
    ) -> Result<bool, CallbackError> {
        for transaction in transactions {
            self.apply(transaction, connection).await?;
        }
        Ok(true)
    }
}

struct Log {
    writer: Client,
    node: TestNode,
}

impl Log {
    /// Appends each slice as an atomic group.
    async fn with(groups: &[&[&'static str]]) -> Self {
        let node = TestNode::start(1);
        let writer = Client::connect(node.config(), NoDatabase::newest()).await.unwrap();
        for group in groups {
            let members = group.iter().map(|data| AppendRequest::new(*data));
            writer.append(P, members.reduce(AppendRequest::followed_by).unwrap()).await.unwrap();
        }
        Self { writer, node }
    }

    async fn connect<DB: TestDatabase>(&self, callbacks: &SqlCallbacks<DB, Numbers>) -> Client {
        Client::connect(self.node.config(), callbacks.clone()).await.unwrap()
    }

    /// Waits for a stall at `first`. Returns the id that has failed, and the value that skips it.
    async fn stall<DB: TestDatabase>(
        &self,
        callbacks: &SqlCallbacks<DB, Numbers>,
        first: u64,
    ) -> (u64, Option<String>) {
        let client = self.connect(callbacks).await;
        let waiting = async {
            loop {
                match callbacks.rejection(P, TransactionId(first)) {
                    Some((failed, value)) => break (failed.0, value),
                    None => sleep(Duration::from_millis(2)).await,
                }
            }
        };
        let found = timeout(TIMEOUT, waiting).await.expect("the partition stalls");
        client.close().await;
        found
    }

    async fn catch_up<DB: TestDatabase>(&self, callbacks: &SqlCallbacks<DB, Numbers>) {
        let client = self.connect(callbacks).await;
        timeout(TIMEOUT, client.flush()).await.expect("nothing stalls").unwrap();
        client.close().await;
    }

    async fn compare<DB: TestDatabase>(
        &self,
        serving: &SqlCallbacks<DB, Numbers>,
        copy: &SqlCallbacks<DB, Numbers>,
    ) -> Comparison {
        let options = RebuildOptions::new("check");
        let rebuild = Rebuild::connect(self.node.config(), copy.clone(), options).await.unwrap();
        // Without the boxes in this file, the types of the tests' futures nest too deeply for the compiler.
        let comparison =
            Box::pin(copy.compare_with(serving, Scope::default(), TIMEOUT)).await.unwrap();
        rebuild.close().await;
        comparison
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
        DB::execute(&pool, "CREATE TABLE numbers (number BIGINT PRIMARY KEY)").await;
        Self { pool, place }
    }

    async fn unmigrated(&self, setting: &str, is_lenient: bool) -> SqlCallbacks<DB, Numbers> {
        let options =
            SqlOptions::default().without_trials().skip_transactions(setting.parse().unwrap());
        SqlCallbacks::with_options(DB::connect(&self.place).await, Numbers { is_lenient }, options)
    }

    async fn instance(&self, setting: &str, is_lenient: bool) -> SqlCallbacks<DB, Numbers> {
        let callbacks = self.unmigrated(setting, is_lenient).await;
        Box::pin(callbacks.migrate()).await.unwrap();
        callbacks
    }

    async fn numbers(&self) -> Vec<i64> {
        DB::integers(&self.pool, "SELECT number FROM numbers ORDER BY number").await.concat()
    }
}

async fn a_skip_frees_all_instances_and_a_rebuild_needs_it_too<DB: TestDatabase>() {
    let log = Log::with(&[&["1"], &["2", "three", "4"], &["5"], &["6"]]).await;
    let serving = Database::<DB>::new().await;
    let without_setting = serving.instance("", false).await;
    let (failed, value) = log.stall(&without_setting, 1).await;
    let value = value.unwrap();
    assert_eq!((failed, value.split_once('@').unwrap().0), (2, "0/1-3"));

    let stalled = log.connect(&without_setting).await;
    log.catch_up(&serving.instance(&value, false).await).await;
    log.writer.append(P, AppendRequest::new("7")).await.unwrap();
    timeout(TIMEOUT, stalled.flush()).await.expect("it goes on").unwrap();
    assert_eq!(serving.numbers().await, [1, 5, 6, 7]);
    // Later versions have to recognize this row.
    let record = "SELECT next_id FROM waltz_marks WHERE partition_id = 1814512367";
    assert_eq!(DB::integers(&serving.pool, record).await, [[1]]);

    // The skip holds even where a later version could apply the transaction.
    let copy = Database::<DB>::new().await;
    let same = log.compare(&without_setting, &copy.instance(&value, true).await).await;
    assert!(same.is_equal(), "{same}");

    let copy = Database::<DB>::new().await;
    let other = log.compare(&without_setting, &copy.instance("", true).await).await.to_string();
    assert!(
        other.contains("only the original has skipped transaction 1 of partition p0"),
        "{other}"
    );
}

async fn a_table_without_log_ids_skips_too<DB: TestDatabase>() {
    let log = Log::with(&[&["zero"], &["1"]]).await;
    let database = Database::<DB>::new().await;
    let of_wepay = "CREATE TABLE waltz_marks \
        (partition_id BIGINT NOT NULL PRIMARY KEY, high_water_mark BIGINT NOT NULL)";
    DB::execute(&database.pool, of_wepay).await;
    let (_, value) = log.stall(&database.unmigrated("", false).await, 0).await;
    log.catch_up(&database.unmigrated(&value.unwrap(), false).await).await;
    assert_eq!(database.numbers().await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn values_for_another_log_a_part_of_a_group_or_an_erasure_have_no_effect() {
    let groups: &[&[&str]] = &[&["zero"], &["1", "2"], &["3"], &["4"]];
    let logs = [Log::with(groups).await, Log::with(groups).await];
    let mut log_ids = Vec::new();
    for log in &logs {
        let database = Database::<Sqlite>::new().await;
        let (_, value) = log.stall(&database.instance("", false).await, 0).await;
        log_ids.push(value.unwrap().strip_prefix("0/0@").unwrap().to_owned());
    }
    let own = &log_ids[0];
    let other = &log_ids[1];
    logs[0].writer.append(P, AppendRequest::new("five").event("waltz-erased")).await.unwrap();

    let setting = format!("0/0@{own},0/1@{own},0/2@{own},0/3-4@{own},0/3@{other},0/5@{own}");
    let database = Database::<Sqlite>::new().await;
    assert_eq!(logs[0].stall(&database.instance(&setting, false).await, 5).await, (5, None));
    assert_eq!(database.numbers().await, [1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_row_is_skipped_without_the_rest_of_its_group() {
    let log = Log::with(&[&["1"]]).await;
    let mut import = log.writer.import(ImportOptions::new("old")).await.unwrap();
    let rows = ["2", "three", "4"].map(|data| ImportRow::new(data, P, AppendRequest::new(data)));
    import.add(rows).await.unwrap();
    let serving = Database::<Sqlite>::new().await;
    let value = log.stall(&serving.instance("", false).await, 2).await.1.unwrap();
    // The copy's batch does not begin with the import.
    for database in [serving, Database::new().await] {
        log.catch_up(&database.instance(&value, true).await).await;
        assert_eq!(database.numbers().await, [1, 2, 4]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_violates_a_deferred_constraint_gets_a_value() {
    waltz_databases::needs!(waltz_databases::Kind::Postgres.programs());
    let log = Log::with(&[&["1"], &["2"], &["1"], &["3"]]).await;
    let database = Database::<Postgres>::new().await;
    let deferring =
        "ALTER TABLE numbers DROP CONSTRAINT numbers_pkey, ADD UNIQUE (number) INITIALLY DEFERRED";
    Postgres::execute(&database.pool, deferring).await;
    let value = log.stall(&database.instance("", false).await, 2).await.1.unwrap();
    log.catch_up(&database.instance(&value, false).await).await;
    assert_eq!(database.numbers().await, [1, 2, 3]);
}

#[tokio::test]
async fn an_invalid_variable_fails_the_first_use() {
    const VARIABLE: &str = "WALTZ_SKIP_TRANSACTIONS";
    // The other tests of this process must not see the variable.
    if std::env::var_os(VARIABLE).is_none() {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("an_invalid_variable_fails_the_first_use").env(VARIABLE, "17");
        let printed = String::from_utf8(child.output().unwrap().stdout).unwrap();
        assert!(printed.contains("ok. 1 passed"), "{printed}");
        return;
    }
    let callbacks = Database::<Sqlite>::new().await.unmigrated("", false).await;
    let expected = "\"17\" in WALTZ_SKIP_TRANSACTIONS does not name a transaction";
    let migration = callbacks.migrate().await.unwrap_err().to_string();
    assert!(migration.contains(expected), "{migration}");
    let start = callbacks.feed_start(P).await.unwrap_err().to_string();
    assert!(start.contains(expected), "{start}");
}
