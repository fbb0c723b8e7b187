//! Tests feeds over all partitions: each transaction arrives once and in partition order, also after resuming from
//! stored marks or changing the partitions.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use tokio::time::timeout;
use waltz_client::errors::FeedError;
use waltz_client::operator::{Log, LogId, LogSettings, NodeId, OperatorRequest, PartitionView};
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    AppendRequest, Client, FeedAll, FeedOptions, Mark, Marks, NoDatabase, PartitionId, Transaction,
    TransactionId,
};

const SOON: Duration = Duration::from_millis(50);

async fn cluster(partitions: u32) -> (TestCluster, Client) {
    let config = TestClusterConfig { partitions, ..TestClusterConfig::default() };
    let cluster = TestCluster::start_with(config).expect("there can be such a cluster");
    let client = cluster.client(NoDatabase::newest()).await;
    (cluster, client)
}

/// Appends so many transactions to a partition.
async fn fill(client: &Client, partition: u32, count: u32) {
    let append = |n| client.append(PartitionId(partition), AppendRequest::new("data").header(n));
    for append in (0..count).map(append).collect::<Vec<_>>() {
        append.await.expect("nothing fails here");
    }
}

async fn next(feed: &mut FeedAll) -> (u32, u64) {
    place(&feed.next().await.expect("there are more").expect("it can be read"))
}

/// Why a feed ends, after what it still gives out.
async fn end(feed: &mut FeedAll) -> FeedError {
    loop {
        if let Err(error) = feed.next().await.expect("it does not end without a reason") {
            return error;
        }
    }
}

fn place(transaction: &Transaction) -> (u32, u64) {
    (transaction.partition().0, transaction.id().0)
}

#[tokio::test(start_paused = true)]
async fn each_transaction_comes_once_across_feeds_that_go_on_from_stored_marks() {
    let (_cluster, client) = cluster(3).await;
    for (partition, count) in [(0, 50), (1, 7), (2, 20)] {
        fill(&client, partition, count).await;
    }
    let mut stored = serde_json::to_string(&Marks::default()).expect("they have a form");
    let mut seen: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
    for share in [1, 2, 30, 4, 100] {
        let marks = serde_json::from_str(&stored).expect("they are marks");
        let options = FeedOptions::new().until_now();
        let mut feed = client.feed_all(marks, options);
        for _ in 0..share {
            // A wait that is given up loses nothing.
            let transaction = match feed.next().now_or_never() {
                Some(at_hand) => at_hand,
                None => feed.next().await,
            };
            let Some(transaction) = transaction else { break };
            let (partition, id) = place(&transaction.expect("it can be read"));
            seen.entry(partition).or_default().push(id);
        }
        stored = serde_json::to_string(&feed.marks()).expect("they have a form");
    }
    let all =
        [(0, 50), (1, 7), (2, 20)].map(|(partition, count)| (partition, (0..count).collect()));
    assert_eq!(seen, BTreeMap::from(all));
}

