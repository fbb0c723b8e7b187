//! Tests decisions without trials that wait for an exhausted pool.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use sqlx::Sqlite;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::timeout;
use waltz_client::errors::Overloaded;
use waltz_client::{ClientCallbacks, Deciding, PartitionId, SubmitOptions, TransactionBuilder};
use waltz_sql::SqlOptions;

use crate::scripted::Service;
use crate::support::{P, transaction};

/// Submits a decision that returns a balance. It reports `queued`, and `overloaded` if it is refused.
fn read_balance(
    service: &Service<Sqlite>,
    options: SubmitOptions,
    events: &UnboundedSender<&'static str>,
) -> Deciding<i64> {
    let captured = (service.database.clone(), events.clone());
    service.client.submit_fn_with(
        PartitionId(0),
        options,
        move |mut builder: TransactionBuilder| {
            let (database, events) = captured.clone();
            async move {
                let (rows, _) =
                    tokio::join!(database.read(&mut builder), async { events.send("queued") });
                if rows.as_ref().is_err_and(|error| error.is::<Overloaded>()) {
                    events.send("overloaded")?;
                }
                let cents = rows?
                    .fetch_one(sqlx::query_scalar("SELECT cents FROM accounts WHERE id = 0"))
                    .await?;
                Ok(builder.decline(cents))
            }
        },
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn decisions_stop_waiting_for_the_pool_by_their_deadline() {
    let service = Service::<Sqlite>::start(SqlOptions::default().without_trials(), 1).await;
    let held = service.database.pool().acquire().await;
    let (events, mut received) = unbounded_channel();
    let options = SubmitOptions::default().timeout(Duration::from_millis(500));
    let _calls = [(); 3].map(|()| read_balance(&service, options, &events));
    drop(events);
    let mut waiting = 0;
    // The pool's own timeout is 30 s. The channel closes when the last decision has ended.
    while let Some(event) = timeout(Duration::from_secs(20), received.recv()).await.unwrap() {
        waiting += if event == "queued" { 1 } else { -1 };
    }
    assert_eq!(waiting, 0);
    drop(held);
    service.finish(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn applying_overtakes_the_decisions_that_wait_for_the_pool() {
    let service = Service::<Sqlite>::start(SqlOptions::default().without_trials(), 1).await;
    let database = service.database.clone();
    database.high_water_mark(P).await.expect("its row is inserted");
    let held = database.pool().acquire().await;
    let (events, mut received) = unbounded_channel();
    let calls = [(); 12].map(|()| read_balance(&service, SubmitOptions::default(), &events));
    for _ in &calls {
        received.recv().await;
    }
    let deposit = transaction(P, 0, "UPDATE accounts SET cents = 1 WHERE id = 0");
    let mut applying = pin!(database.apply_transaction(&deposit));
    assert!(applying.as_mut().now_or_never().is_none());
    drop(held);
    applying.await.unwrap();
    let overtaken: i64 = try_join_all(calls).await.unwrap().iter().map(|it| it.value).sum();
    assert!(overtaken > 0, "all decisions got their connection first");
    service.finish(&[[0, 1]]).await;
}
