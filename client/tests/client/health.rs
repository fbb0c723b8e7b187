//! Tests the connection state and the lag that health checks read.

use tokio::time::sleep;
use waltz_client::errors::ClientEnd;
use waltz_client::operator::NodeId;
use waltz_client::testing::TestCluster;
use waltz_client::{ClientConfig, Mark, NoDatabase, PartitionState, Partitions, TransactionId};

use crate::gated::{Gated, Mode, P, SECOND, append};

#[tokio::test(start_paused = true)]
async fn a_client_is_unhealthy_while_all_nodes_are_dead_or_hung_with_or_without_partitions() {
    for partitions in [Partitions::All, Partitions::none()] {
        let cluster = TestCluster::with_partitions(4);
        let config = cluster.client_config().partitions(partitions);
        let client = cluster.connect(config, NoDatabase::newest()).await.expect("it connects");
        client.flush().await.expect("all partitions are mounted");
        assert_eq!(client.health().problem(), None);

        cluster.stop_node(NodeId(1)).await;
        sleep(SECOND / 100).await;
        let health = client.health();
        assert!(!health.is_healthy() && !health.is_connected(), "{health:?}");
        assert!(health.partitions.values().all(|one| one.state == PartitionState::Mounting));
        cluster.start_node(NodeId(1));
        sleep(10 * SECOND).await;
        assert_eq!(client.health().problem(), None);

        cluster.set_latency(30 * SECOND);
        sleep(4 * SECOND).await;
        for _ in 0..100 {
            let problem = client.health().problem().expect("no node answers");
            assert!(problem.starts_with("no node is reachable"), "{problem}");
            sleep(SECOND / 10).await;
        }
        cluster.set_latency(SECOND / 1000);
        sleep(60 * SECOND).await;
        assert_eq!(client.health().problem(), None);

        client.clone().close().await;
        assert_eq!(client.health().problem().as_deref(), Some("the client was closed"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_is_stalled_while_apply_fails_or_hangs() {
    for (mode, reason) in [(Mode::Fails, "the disk is full"), (Mode::Hangs, "takes over 30s")] {
        let cluster = TestCluster::with_partitions(4);
        let database = Gated::new(mode);
        let writer = cluster.client(NoDatabase::newest()).await;
        let client = cluster.client(database.clone()).await;
        client.flush().await.expect("all partitions are mounted");
        let id = append(&writer).await;
        sleep(32 * SECOND).await;

        let health = client.health();
        let partition = &health.partitions[&P];
        assert_eq!((partition.state, partition.lag()), (PartitionState::Stalled, Some(1)));
        assert_eq!((partition.applied, partition.end), (Some(Mark::NONE), Some(Mark::at(id))));
        assert!(health.is_connected());
        assert!(health.problem().is_some_and(|problem| problem.contains(reason)), "{health:?}");

        database.set(Mode::Applies);
        client.flush().await.expect("it is applied");
        let health = client.health();
        assert_eq!((health.problem(), health.partitions[&P].lag()), (None, Some(0)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_lag_includes_transactions_that_the_paused_feed_has_not_delivered() {
    let cluster = TestCluster::with_partitions(4);
    let writer = cluster.client(NoDatabase::newest()).await;
    let config = ClientConfig { credit_bytes: 4096, ..cluster.client_config() };
    let client = cluster.connect(config, Gated::new(Mode::Fails)).await.expect("it connects");
    for _ in 0..50 {
        append(&writer).await;
    }
    let lag = || client.health().partitions[&P].lag();
    assert!(lag() < Some(50), "the feed has paused");
    sleep(SECOND / 2).await;
    assert_eq!(lag(), Some(50));
    append(&writer).await;
    sleep(2 * SECOND).await;
    assert_eq!(client.health().partitions[&P].end, Some(Mark::at(TransactionId(50))));

    let closed = client.closed();
    drop(client);
    assert_eq!(closed.await, ClientEnd::Closed, "polling does not keep the client open");
}

#[tokio::test(start_paused = true)]
async fn a_feed_that_has_ended_makes_the_client_unhealthy() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(Gated::ahead_of_the_log()).await;
    client.flush().await.expect_err("the database is ahead of the log");
    let health = client.health();
    assert_eq!(health.partitions[&P].state, PartitionState::Ended);
    assert!(health.is_connected() && !health.is_healthy(), "{health:?}");
}
