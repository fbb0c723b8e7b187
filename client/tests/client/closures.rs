//! Tests `submit_fn`: the caller gets the value of the closure's last execution.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use waltz_client::errors::{OutcomeError, SubmitError};
use waltz_client::testing::TestCluster;
use waltz_client::{
    CallbackError, Client, ClientCallbacks, Decided, FeedOptions, Mark, NoDatabase, PartitionId,
    PartitionLocalLock, SubmitOptions, Transaction, TransactionId,
};

const P: PartitionId = PartitionId(0);
const DEPOSIT: u64 = 25;

/// The balance of one account: the sum of all deposits.
#[derive(Clone, Default)]
struct Bank(Arc<AtomicU64>);

impl ClientCallbacks for Bank {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.0.fetch_add(transaction.header().into(), Ordering::SeqCst);
        Ok(())
    }
}

/// Deposits, and gives back what the balance is then.
async fn deposit(client: &Client, bank: &Bank) -> Result<Decided<u64>, OutcomeError> {
    let bank = bank.clone();
    let deposit = client.submit_fn(P, move |mut builder| {
        let balance = bank.0.load(Ordering::SeqCst);
        async move {
            builder.header(DEPOSIT as u32).write_lock(PartitionLocalLock::new("account", 7));
            Ok(builder.commit(balance + DEPOSIT))
        }
    });
    deposit.await
}

#[tokio::test(start_paused = true)]
async fn a_conflict_executes_the_closure_again_and_its_second_value_comes_back() {
    let cluster = TestCluster::with_partitions(4);
    let bank = Bank::default();
    let other_bank = Bank::default();
    let client = cluster.client(bank.clone()).await;
    let other = cluster.client(other_bank.clone()).await;
    client.flush().await.expect("it can be reached");

    // The client does not hear of the other's deposit before it decides.
    cluster.suspend_feeds();
    let (first, second) = tokio::join!(deposit(&other, &other_bank), async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let second = deposit(&client, &bank);
        let resumed = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            cluster.resume_feeds();
        };
        tokio::join!(second, resumed).0
    });
    let first = first.expect("nothing stands against it");
    assert_eq!(first, Decided { value: DEPOSIT, id: Some(TransactionId(0)) });
    let second = second.expect("it is executed again");
    assert_eq!(second, Decided { value: 2 * DEPOSIT, id: Some(TransactionId(1)) });
}

#[tokio::test(start_paused = true)]
async fn a_closure_that_declines_gives_its_value_and_appends_nothing() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let declined = client.submit_fn(P, |mut builder| async move {
        builder.data_bytes("not wanted");
        Ok(builder.decline("too little"))
    });
    assert_eq!(declined.await.expect("it ends"), Decided { value: "too little", id: None });
    let mut feed = client.feed_with(P, Mark::NONE, FeedOptions::new().until_now());
    assert!(feed.next().await.is_none(), "nothing is in the log");
}

#[tokio::test(start_paused = true)]
async fn closures_fail_as_contexts_do() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let failed = client.submit_fn::<(), _, _>(P, |_| async { Err("no such account".into()) });
    match failed.await {
        Err(OutcomeError::Failed(SubmitError::Context(error))) => {
            assert_eq!(error.to_string(), "no such account");
        }
        other => panic!("it has failed: {other:?}"),
    }
    cluster.lose_appends(2);
    let once_more = SubmitOptions::default().retries(1);
    let lost = client.submit_fn_with(P, once_more, |builder| async { Ok(builder.commit(())) });
    assert!(matches!(lost.await, Err(OutcomeError::Failed(SubmitError::Lost))));
}

#[tokio::test(start_paused = true)]
async fn closures_run_from_the_call_on_and_dropping_withdraws_them() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let writes = ["first", "second"].map(|data| {
        client.submit_fn(P, move |mut builder| async move {
            builder.data_bytes(data);
            Ok(builder.commit(data))
        })
    });
    let never = Arc::new(Notify::new());
    let waits = never.clone();
    let withdrawn = client.submit_fn(P, move |builder| {
        let waits = waits.clone();
        async move {
            waits.notified().await;
            Ok(builder.commit(()))
        }
    });
    drop(withdrawn);
    never.notify_one();
    // They are committed without anybody polling them.
    client.flush().await.expect("it can be reached");
    assert_eq!(client.high_water_mark(P), Some(Mark::at(TransactionId(1))));
    for (id, write) in writes.into_iter().enumerate() {
        let Decided { value, id: committed } = write.await.expect("nothing stands against it");
        assert_eq!(committed, Some(TransactionId(id as u64)));
        assert_eq!(value, ["first", "second"][id]);
    }
}
