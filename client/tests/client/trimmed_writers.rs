//! Tests clients without callbacks that are disconnected while the log is trimmed beyond their mark.

use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use waltz_client::errors::{AppendError, EntityError};
use waltz_client::operator::OperatorRequest;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, Client, DecideError, Entities, Entity, Mark, NoDatabase, PartitionId,
    Partitions, TransactionId,
};

use crate::gated::SECOND;

const P: PartitionId = PartitionId(0);

async fn start() -> (TestCluster, Client, Client) {
    let cluster = TestCluster::with_partitions(4);
    let writer = cluster.client(NoDatabase::newest()).await;
    let config = cluster.client_config().partitions(Partitions::none());
    let operator = cluster.connect(config, NoDatabase::newest()).await.expect("it runs");
    (cluster, writer, operator)
}

/// Waits until the log reaches `id`, trims it up to there, and breaks the connections whose feeds were held back.
async fn trim_and_reconnect(cluster: &TestCluster, operator: &Client, id: TransactionId) {
    sleep(SECOND).await;
    let trim = OperatorRequest::Trim { partition: P, start: id.mark() };
    operator.operate(trim).await.expect("the log reaches that id");
    cluster.drop_connections();
    cluster.resume_feeds();
}

#[tokio::test(start_paused = true)]
async fn an_append_in_the_trimmed_range_ends_in_doubt_and_later_appends_work() {
    let (cluster, writer, operator) = start().await;
    let append = |data: &'static str| writer.append(P, AppendRequest::new(data).retries(9));
    assert_eq!(append("first").await, Ok(TransactionId(0)));
    cluster.suspend_feeds();
    let undecided = append("second");
    trim_and_reconnect(&cluster, &operator, TransactionId(1)).await;

    let later = append("third");
    assert!(matches!(undecided.await, Err(AppendError::InDoubt(_))));
    assert_eq!(later.await, Ok(TransactionId(2)), "the second append was not sent again");
    writer.flush().await.expect("the partition is mounted");
    assert_eq!(operator.end_of(P).await, Ok(Mark::at(TransactionId(2))));
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Counter(i64);

impl Entity for Counter {
    const KIND: &str = "counter";
    type Change = i64;

    fn apply(&mut self, change: &i64) {
        self.0 += change;
    }
}

/// Adds to the counter, and returns the value that the decision has seen.
async fn add(counters: &Entities<Counter>, amount: i64) -> Result<i64, EntityError> {
    let added = counters.decide("a", move |counter| Ok((vec![amount], counter.0))).await;
    added.map_err(|DecideError::<std::convert::Infallible>::Failed(error)| error)
}

#[tokio::test(start_paused = true)]
async fn a_cached_entity_is_not_used_after_its_changes_were_trimmed_unseen() {
    let (cluster, writer, operator) = start().await;
    let other = cluster.client(NoDatabase::newest()).await;
    let cached = writer.entities(1);
    let rival = other.entities(1);
    assert_eq!(add(&cached, 1).await, Ok(0));
    assert_eq!(rival.read("a", |counter: &Counter| counter.0).await, Ok(1));
    let unseen = operator.end_of(P).await.expect("it is served").next();
    cluster.suspend_feeds();
    let adding = tokio::spawn(async move { add(&rival, 10).await });
    sleep(SECOND).await;
    let consumer = waltz_core::cluster::ENTITY_HOLD.to_owned();
    let give_up = OperatorRequest::RemoveConsumer { partition: P, consumer };
    operator.operate(give_up).await.expect("the entities are given up");
    trim_and_reconnect(&cluster, &operator, unseen).await;
    drop(adding.await);

    writer.append(P, AppendRequest::new("plain")).await.expect("later appends work");
    let read = cached.read("a", |counter| counter.0).await.expect_err("the value is not 1");
    let decided = add(&cached, 100).await.expect_err("the value is not 1");
    for error in [read, decided] {
        assert!(error.to_string().contains("trimmed"), "{error}");
    }
}
