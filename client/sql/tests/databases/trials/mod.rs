//! Tests decisions that are tried before they are appended.

mod catching_up;
mod partitions;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use sqlx::Sqlite;
use tokio::time::timeout;
use waltz_client::errors::{OutcomeError, SubmitError};
use waltz_client::{
    CallbackError, Client, ClientCallbacks, Mark, PartitionId, PartitionLocalLock, Transaction,
    TransactionBuilder,
};
use waltz_sql::{KeyDatabase, SqlCallbacks, SqlKeyStore, StatementError};

use crate::scripted::{Scripts, Service, callbacks, with_trials};
use crate::support::TestDatabase;

crate::on_every_database!(
    decisions_see_each_other_and_fail_alone,
    a_decision_in_an_endless_query_is_evicted,
    decisions_create_vault_keys_in_the_same_database,
);

const P: PartitionId = PartitionId(0);
const READ: &str = "SELECT cents FROM accounts WHERE id = 0";
const INCREMENT: &str = "UPDATE accounts SET cents = {read} + 1 WHERE id = 0";
const STRAY_WRITE: &str = "UPDATE accounts SET cents = 7 WHERE id = 1";

async fn decisions_see_each_other_and_fail_alone<DB: TestDatabase>() {
    let service = Service::<DB>::start(with_trials(), 1).await;
    let duplicate = format!("{STRAY_WRITE}; INSERT INTO accounts VALUES (5, 0)");
    let faults = [
        (READ, duplicate.as_str(), "error returned from database"),
        (READ, "panic", "scripted panic"),
        (STRAY_WRITE, "", "a decision is read-only"),
        ("COMMIT", "", "COMMIT is refused"),
        ("SELECT missing FROM accounts", "", "missing"),
    ];
    let mut good = Vec::new();
    let mut bad = Vec::new();
    for (reads, writes, _) in faults {
        good.push(service.submit(0, READ, INCREMENT));
        bad.push(service.submit(0, reads, writes));
        good.push(service.submit(0, READ, INCREMENT));
    }
    for decided in try_join_all(good).await.unwrap() {
        assert_eq!(decided.id.unwrap().0, decided.value.cast_unsigned());
    }
    let errors = Vec::from_iter(join_all(bad).await.into_iter().map(Result::unwrap_err));
    for (error, (.., expected)) in errors.iter().zip(faults) {
        assert!(error.to_string().contains(expected), "{error}");
    }
    let OutcomeError::Failed(SubmitError::Context(cause)) = &errors[0] else {
        panic!("{errors:?}")
    };
    let Some(StatementError::Database(cause)) = cause.downcast_ref() else { panic!("{cause:?}") };
    assert!(cause.as_database_error().unwrap().is_unique_violation());
    assert_eq!(service.client.end_of(P).await.unwrap().count(), 10);
    service.finish(&[[0, 10]]).await;
}

async fn a_decision_in_an_endless_query_is_evicted<DB: TestDatabase>() {
    let service = Service::<DB>::start(with_trials(), 1).await;
    let endless = match DB::NAME {
        "PostgreSQL" => "SELECT COUNT(*) FROM pg_sleep(120)",
        // Unlike `SLEEP`, a wait for a lock does not end when the client disconnects.
        "MySQL" => "SET innodb_lock_wait_timeout = 120; SELECT cents FROM accounts WHERE id = 99",
        _ => {
            "SELECT COUNT(*) FROM accounts a, accounts b, accounts c, accounts d, accounts e, accounts f"
        }
    };
    let mut blocker = service.pool.begin().await.unwrap();
    if DB::NAME == "MySQL" {
        DB::integers_in(&mut blocker, "SELECT id FROM accounts WHERE id = 99 FOR UPDATE").await;
    }
    let before = service.submit(0, READ, INCREMENT);
    let slow = service.submit(0, &format!("meet; {endless}"), STRAY_WRITE);
    let others = try_join_all([before, service.submit(0, READ, INCREMENT)]);
    service.database.application().meet().await;
    // The caller leaves, so the test need not wait for the decision's time limit.
    drop(timeout(Duration::from_millis(300), slow).await);
    timeout(Duration::from_secs(60), others).await.expect("the mark is unlocked").unwrap();
    drop(blocker);
    service.finish(&[[0, 2]]).await;
}

/// The trial holds the pool's only connection, and SQLite's write lock.
async fn decisions_create_vault_keys_in_the_same_database<DB: TestDatabase + KeyDatabase>() {
    let service = Service::<DB>::start(with_trials(), 1).await;
    let keys = SqlKeyStore::<DB>::open(service.database.pool().clone()).await.unwrap();
    let vault = Arc::new(service.client.vault(keys));
    let calls = ["ada", "bob", "ada"].map(|person| {
        let captured = (service.database.clone(), vault.clone());
        service.client.submit_fn(P, move |mut builder: TransactionBuilder| {
            let (database, vault) = captured.clone();
            async move {
                let mut rows = database.read(&mut builder).await?;
                let secret = vault.encrypt(person, "address").await?;
                let cents = DB::integer(&rows.fetch_one(READ).await?);
                builder.write_lock(PartitionLocalLock::new("account", 0));
                builder.data_bytes(INCREMENT.replace("{read}", &cents.to_string()));
                Ok(builder.commit(secret))
            }
        })
    });
    for decided in try_join_all(calls).await.unwrap() {
        assert_eq!(vault.decrypt(&decided.value).await.unwrap().unwrap(), b"address");
    }
    service.finish(&[[0, 3]]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tried_decision_gets_no_snapshot_and_its_reader_ends_with_it() {
    let service = Service::<Sqlite>::start(with_trials(), 2).await;
    let kept = Arc::new(Mutex::new(None));
    let captured = (service.database.clone(), kept.clone());
    let call = service.client.submit_fn(P, move |mut builder: TransactionBuilder| {
        let (database, kept) = captured.clone();
        async move {
            let rows = database.read(&mut builder).await?;
            *kept.lock().unwrap() = Some(rows);
            database.snapshot(&mut builder).await?;
            Ok(builder.decline(()))
        }
    });
    let error = call.await.unwrap_err();
    assert!(error.to_string().contains("Call `SqlCallbacks::read`"), "{error}");
    let mut rows = kept.lock().unwrap().take().unwrap();
    let error = rows.execute(READ).await.unwrap_err();
    assert!(error.to_string().contains("can no longer read"), "{error}");
    service.finish(&[]).await;
}

/// Forwards only the required methods.
struct Wrapper(SqlCallbacks<Sqlite, Scripts>);

impl ClientCallbacks for Wrapper {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        self.0.high_water_mark(partition).await
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.0.apply_transaction(transaction).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn decisions_fail_if_a_wrapper_hides_the_trials() {
    let mut service = Service::<Sqlite>::start(with_trials(), 2).await;
    service.client.close().await;
    service.database = callbacks(service.pool.clone(), with_trials());
    service.client =
        Client::connect(service.node.config(), Wrapper(service.database.clone())).await.unwrap();
    let error = service.submit(0, READ, INCREMENT).await.unwrap_err();
    assert!(error.to_string().contains("forward `trials` and `run_trial`"), "{error}");
    service.finish(&[]).await;
}
