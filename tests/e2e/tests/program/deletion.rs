//! Tests that the deletion of an archived log stops its appends first, so that a restore has all of them.

use std::fs;
use std::process::{Command, Stdio};

use waltz_client::operator::{LogId, OperatorRequest};
use waltz_client::{AppendRequest, Client, ClientConfig, NoDatabase, PartitionId};

use super::restore::{Site, assert_refuses_appends, done, order, orders};
use super::support::{Node, WALTZ, assert_fails, json_lines, wait_until};

fn node_with_orders(site: &Site) -> Node {
    let node = site.archiving("node");
    done(node.run(["admin", "log", "create", "orders", "--partitions=2"]));
    order(&node, "orders", "first");
    site.until_whole("node", 1);
    node
}

async fn connect(node: &Node, log: &str) -> Client {
    let config = ClientConfig::new([node.address.as_str()]).log(log);
    Client::connect(config, NoDatabase::newest()).await.unwrap()
}

async fn assert_busy_log_is_restored(delete: impl AsyncFnOnce(&Node)) {
    let site = Site::new();
    let node = node_with_orders(&site);
    let client = connect(&node, "orders").await;
    let writer = tokio::spawn(async move {
        let mut acknowledged = 1;
        while client.append(PartitionId(1), AppendRequest::new("order")).await.is_ok() {
            acknowledged += 1;
        }
        acknowledged
    });
    wait_until(|| orders(&node, "orders").len() > 20, "the log is busy");
    delete(&node).await;
    let acknowledged = writer.await.unwrap();
    done(node.run(["restore", &site.archive("node"), "--log=orders", "--as=restored"]));
    let restored = orders(&node, "restored").len();
    assert!(restored >= acknowledged, "{restored} of {acknowledged} orders are restored");
    order(&node, "restored", "the restored log takes appends");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_deletes_a_busy_log_without_losing_a_transaction() {
    assert_busy_log_is_restored(async |node| {
        done(node.run(["admin", "log", "delete", "orders", "--yes"]));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_another_log_deletes_a_busy_log_without_losing_a_transaction() {
    assert_busy_log_is_restored(async |node| {
        let delete = OperatorRequest::DeleteLog { name: "orders".to_owned(), id: LogId(1) };
        connect(node, "default").await.operate(delete).await.unwrap();
    })
    .await;
}

#[test]
fn a_failed_deletion_admits_appends_again_and_an_interrupted_one_can_be_cancelled() {
    let site = Site::new();
    let node = node_with_orders(&site);
    fs::rename(site.archive("node"), site.path("away")).unwrap();
    order(&node, "orders", "not archived");
    let fail = ["admin", "log", "delete", "orders", "--yes", "--archive-timeout=200ms"];
    assert_fails(&node.run(fail), 1, "the archive lacks 1 transactions");
    order(&node, "orders", "after the failure");

    let mut command = Command::new(WALTZ);
    command.args(["admin", "log", "delete", "orders", "--yes", "--server", &node.address]);
    let mut interrupted = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let problems = || json_lines(&node.run(["recover", "--json"]));
    wait_until(
        || problems().iter().any(|one| one["problem"] == "being_deleted"),
        "appends are stopped",
    );
    interrupted.kill().unwrap();
    interrupted.wait().unwrap();
    // A second attempt removes only its own hold.
    assert_fails(&node.run(fail), 1, "the archive lacks 2 transactions");
    assert_refuses_appends(&node, "orders", "--cancel");
    done(node.run(["append", "--partition=0", "--data=another log"]));
    done(node.run(["admin", "log", "delete", "orders", "--cancel"]));
    order(&node, "orders", "after the cancellation");
}
