//! Tests named logs: each has its own transactions, and a deleted one is never taken for another.

use std::time::Duration;

use waltz_client::errors::{AppendError, FeedError};
use waltz_client::operator::{
    Log, LogChange, LogId, LogSettings, OperateError, OperatorRefusal, OperatorRequest,
};
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    AppendRequest, Client, InDoubt, Mark, NoDatabase, PartitionId, PartitionLocalLock,
    TransactionId,
};

const P: PartitionId = PartitionId(0);
/// After this long the name of a deleted log can be used again.
const NAME_FREE: Duration = Duration::from_secs(6);

fn log(name: &str, partitions: u32) -> OperatorRequest {
    let settings = LogSettings::default();
    let log = Log { name: name.to_owned(), partitions, replicas: 1, settings };
    OperatorRequest::CreateLog { log }
}

fn delete(name: &str, id: u32) -> OperatorRequest {
    OperatorRequest::DeleteLog { name: name.to_owned(), id: LogId(id) }
}

async fn client_of(cluster: &TestCluster, log: &str) -> Client {
    let config = cluster.client_config().log(log);
    cluster.connect(config, NoDatabase::newest()).await.expect("there is such a log")
}

/// The data of all transactions of a partition.
async fn read(client: &Client, log: &str, partition: PartitionId) -> Vec<String> {
    let options = waltz_client::FeedOptions::new().until_now();
    let mut feed = client.log(log).feed_with(partition, Mark::NONE, options);
    let mut data = Vec::new();
    while let Some(transaction) = feed.next().await {
        let bytes = transaction.expect("it can be read").bytes().await.expect("it has data");
        data.push(String::from_utf8_lossy(&bytes).into_owned());
    }
    data
}

