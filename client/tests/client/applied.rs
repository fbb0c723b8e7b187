//! Tests that callers can tell whether a transaction is applied, and wait for it.

use std::time::Duration;

use futures_util::future::join;
use tokio::time::{Instant, sleep};
use waltz_client::testing::TestCluster;
use waltz_client::{FeedError, NoDatabase, PartitionId, Partitions, TransactionId, WaitError};

use crate::gated::{Gated, Mode, P, SECOND, append};

const FIRST: TransactionId = TransactionId(0);

#[tokio::test(start_paused = true)]
async fn a_commit_that_fails_to_apply_is_not_reported_as_applied() {
    let cluster = TestCluster::start();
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
    let cluster = TestCluster::start();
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
    let cluster = TestCluster::start();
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
