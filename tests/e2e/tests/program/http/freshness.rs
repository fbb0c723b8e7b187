//! Tests that a node which lags or has no quorum never tells a reader that it has reached the end of the log.

use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;
use waltz_bench::cluster::{ClusterPlan, LocalCluster};

use super::asking::{get, post};
use crate::support::WALTZ;

const PAGE: &str = "/v1/partitions/0/transactions";

/// Starts three nodes, and appends one transaction through each.
pub(super) async fn start(directory: &TempDir) -> LocalCluster {
    let plan = ClusterPlan {
        nodes: 3,
        replicas: 3,
        partitions: 1,
        http: true,
        ..ClusterPlan::new(WALTZ, directory.path())
    };
    let cluster = LocalCluster::start(&plan).await.unwrap();
    for node in cluster.http() {
        post(&node, 0, &json!({"data": "first"})).of_status(201);
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_has_what_was_acknowledged_while_its_node_was_paused() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(&directory).await;
    let nodes = cluster.http();
    for (index, node) in nodes.iter().enumerate() {
        cluster.signal(index, Signal::STOP).unwrap();
        let appended = post(&nodes[(index + 1) % 3], 0, &json!({"data": "missed"}));
        cluster.signal(index, Signal::CONT).unwrap();
        let end = json!(appended.of_status(201)["id"].to_string());
        let page = get(node, PAGE).of_status(200);
        assert_eq!((&page["mark"], &page["newest"]), (&end, &end), "at {node}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_without_a_quorum_fails() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = start(&directory).await;
    let survivor = cluster.http().remove(2);
    for index in [0, 1] {
        cluster.kill(index).await.unwrap();
    }
    get(&survivor, &format!("{PAGE}?after=2&wait=100ms")).of_status(503);
}
