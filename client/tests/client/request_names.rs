//! Tests named requests in long logs and under retention, and a log's window for names.

use std::time::Duration;

use tokio::time::sleep;
use waltz_client::classify::{Classify, ErrorKind};
use waltz_client::errors::{AppendError, FeedError, OnceError};
use waltz_client::operator::{Log, LogChange, LogSettings, OperatorRequest};
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, AppendedOnce, Client, LockId, Mark, NoDatabase, PartitionId, RequestName,
    TransactionId,
};
use waltz_core::cluster::name_hold;

use crate::gated::P;

#[tokio::test(start_paused = true)]
async fn a_name_is_searched_in_the_whole_log() {
    let cluster = TestCluster::start();
    let client = cluster.client(NoDatabase::newest()).await;
    let name = RequestName::new("payment-17");
    let pay = async || client.append_once(P, AppendRequest::new("25"), name, None).await;
    let id = pay().await.unwrap().id;
    // The first retry finds the name by fetching, and the second through the index.
    for others in [1, 1000] {
        let group = (0..others).map(|_| AppendRequest::new("")).reduce(AppendRequest::followed_by);
        client.append(P, group.unwrap()).await.unwrap();
        assert_eq!(pay().await, Ok(AppendedOnce { id, is_repeated: true }));
        assert_eq!(client.find_request(P, name).await, Ok(Some(id)));
    }

    client.operate(OperatorRequest::trim_by_force(P, id.mark())).await.unwrap();
    let unknown = client.find_request(P, name).await;
    assert!(matches!(unknown, Err(OnceError::Search(FeedError::Trimmed { .. }))), "{unknown:?}");
}

const WINDOW: Duration = Duration::from_secs(20);

/// A client of a log that retains transactions for a second.
async fn log_with_retention(cluster: &TestCluster) -> Client {
    let settings =
        LogSettings { retain_age: Some(Duration::from_secs(1)), ..LogSettings::default() };
    let log = Log { name: "orders".to_owned(), partitions: 1, replicas: 1, settings };
    let operator = cluster.client(NoDatabase::newest()).await;
    operator.operate(OperatorRequest::CreateLog { log }).await.unwrap();
    let config = cluster.client_config().log("orders");
    cluster.connect(config, NoDatabase::newest()).await.unwrap()
}

/// The same, with names retained for [`WINDOW`].
async fn log_with_window(cluster: &TestCluster) -> Client {
    let client = log_with_retention(cluster).await;
    client.advance_consumer(P, name_hold(WINDOW), Mark::NONE).await.unwrap();
    client
}

async fn order(client: &Client, partition: PartitionId, name: &str) -> Result<u64, OnceError> {
    let request = AppendRequest::new("25").retries(10);
    let name = RequestName::new(name);
    Ok(client.append_once(partition, request, name, None).await?.id.0)
}

#[tokio::test(start_paused = true)]
async fn a_log_with_retention_refuses_the_first_name_until_it_has_a_window() {
    let cluster = TestCluster::start();
    let client = log_with_retention(&cluster).await;
    let refused = order(&client, P, "a").await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Refused);
    assert!(refused.to_string().contains("waltz admin log names"), "{refused}");
    let decided = client.submit_fn(P, |mut builder| async move {
        builder.once(RequestName::new("a")).event("ordered");
        Ok(builder.commit(()))
    });
    let refused = decided.await.unwrap_err();
    assert!(refused.to_string().contains("waltz admin log names"), "{refused}");

    client.advance_consumer(P, name_hold(WINDOW), Mark::NONE).await.unwrap();
    assert_eq!(order(&client, P, "a").await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn retention_keeps_a_name_for_its_window_across_a_restart_and_then_trims_it() {
    let cluster = TestCluster::with_partitions(4);
    let client = log_with_window(&cluster).await;
    let find = async |name| client.find_request(P, RequestName::new(name)).await;
    assert_eq!(order(&client, P, "a").await, Ok(0));
    sleep(WINDOW / 2).await;
    cluster.restart().await;
    assert_eq!(order(&client, P, "a").await, Ok(0));
    assert_eq!(order(&client, P, "b").await, Ok(1));
    sleep(WINDOW * 3 / 4).await;
    assert_eq!([find("a").await, find("b").await], [Ok(None), Ok(Some(TransactionId(1)))]);
    assert_eq!([order(&client, P, "b").await, order(&client, P, "c").await], [Ok(1), Ok(2)]);
}

#[tokio::test(start_paused = true)]
async fn a_conflict_in_the_expired_range_is_not_forgotten() {
    let cluster = TestCluster::with_partitions(4);
    let client = log_with_window(&cluster).await;
    let debit = AppendRequest::new("25").write_lock(LockId(7)).at(Mark::NONE);
    client.append(P, debit.clone()).await.unwrap();
    sleep(2 * WINDOW).await;
    let stale = client.append_once(P, debit, RequestName::new("a"), None).await;
    assert!(matches!(stale, Err(OnceError::Append(AppendError::Conflict { .. }))), "{stale:?}");
}

#[tokio::test(start_paused = true)]
async fn a_new_partition_inherits_the_window() {
    let cluster = TestCluster::with_partitions(4);
    let client = log_with_window(&cluster).await;
    let added = PartitionId(1);
    let change = LogChange { name: None, partitions: Some(2), settings: None };
    client.operate(OperatorRequest::AlterLog { name: "orders".to_owned(), change }).await.unwrap();
    for (pause, id) in [(WINDOW / 4, 0), (WINDOW / 2, 0), (WINDOW, 1)] {
        sleep(pause).await;
        assert_eq!(order(&client, added, "a").await, Ok(id));
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_by_the_index_skips_expired_names_too() {
    let cluster = TestCluster::with_partitions(4);
    let client = log_with_window(&cluster).await;
    let group =
        (0..1000).map(|_| AppendRequest::new("")).reduce(AppendRequest::followed_by).unwrap();
    for _ in 0..11 {
        client.append(P, group.clone()).await.unwrap();
    }
    sleep(2 * WINDOW).await;
    assert_eq!(client.name_holds(P).await.unwrap().start, TransactionId(10_999).mark());
    for (name, id) in [("a", 11_000), ("b", 11_001), ("a", 11_000)] {
        assert_eq!(order(&client, P, name).await, Ok(id));
        assert_eq!(
            client.find_request(P, RequestName::new(name)).await,
            Ok(Some(TransactionId(id)))
        );
        sleep(WINDOW / 4).await;
    }
}