#[tokio::test(start_paused = true)]
async fn each_log_has_its_own_transactions_and_locks() {
    let cluster = TestCluster::with_partitions(4);
    let operator = cluster.client(NoDatabase::newest()).await;
    operator.operate(log("orders", 2)).await.expect("it is made");
    operator.operate(log("payments", 1)).await.expect("it is made");
    let orders = client_of(&cluster, "orders").await;
    let payments = client_of(&cluster, "payments").await;
    let account = PartitionLocalLock::new("account", 7);
    for (client, data) in [(&operator, "default"), (&orders, "order"), (&payments, "payment")] {
        // Computed on nothing in each log, so that a lock of another one would stand against it.
        let request = AppendRequest::new(data).write_lock(account).at(Mark::NONE);
        assert_eq!(client.append(P, request).await, Ok(TransactionId(0)), "{data}");
    }
    let second = orders.append(PartitionId(1), AppendRequest::new("another")).await;
    assert_eq!(second, Ok(TransactionId(0)));
    assert_eq!(read(&orders, "default", P).await, ["default"]);
    assert_eq!(read(&orders, "payments", P).await, ["payment"]);
    assert_eq!(read(&operator, "orders", PartitionId(1)).await, ["another"]);
    let view = orders.cluster().await.expect("it is described");
    let numbers: Vec<_> = view.partitions.iter().map(|view| view.partition.0).collect();
    assert_eq!(numbers, [0, 1], "a client sees the partitions of its log alone");
    assert_eq!(operator.cluster().await.expect("it is described").partitions.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_log_is_not_taken_for_a_new_one_of_its_name() {
    let cluster = TestCluster::with_partitions(4);
    let operator = cluster.client(NoDatabase::newest()).await;
    operator.operate(log("orders", 1)).await.expect("it is made");
    let orders = client_of(&cluster, "orders").await;
    orders.append(P, AppendRequest::new("old")).await.expect("it is committed");
    let mut feed = operator.log("orders").feed(P, Mark::NONE);
    assert!(feed.next().await.is_some_and(|old| old.is_ok()));

    operator.operate(delete("orders", 1)).await.expect("it is deleted");
    let kept_back = OperatorRefusal::FormerLogName { name: "orders".to_owned() };
    let kept_back = Err(OperateError::Refused(kept_back));
    assert_eq!(operator.operate(log("orders", 1)).await, kept_back, "a node may serve the old one");
    tokio::time::sleep(NAME_FREE).await;
    operator.operate(log("orders", 1)).await.expect("its name is free");
    match feed.next().await {
        Some(Err(FeedError::Failed(why))) => assert!(why.contains("orders was deleted"), "{why}"),
        other => panic!("the feed went on with {other:?}"),
    }
    match orders.append(P, AppendRequest::new("late")).await {
        Err(AppendError::TimedOut { reason, .. }) => {
            assert!(reason.contains("orders was deleted"), "{reason}");
        }
        other => panic!("it was appended to another log: {other:?}"),
    }
    let new = client_of(&cluster, "orders").await;
    assert_eq!(new.append(P, AppendRequest::new("new")).await, Ok(TransactionId(0)));
    assert_eq!(read(&operator, "orders", P).await, ["new"]);

    // Whoever did not run meanwhile goes by the log that it has stored with its mark.
    cluster.restart().await;
    assert_eq!(read(&operator, "orders", P).await, ["new"]);
    let again = operator.operate(delete("orders", 1)).await;
    let unknown = OperatorRefusal::UnknownLog { name: "orders".to_owned() };
    assert_eq!(again, Err(OperateError::Refused(unknown)), "that one is gone already");
}

#[tokio::test(start_paused = true)]
async fn the_feeds_of_a_client_read_its_own_log_after_another_log_got_the_name() {
    let cluster = TestCluster::with_partitions(4);
    let operator = cluster.client(NoDatabase::newest()).await;
    operator.operate(log("orders", 1)).await.expect("it is made");
    let old = client_of(&cluster, "orders").await;
    old.append(P, AppendRequest::new("old")).await.expect("it is committed");
    let change = LogChange { name: Some("sales".to_owned()), partitions: None, settings: None };
    let rename = OperatorRequest::AlterLog { name: "orders".to_owned(), change };
    operator.operate(rename).await.expect("it is renamed");
    tokio::time::sleep(NAME_FREE).await;
    operator.operate(log("orders", 1)).await.expect("its name is free");
    let new = client_of(&cluster, "orders").await;
    new.append(P, AppendRequest::new("new")).await.expect("it is committed");

    let first = old.feed(P, Mark::NONE).next().await.expect("it has one").expect("it is read");
    assert_eq!(first.bytes().await.expect("it has data"), "old");
    assert_eq!(read(&old, "orders", P).await, ["new"], "this feed names its log");
}

#[tokio::test(start_paused = true)]
async fn a_log_that_is_not_there_is_told_soon() {
    let cluster = TestCluster::with_partitions(4);
    let begun = tokio::time::Instant::now();
    let config = cluster.client_config().log("oders");
    let error = cluster.connect(config, NoDatabase::newest()).await.expect_err("it is misspelt");
    assert!(error.to_string().starts_with("the cluster has no log oders"), "{error}");
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_log_grows_and_is_renamed() {
    let nodes =
        TestClusterConfig { nodes: 3, replicas: 3, partitions: 4, ..TestClusterConfig::default() };
    let cluster = TestCluster::start_with(nodes).expect("there can be such a cluster");
    let operator = cluster.client(NoDatabase::newest()).await;
    operator.operate(log("orders", 1)).await.expect("it is made");
    let orders = client_of(&cluster, "orders").await;
    orders.append(P, AppendRequest::new("first")).await.expect("it is committed");
    let change = LogChange { name: Some("sales".to_owned()), partitions: Some(3), settings: None };
    let alter = OperatorRequest::AlterLog { name: "orders".to_owned(), change };
    operator.operate(alter).await.expect("it is changed");
    let sales = client_of(&cluster, "sales").await;
    assert_eq!(read(&sales, "sales", P).await, ["first"]);
    assert!(orders.append(P, AppendRequest::new("second")).await.is_ok(), "it is the same log");
    while sales.cluster().await.expect("it is described").partitions.len() < 3 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    sales.append(PartitionId(2), AppendRequest::new("third")).await.expect("it is there");
    let logs = operator.logs().await.expect("they are told");
    let names: Vec<_> = logs.iter().map(|(id, log)| (id.0, log.name.as_str())).collect();
    assert_eq!(names, [(1, "sales")]);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_in_doubt_is_asked_for_in_its_own_log() {
    let cluster = TestCluster::with_partitions(4);
    let operator = cluster.client(NoDatabase::newest()).await;
    for name in ["orders", "payments"] {
        operator.operate(log(name, 1)).await.expect("it is made");
    }
    let orders = client_of(&cluster, "orders").await;
    cluster.suspend_feeds();
    let append = orders.append(P, AppendRequest::new("order"));
    tokio::time::sleep(Duration::from_millis(100)).await;
    orders.close().await;
    cluster.resume_feeds();
    let Err(AppendError::InDoubt(in_doubt)) = append.await else { panic!("it is decided") };
    assert_eq!((in_doubt.partition(), in_doubt.log()), (P, LogId(1)));
    let ask = async |client: Client, in_doubt: InDoubt| client.outcome_of(&in_doubt).await;
    let other = ask(client_of(&cluster, "payments").await, in_doubt).await;
    assert!(other.is_err_and(|error| error.to_string().contains("was sent to log l1")));
    let resolved = ask(client_of(&cluster, "orders").await, in_doubt).await;
    assert_eq!(resolved, Ok(waltz_client::Resolution::Committed(TransactionId(0))));
}
