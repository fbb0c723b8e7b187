//! Tests reading a log backwards, and finding starting marks for feeds.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use waltz_client::errors::{FeedError, FetchError};
use waltz_client::operator::OperatorRequest;
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    AppendRequest, AtOnce, CallbackError, Client, ClientCallbacks, ClusterKey, FeedOptions, Mark,
    NoDatabase, PartitionId, Partitions, Start, Transaction, TransactionId,
};

const P: PartitionId = PartitionId(0);

async fn fill(client: &Client, partition: PartitionId, count: u32) {
    let append =
        |n: u32| client.append(partition, AppendRequest::new(n.to_string()).header(n % 100));
    for append in (0..count).map(append).collect::<Vec<_>>() {
        append.await.expect("nothing fails here");
    }
}

async fn last(
    client: &Client,
    end: impl Into<Start> + Send,
    count: usize,
    passes: impl Fn(&Transaction) -> bool + Send + Sync + 'static,
) -> Vec<u64> {
    let found = client.last_before(P, end, count, passes).await.expect("it can be read");
    found.iter().map(|one| one.id().0).collect()
}

#[tokio::test(start_paused = true)]
async fn the_last_ones_are_found_however_far_back_they_are() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    assert!(last(&client, Start::Newest, 3, |_| true).await.is_empty());
    fill(&client, P, 2000).await;
    assert_eq!(last(&client, Start::Newest, 3, |_| true).await, [1997, 1998, 1999]);
    assert!(last(&client, Start::Newest, 0, |_| true).await.is_empty());
    // One in a hundred, over several chunks and their boundaries.
    let sevens = |one: &Transaction| one.header() == 7;
    let expected: Vec<u64> = (3..20).map(|n| n * 100 + 7).collect();
    assert_eq!(last(&client, Start::Newest, 17, sevens).await, expected);
    // The page before.
    let before = Mark::before(TransactionId(307));
    assert_eq!(last(&client, before, 17, sevens).await, [7, 107, 207]);
    assert_eq!(last(&client, Mark::at(TransactionId(1 << 40)), 1, |_| true).await, [1999]);
    assert!(last(&client, Start::Newest, 3, |_| false).await.is_empty());

    let newest = client.last_before(P, Start::Newest, 1, |_| true).await.expect("it can be read");
    assert_eq!(newest[0].bytes().await.expect("it is loaded"), "1999");

    let start = Mark::at(TransactionId(1997));
    client.operate(OperatorRequest::Trim { partition: P, start }).await.expect("all is committed");
    assert_eq!(last(&client, Start::Newest, 10, |_| true).await, [1998, 1999]);
    let unknown = client.last_before(PartitionId(9), Start::Newest, 1, |_| true).await;
    assert_eq!(unknown.err(), Some(FeedError::UnknownPartition(PartitionId(9))));
}

#[tokio::test(start_paused = true)]
async fn a_feed_of_all_partitions_begins_at_the_end_or_at_a_time() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    fill(&client, P, 3).await;
    fill(&client, PartitionId(2), 5).await;
    let marks = client.end_marks().await.expect("all partitions are served");
    let counts = [0, 1, 2, 3].map(|partition| marks.mark(PartitionId(partition)).count());
    assert_eq!(counts, [3, 0, 5, 0]);
    let mut feed = client.feed_all(marks, FeedOptions::new());
    fill(&client, PartitionId(1), 2).await;
    let batch = feed.next_batch().await.expect("there are more").expect("it can be read");
    assert!(batch.iter().all(|one| one.partition() == PartitionId(1)), "{batch:?}");

    let marks = client.marks_before(SystemTime::UNIX_EPOCH).await.expect("all can be read");
    assert_eq!(marks.mark(P), Mark::NONE);
}

/// Counts how many partitions apply at the same time.
#[derive(Default)]
struct Busy {
    now: AtomicUsize,
    most: AtomicUsize,
    applied: Mutex<usize>,
}

struct Counting(Arc<Busy>);

impl ClientCallbacks for Counting {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn apply_transaction(&self, _: &Transaction) -> Result<(), CallbackError> {
        let Self(busy) = self;
        let now = busy.now.fetch_add(1, Ordering::SeqCst) + 1;
        busy.most.fetch_max(now, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(10)).await;
        busy.now.fetch_sub(1, Ordering::SeqCst);
        *busy.applied.lock().expect("nobody panicked") += 1;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn so_many_partitions_apply_at_once() {
    let cluster = TestCluster::with_partitions(4);
    let writer = cluster.client(NoDatabase::newest()).await;
    for partition in 0..4 {
        fill(&writer, PartitionId(partition), 5).await;
    }
    for (bound, most) in [(2, 2), (100, 4)] {
        let busy = Arc::new(Busy::default());
        let client = cluster.client(AtOnce::new(bound, Counting(busy.clone()))).await;
        client.flush().await.expect("all is applied");
        assert_eq!(busy.most.load(Ordering::SeqCst), most);
        assert_eq!(*busy.applied.lock().expect("nobody panicked"), 20);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_says_what_it_has_mounted_what_is_pending_and_which_cluster_it_is() {
    let cluster = TestCluster::with_partitions(4);
    let config = cluster.client_config().partitions([P, PartitionId(3)].into_iter().collect());
    let client = cluster.connect(config, NoDatabase::newest()).await.expect("it is reached");
    client.flush().await.expect("both answer");
    assert_eq!(client.mounted(), [P, PartitionId(3)]);
    assert_eq!(client.cluster_key(), Some(ClusterKey(cluster.seed())));
    let append = client.append(P, AppendRequest::new("data"));
    assert_eq!(client.pending(), 1);
    append.await.expect("it is committed");
    assert_eq!(client.pending(), 0);
    client.set_partitions(Partitions::none()).await.expect("there are such partitions");
    client.flush().await.expect("nothing is to be waited for");
    assert!(client.mounted().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_recovering_partition_does_not_look_empty() {
    let latency = Duration::from_millis(20);
    let config =
        TestClusterConfig { nodes: 3, replicas: 3, latency, partitions: 4, ..Default::default() };
    let cluster = TestCluster::start_with(config).expect("the config is valid");
    let client = cluster.client(NoDatabase::newest()).await;
    fill(&client, P, 3).await;
    cluster.restart().await;
    for _ in 0..100 {
        assert_eq!(client.end_of(P).await, Ok(TransactionId(2).mark()));
    }
    let unknown = PartitionId(4);
    assert_eq!(client.end_of(unknown).await, Err(FetchError::UnknownPartition(unknown)));
}
