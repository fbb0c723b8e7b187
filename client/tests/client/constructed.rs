//! Tests the transactions that applications construct for their own tests.

use std::time::{Duration, SystemTime};

use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, Mark, NoDatabase, PartitionId, PartitionLocalLock, Transaction, TransactionId,
};

#[tokio::test(start_paused = true)]
async fn a_constructed_transaction_shows_what_a_committed_one_does() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let partition = PartitionId(2);
    let lock = PartitionLocalLock::uuid("order", 7);
    let request = AppendRequest::new("25").header(3).event("paid").label("currency", "EUR");
    let request = request.write_lock(lock).at(Mark::NONE);
    client.append(partition, AppendRequest::new("earlier")).await.expect("it is committed");
    let id = client.append(partition, request.clone()).await.expect("it is committed");
    let committed = client.fetch(partition, id).await.expect("it is there");

    let time = SystemTime::UNIX_EPOCH + Duration::from_micros(1_700_000_000_000_001);
    let made = Transaction::new(partition, id, request).expect("it is within the limits");
    assert_eq!(made.time(), None);
    let made = made.with_time(time);
    assert_eq!(made.time(), Some(time));
    let shown = |one: &Transaction| {
        let place = (one.partition(), one.id(), one.computed_at());
        let labels: Vec<_> = one.labels().collect();
        let content = (one.header(), one.event(), labels, one.locks(), one.loaded_bytes());
        format!("{place:?} {content:?}")
    };
    assert_eq!(shown(&made), shown(&committed));

    let huge = AppendRequest::new(vec![0; 64 << 20]);
    Transaction::new(partition, TransactionId(0), huge).expect_err("no server would take it");
}
