//! Tests the ticket service on three nodes in this process, while nodes and instances are killed.

use std::time::Duration;

use tokio::time::sleep;
use waltz_client::NoDatabase;
use waltz_client::operator::NodeId;
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_examples::tickets::{BoxOffice, rush};

const ORDERS: u64 = 600;

#[tokio::test(start_paused = true)]
async fn no_seat_is_sold_twice_while_nodes_and_instances_are_killed() {
    let nodes = 3;
    let replicas = 3;
    // The latency makes the sales outlast most of the kills.
    let latency = Duration::from_millis(4);
    let config = TestClusterConfig {
        nodes,
        replicas,
        latency,
        partitions: 4,
        ..TestClusterConfig::default()
    };
    let cluster = TestCluster::start_with(config).expect("it can be");
    let start = async || {
        let client = cluster.client(NoDatabase::newest()).await;
        let office = BoxOffice::new(&client);
        (client, tokio::spawn(async move { rush::run(&office, ORDERS).await }))
    };
    let mut instances = vec![start().await, start().await, start().await];
    let mut killed_at_work = 0;
    for round in 0..9 {
        let node = NodeId(1 + round % nodes);
        sleep(Duration::from_millis(150)).await;
        cluster.stop_node(node).await;
        sleep(Duration::from_millis(100)).await;
        let (client, sales) = instances.remove(0);
        killed_at_work += u32::from(!sales.is_finished());
        sales.abort();
        client.close().await;
        cluster.start_node(node);
        instances.push(start().await);
    }
    assert!(killed_at_work >= 5, "only {killed_at_work} instances were killed at work");
    for (_, sales) in instances {
        sales.await.expect("it ends").expect("it sells");
    }
    let client = cluster.client(NoDatabase::newest()).await;
    let report = rush::audit(&client, &BoxOffice::new(&client)).await.expect("all adds up");
    assert!(report.sold > 250 && report.returned > 20, "{report:?}");
}