#[tokio::test(start_paused = true)]
async fn partitions_take_turns() {
    let (_cluster, client) = cluster(2).await;
    fill(&client, 0, 1000).await;
    fill(&client, 1, 10).await;
    let options = FeedOptions::new().until_now().filter(|one| one.header().is_multiple_of(2));
    let feed = client.feed_all(Marks::default(), options);
    let places: Vec<_> =
        pin!(feed).map(|next| place(&next.expect("it can be read"))).collect().await;
    assert_eq!(places.len(), 505);
    let last = places.iter().rposition(|(partition, _)| *partition == 1).expect("it is read");
    assert!(last < 400, "the small partition waits for the large one: {last}");
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_is_added_is_read_from_its_beginning() {
    let (cluster, client) = cluster(1).await;
    fill(&client, 0, 1).await;
    let mut feed = client.feed_all(Marks::default(), FeedOptions::new());
    assert_eq!(next(&mut feed).await, (0, 0));
    assert!(timeout(SOON, feed.next()).await.is_err(), "nothing more is committed");

    client.operate(OperatorRequest::AddPartitions { partitions: 3 }).await.expect("it is done");
    let late = cluster.client(NoDatabase::newest()).await;
    while late.cluster().await.expect("it is described").partitions.len() < 3 {
        tokio::time::sleep(SOON).await;
    }
    fill(&late, 2, 2).await;
    assert_eq!([next(&mut feed).await, next(&mut feed).await], [(2, 0), (2, 1)]);

    // Marks from before that say nothing of it.
    let mut marks = Marks::default();
    marks.set(PartitionId(0), Mark::at(TransactionId(0)), feed.marks().log(PartitionId(0)));
    let mut again = late.feed_all(marks, FeedOptions::new());
    assert_eq!([next(&mut again).await, next(&mut again).await], [(2, 0), (2, 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_nobody_serves_holds_no_other_up_and_comes_back() {
    let config = TestClusterConfig { nodes: 3, partitions: 3, ..TestClusterConfig::default() };
    let cluster = TestCluster::start_with(config).expect("there can be such a cluster");
    let client = cluster.client(NoDatabase::newest()).await;
    for partition in 0..3 {
        fill(&client, partition, 1).await;
    }
    let mut feed = client.feed_all(Marks::default(), FeedOptions::new());
    let mut first = [next(&mut feed).await, next(&mut feed).await, next(&mut feed).await];
    first.sort_unstable();
    assert_eq!(first, [(0, 0), (1, 0), (2, 0)]);

    // The first node keeps the cluster's record, and each partition has a single replica.
    let view = client.cluster().await.expect("it is described");
    let is_elsewhere = |one: &&PartitionView| one.owner.is_some_and(|node| node != NodeId(1));
    let lost = view.partitions.iter().find(is_elsewhere).expect("partitions are spread");
    let node = lost.owner.expect("it is served");
    let lost = lost.partition.0;
    cluster.stop_node(node).await;
    let there = view.partitions.iter().find(|one| one.owner != Some(node)).expect("as before");
    let there = there.partition.0;
    fill(&client, there, 2).await;
    assert_eq!([next(&mut feed).await, next(&mut feed).await], [(there, 1), (there, 2)]);
    cluster.start_node(node);
    fill(&client, lost, 1).await;
    assert_eq!(next(&mut feed).await, (lost, 1));
}

fn create() -> OperatorRequest {
    let settings = LogSettings::default();
    let log = Log { name: "orders".to_owned(), partitions: 2, replicas: 1, settings };
    OperatorRequest::CreateLog { log }
}

#[tokio::test(start_paused = true)]
async fn marks_of_a_deleted_log_are_not_used_for_a_new_one_of_its_name() {
    let (cluster, operator) = cluster(1).await;
    let orders = async || {
        operator.operate(create()).await.expect("it is made");
        let config = cluster.client_config().log("orders");
        cluster.connect(config, NoDatabase::newest()).await.expect("there is such a log")
    };
    fill(&orders().await, 1, 3).await;
    let mut feed = operator.log("orders").feed_all(Marks::default(), FeedOptions::new());
    assert_eq!([next(&mut feed).await, next(&mut feed).await], [(1, 0), (1, 1)]);
    let marks = feed.marks();
    assert_eq!(marks.mark(PartitionId(1)), Mark::at(TransactionId(1)));

    let delete = OperatorRequest::DeleteLog { name: "orders".to_owned(), id: LogId(1) };
    operator.operate(delete).await.expect("it is deleted");
    // Its name is kept back for 5 s.
    tokio::time::sleep(Duration::from_secs(6)).await;
    fill(&orders().await, 1, 5).await;
    match end(&mut feed).await {
        FeedError::Failed(why) => {
            assert!(why.contains("partition p") && why.contains("orders was deleted"), "{why}");
        }
        other => panic!("it ended otherwise: {other}"),
    }
    assert!(feed.next().await.is_none(), "it says why once");

    let mut again = operator.log("orders").feed_all(marks.clone(), FeedOptions::new());
    match again.next().await {
        Some(Err(FeedError::OtherLog { partition, client, log })) => {
            assert_eq!(Some(client), marks.log(partition));
            assert_ne!(client, log);
        }
        other => panic!("the marks were used for another log: {other:?}"),
    }
    let mut anew = operator.log("orders").feed_all(Marks::default(), FeedOptions::new());
    assert_eq!(next(&mut anew).await, (1, 0));
}

#[tokio::test(start_paused = true)]
async fn the_first_partition_that_can_not_go_on_ends_the_feed_and_is_named() {
    let (_cluster, client) = cluster(2).await;
    fill(&client, 0, 3).await;
    fill(&client, 1, 3).await;
    let partition = PartitionId(1);
    let start = Mark::at(TransactionId(1));
    client.operate(OperatorRequest::Trim { partition, start }).await.expect("all is committed");
    let mut feed = client.feed_all(Marks::default(), FeedOptions::new());
    let trimmed = FeedError::Trimmed { partition, client: Mark::NONE, start };
    assert_eq!(end(&mut feed).await, trimmed);

    let mut marks = feed.marks();
    marks.set(PartitionId(7), Mark::NONE, None);
    let unknown = client.feed_all(marks, FeedOptions::new()).next().await;
    assert_eq!(unknown.map(Result::err), Some(Some(FeedError::UnknownPartition(PartitionId(7)))));

    client.clone().close().await;
    let closed = client.feed_all(Marks::default(), FeedOptions::new()).next().await;
    assert_eq!(closed.map(Result::err), Some(Some(FeedError::Closed)));
}

#[tokio::test(start_paused = true)]
async fn the_marks_of_a_registered_consumer_are_those_that_it_has_told() {
    let config = TestClusterConfig { nodes: 3, partitions: 3, ..TestClusterConfig::default() };
    let cluster = TestCluster::start_with(config).expect("there can be such a cluster");
    let client = cluster.client(NoDatabase::newest()).await;
    for partition in 0..3 {
        fill(&client, partition, 4).await;
    }
    let mut expected = Marks::default();
    for (partition, id) in [(0, 1), (2, 2)] {
        let partition = PartitionId(partition);
        let mark = Mark::at(TransactionId(id));
        client.advance_consumer(partition, "audit", mark).await.expect("it is registered");
        client.advance_consumer(partition, "another", Mark::NONE).await.expect("it is registered");
        expected.set(partition, mark, None);
    }
    // A server hears of what is registered a little later.
    let told = async {
        loop {
            let marks = client.consumer_marks("audit").await.expect("all servers answer");
            if marks == expected {
                break marks;
            }
            tokio::time::sleep(SOON).await;
        }
    };
    let marks = timeout(Duration::from_secs(10), told).await.expect("they are told");
    let feed = client.feed_all(marks, FeedOptions::new().until_now());
    let mut places: Vec<_> =
        pin!(feed).map(|next| place(&next.expect("it can be read"))).collect().await;
    places.sort_unstable();
    assert_eq!(places, [(0, 2), (0, 3), (1, 0), (1, 1), (1, 2), (1, 3), (2, 3)]);
}
