//! Tests that callers can tell whether a transaction is applied, and wait for it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join;
use tokio::time::{Instant, sleep};
use waltz_client::errors::{FeedError, WaitError};
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    CallbackError, ClientCallbacks, Entity, Mark, NoDatabase, PartitionId, Partitions, Transaction,
    TransactionId,
};

use crate::gated::{Gated, Mode, P, SECOND, append};

const FIRST: TransactionId = TransactionId(0);

#[tokio::test(start_paused = true)]
async fn a_commit_that_fails_to_apply_is_not_reported_as_applied() {
    let cluster = TestCluster::with_partitions(4);
    let database = Gated::new(Mode::Fails);
    let client = cluster.client(database.clone()).await;
    let decided = client.submit_fn(P, |builder| async { Ok(builder.commit(())) }).await;
    assert_eq!(decided.expect("it is committed").id, Some(FIRST));
    assert!(!client.is_applied(P, FIRST));

    let began = Instant::now();
    let error = client.wait_until_applied(P, FIRST, SECOND).await.expect_err("it keeps failing");
    assert!(matches!(error, WaitError::TimedOut { .. }), "{error:?}");
    assert!(error.to_string().contains("the disk is full"), "{error}");
    assert!((SECOND..2 * SECOND).contains(&began.elapsed()));

    database.set(Mode::Applies);
    assert_eq!(client.wait_until_applied(P, FIRST, 10 * SECOND).await, Ok(()));
    assert!(client.is_applied(P, FIRST));
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_as_soon_as_another_clients_transaction_is_applied() {
    let cluster = TestCluster::with_partitions(4);
    let writer = cluster.client(NoDatabase::newest()).await;
    let client = cluster.client(Gated::new(Mode::Applies)).await;
    let began = Instant::now();
    let waiting = async {
        client.wait_until_applied(P, TransactionId(1), 60 * SECOND).await.expect("it is applied");
        began.elapsed()
    };
    let writing = async {
        append(&writer).await;
        sleep(5 * SECOND).await;
        append(&writer).await
    };
    let (waited, _) = join(waiting, writing).await;
    assert!((5 * SECOND..10 * SECOND).contains(&waited), "{waited:?}");
    assert_eq!(client.wait_until_applied(P, FIRST, Duration::ZERO).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_wait_fails_at_once_when_the_transaction_can_no_longer_be_applied() {
    let cluster = TestCluster::with_partitions(4);
    let began = Instant::now();
    let timeout = 3600 * SECOND;
    let client = cluster.client(Gated::ahead_of_the_log()).await;
    let ended = client.wait_until_applied(P, TransactionId(100), timeout).await;
    assert!(matches!(ended, Err(WaitError::FeedEnded(FeedError::AheadOfLog { .. }))), "{ended:?}");

    let unmounted = PartitionId(1);
    let kept = PartitionId(2);
    let unknown = PartitionId(77);
    let wait = |partition| client.wait_until_applied(partition, FIRST, timeout);
    assert_eq!(wait(unknown).await, Err(WaitError::NotMounted(unknown)));
    let (ended, _) =
        join(wait(unmounted), client.set_partitions(Partitions::from_iter([kept]))).await;
    assert_eq!(ended, Err(WaitError::NotMounted(unmounted)));
    let (ended, ()) = join(wait(kept), async { client.clone().close().await }).await;
    assert_eq!(ended, Err(WaitError::Closed));
    assert!(began.elapsed() < timeout);
}

#[derive(Clone, Default)]
struct Counter;

impl Entity for Counter {
    const KIND: &str = "counter";
    type Change = u8;

    fn apply(&mut self, _: &u8) {}
}

/// A read model that notes when each of its batches begins, and the last mark to which it was hurried.
#[derive(Clone, Default)]
struct Batches {
    starts: Arc<Mutex<BTreeSet<Instant>>>,
    hurried: Arc<Mutex<Mark>>,
}

impl ClientCallbacks for Batches {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn apply_transaction(&self, _: &Transaction) -> Result<(), CallbackError> {
        self.starts.lock().expect("nothing panics").insert(Instant::now());
        Ok(())
    }

    fn read_model_kinds(&self) -> Vec<String> {
        vec![Counter::KIND.to_owned()]
    }

    fn hurry(&self, _: PartitionId, mark: Mark) {
        *self.hurried.lock().expect("nothing panics") = mark;
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_model_collects_batches_unless_a_caller_waits() {
    let latency = Duration::from_millis(1);
    let config = TestClusterConfig { latency, partitions: 4, ..Default::default() };
    let cluster = TestCluster::start_with(config).expect("it starts");
    let batches = Batches::default();
    let client = cluster.client(batches.clone()).await;
    let counters = client.entities::<Counter>(1);
    let count = async || {
        counters
            .decide("a", |_| Ok::<_, Infallible>((vec![1], ())))
            .await
            .expect("it is committed");
    };

    let began = Instant::now();
    while began.elapsed() < SECOND {
        count().await;
    }
    let starts = batches.starts.lock().expect("nothing panics").len();
    assert!((35..=42).contains(&starts), "{starts} batches");

    // The clock is simulated. Ten rests would take 250 ms.
    let began = Instant::now();
    for _ in 0..5 {
        count().await;
        counters.wait_until_applied("a", SECOND).await.expect("it is applied");
        count().await;
        client.flush().await.expect("it is applied");
    }
    assert!(began.elapsed() < 150 * latency, "{:?}", began.elapsed());
    assert_eq!(Some(*batches.hurried.lock().expect("nothing panics")), client.high_water_mark(P));
}
