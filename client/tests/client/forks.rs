//! Tests clients after a recovery by force, with real nodes. A client that has applied no lost transaction continues;
//! any other is told where the log forked.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use waltz_client::errors::FeedError;
use waltz_client::operator::{NodeId, OperatorRequest};
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, CreationId, FeedOptions, FeedStart,
    LogFork, Mark, NoDatabase, PartitionId, Transaction, TransactionId,
};

const P: PartitionId = PartitionId(0);

/// What an application keeps.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<Stored>>);

#[derive(Debug, Default)]
struct Stored {
    applied: Vec<String>,
    log: Option<CreationId>,
    fork: Option<LogFork>,
    ended: Option<FeedError>,
}

impl Database {
    fn stored(&self) -> MutexGuard<'_, Stored> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientCallbacks for Database {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::before(TransactionId(self.stored().applied.len() as u64)))
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        let start = self.high_water_mark(partition).await?.into();
        Ok(FeedStart { start, log: self.stored().log })
    }

    async fn follow(&self, _: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        self.stored().log = Some(log);
        Ok(())
    }

    fn on_fork(&self, _: PartitionId, fork: &LogFork) {
        self.stored().fork = Some(*fork);
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let data = String::from_utf8(transaction.bytes().await?.to_vec())?;
        self.stored().applied.push(data);
        Ok(())
    }

    fn on_feed_end(&self, _: PartitionId, error: &FeedError) {
        self.stored().ended = Some(error.clone());
    }
}

async fn append(client: &Client, texts: &[&'static str]) {
    for text in texts {
        client.append(P, AppendRequest::new(*text)).await.expect("a quorum is there");
    }
    client.flush().await.expect("everything is applied");
}

/// Goes on with node 3 alone.
async fn recover(cluster: &TestCluster, operator: &Client) {
    cluster.stop_node(NodeId(1)).await;
    cluster.stop_node(NodeId(2)).await;
    cluster.start_node(NodeId(3));
    let survivors = || vec![NodeId(3)];
    let version = operator.cluster().await.expect("it is known").partitions[0].version;
    let record = OperatorRequest::RecoverCluster { survivors: survivors() };
    let partition = OperatorRequest::Recover { partition: P, survivors: survivors(), version };
    for request in [record, partition] {
        let recovered = async {
            while operator.operate(request.clone()).await.is_err() {
                sleep(Duration::from_secs(1)).await;
            }
        };
        timeout(Duration::from_secs(120), recovered).await.expect("it is recovered");
    }
}

#[tokio::test(start_paused = true)]
async fn who_has_applied_what_is_lost_is_told_and_who_has_not_goes_on() {
    let config =
        TestClusterConfig { nodes: 3, replicas: 3, partitions: 1, ..TestClusterConfig::default() };
    let cluster = TestCluster::start_with(config).expect("such a cluster can be");
    let ahead = Database::default();
    let behind = Database::default();
    let client = cluster.client(ahead.clone()).await;
    let other = cluster.client(behind.clone()).await;
    let operator = cluster.client(NoDatabase::newest()).await;
    append(&client, &["one", "two"]).await;
    other.flush().await.expect("everything is applied");
    other.close().await;
    // By then all nodes keep the cluster's record, and know what is committed.
    sleep(Duration::from_secs(30)).await;
    cluster.stop_node(NodeId(3)).await;
    append(&client, &["lost deposit"]).await;
    let former = ahead.stored().log.expect("it was told");
    recover(&cluster, &operator).await;

    let other = cluster.client(behind.clone()).await;
    append(&other, &["three"]).await;
    let shared = Mark::at(TransactionId(1));
    let log = behind.stored().log.expect("it was told");
    assert_ne!(log, former);
    assert_eq!(behind.stored().applied, ["one", "two", "three"]);

    let refused = client.append(P, AppendRequest::new("withdrawal")).await;
    assert!(refused.expect_err("it may be lost").to_string().contains("after 1"));
    {
        let stored = ahead.stored();
        assert_eq!(stored.fork, Some(LogFork { former, log, shared }));
        assert_eq!(stored.ended, Some(FeedError::OtherLog { partition: P, client: former, log }));
        assert_eq!(
            (&stored.applied[2..], stored.log),
            (&["lost deposit".to_owned()][..], Some(former))
        );
    }

    let from = |mark| other.feed_with(P, mark, FeedOptions::new().log(former));
    let next = from(shared).next().await.expect("it goes on").expect("nothing is lost for it");
    assert_eq!(next.bytes().await.expect("it is there"), "three");
    let ended = from(Mark::at(TransactionId(2))).next().await.expect("it ends");
    assert!(matches!(ended, Err(FeedError::OtherLog { .. })), "{ended:?}");
}
