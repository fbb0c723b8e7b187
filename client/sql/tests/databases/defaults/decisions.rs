//! Tests the trials and the locks of decisions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use sqlx::{AssertSqlSafe, Sqlite};
use waltz_client::{Deciding, PartitionLocalLock, Query, TransactionBuilder};
use waltz_sql::SqlOptions;

use super::{BALANCE, Database, Instance, Log, Names, P, SLOW, assert_fails, book};
use crate::support::TestDatabase;

crate::on_every_database!(
    a_value_that_the_table_refuses_fails_only_its_call,
    a_decision_that_has_read_needs_a_lock,
);

const TOO_MUCH: i64 = 5_000_000;

type Protection = fn(&mut TransactionBuilder);

fn account() -> PartitionLocalLock {
    PartitionLocalLock::new("account", 7)
}

/// Withdraws 100 cents if the account has them, and returns the balance that it has read.
fn withdraw<DB: TestDatabase>(instance: &Instance<DB>, protect: Protection) -> Deciding<i64> {
    let database = instance.database.clone();
    instance.client.submit_fn(P, move |mut builder: TransactionBuilder| {
        let database = database.clone();
        async move {
            let row = database.read(&mut builder).await?.fetch_one(BALANCE).await?;
            let balance = DB::integer(&row);
            protect(builder.event("booked").data_bytes(book(-100)));
            Ok(if balance >= 100 { builder.commit(balance) } else { builder.decline(balance) })
        }
    })
}

async fn a_value_that_the_table_refuses_fails_only_its_call<DB: TestDatabase>() {
    let log = Log::new().await;
    let database = Database::<DB>::new().await;
    let shop = log.serve(&database, &["sale"]).await;
    let [before, refused, after] = [1, TOO_MUCH, 2].map(|cents| shop.submit("sale", book(cents)));
    before.await.unwrap();
    assert_fails(refused.await, &["cents"]);
    after.await.unwrap();
    shop.submit("sale", book(4)).await.unwrap();
    assert_eq!((database.balance().await, log.length().await), (7, 3));
}

#[tokio::test]
async fn a_decision_on_a_stalled_partition_fails_before_it_appends() {
    for options in [SqlOptions::default(), SqlOptions::default().without_trials()] {
        let log = Log::new().await;
        let database = Database::<Sqlite>::new().await;
        let database = database.callbacks_with(&["sale"], options).await;
        // This only shortens the wait for the partition to recover.
        let config = log.cluster.client_config().mount_timeout(Duration::from_secs(2));
        let client = log.cluster.connect(config, database.clone()).await.unwrap();
        let shop = Instance { client, database };
        shop.submit("sale", book(1)).await.unwrap();
        log.append("sale", book(TOO_MUCH)).await;
        shop.problem_with("CHECK").await;
        assert_fails(shop.submit("sale", book(2)).await, &["CHECK"]);
        assert_eq!(log.length().await, 2);
    }
}

async fn a_decision_that_has_read_needs_a_lock<DB: TestDatabase>() {
    let too_little: [Protection; 2] = [|_| {}, |it| _ = it.append_lock(account())];
    let enough: [Protection; 3] = [
        |it| _ = it.write_lock(account()),
        |it| _ = it.read_lock(account()),
        |it| _ = it.unless(&Query::new().event("closed")),
    ];
    for options in [SqlOptions::default(), SqlOptions::default().without_trials()] {
        let log = Log::new().await;
        let database = Database::<DB>::new().await;
        let bank = log.connect(database.callbacks_with(&["booked"], options).await).await;
        bank.submit("booked", book(300)).await.expect("it has not read");
        for protect in too_little {
            assert_fails(withdraw(&bank, protect).await, &["lock"]);
        }
        assert_eq!((database.balance().await, log.length().await), (300, 1));
        for protect in enough {
            assert!(withdraw(&bank, protect).await.unwrap().id.is_some());
        }
        let declined = withdraw(&bank, |_| {}).await.expect("it appends nothing");
        assert_eq!((declined.id, declined.value), (None, 0));
        bank.close().await;
    }
}

/// Returns how often a decision of the first service runs if the second one decides during its first run.
async fn runs_beside(first: Names, second: Names) -> u32 {
    let log = Log::new().await;
    let databases = [Database::<Sqlite>::new().await, Database::new().await];
    let service = log.serve(&databases[0], first).await;
    let mut rival = Some(log.serve(&databases[1], second).await);
    let runs = Arc::new(AtomicU32::new(0));
    let captured = (service.database.clone(), runs.clone());
    let call = service.client.submit_fn(P, move |mut builder: TransactionBuilder| {
        let (database, runs) = captured.clone();
        let rival = rival.take();
        async move {
            runs.fetch_add(1, Ordering::Relaxed);
            database.read(&mut builder).await?.fetch_one(BALANCE).await?;
            if let Some(rival) = rival {
                tokio::spawn(async move { rival.submit("sale", book(1)).await }).await??;
            }
            builder.write_lock(account()).event("sale").data_bytes(book(1));
            Ok(builder.commit(()))
        }
    });
    call.await.unwrap();
    runs.load(Ordering::Relaxed)
}

#[tokio::test]
async fn copies_of_a_database_share_their_trial_lock_and_services_do_not() {
    assert_eq!(runs_beside(&["sale", "refund"], &["refund", "sale"]).await, 2);
    assert_eq!(runs_beside(&["sale", "refund"], &["sale", "shipment"]).await, 1);
}

#[tokio::test]
async fn a_refusal_rests_on_all_that_was_committed_before_the_call() {
    let log = Log::new().await;
    let database = Database::<Sqlite>::new().await;
    let bank = log.serve(&database, &["opened"]).await;
    for id in 10..15 {
        log.append("opened", format!("INSERT INTO accounts VALUES ({id}, 0){SLOW}")).await;
        let find = |_| {
            let database = bank.database.clone();
            bank.client.submit_fn(P, move |mut builder: TransactionBuilder| {
                let database = database.clone();
                async move {
                    let query = AssertSqlSafe(format!("SELECT 1 FROM accounts WHERE id = {id}"));
                    let row = database.read(&mut builder).await?.fetch_optional(query).await?;
                    Ok(builder.decline(row.is_some()))
                }
            })
        };
        let found = try_join_all((0..4).map(find)).await.unwrap();
        assert!(found.iter().all(|it| it.value), "there is no account {id}");
    }
}
