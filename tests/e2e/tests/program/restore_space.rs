//! Tests restores of a history that is larger than the target's quota or disk.

use std::fs;
use std::io::Write;

use waltz_client::{
    AppendRequest, Client, ClientConfig, FeedOptions, Mark, NoDatabase, PartitionId,
};

use super::archive_follow::append;
use super::restore::{Site, done};
use super::small_disk::SmallDisk;
use super::support::{Node, assert_fails, json_lines, stdout, wait_until};

const P: PartitionId = PartitionId(0);
const RECORD_BYTES: usize = 100_000;
/// The transactions in each atomic group.
const GROUP: u64 = 3;

async fn connect(node: &Node) -> Client {
    let config = ClientConfig::new([node.address.as_str()]).log("orders");
    Client::connect(config, NoDatabase::newest()).await.unwrap()
}

/// Backs up a log `orders` with this many transactions, and a consumer at this mark. Returns the backup's folder.
async fn back_up(site: &Site, transactions: u64, applied: &str) -> String {
    let node = site.plain("old");
    let backup = site.path("backup").display().to_string();
    done(node.run(["admin", "log", "create", "orders", "--partitions=1"]));
    let client = connect(&node).await;
    let record = AppendRequest::new(vec![7; RECORD_BYTES]);
    let group = (1..GROUP).fold(record.clone(), |group, _| group.followed_by(record.clone()));
    for _ in 0..transactions / GROUP {
        client.append(P, group.clone()).await.unwrap();
    }
    done(node.run([
        "consumer",
        "set",
        "--log=orders",
        "--partition=0",
        "--name=audit",
        "--applied",
        applied,
    ]));
    done(node.run(["backup", "create", "--to", &backup]));
    backup
}

/// Starts a node whose retention trims nothing. `storage` is that section of its configuration.
fn target(site: &Site, name: &str, storage: &str, archives: bool) -> Node {
    let config = site.path(&format!("{name}.toml"));
    let archive =
        format!("[archive]\nurl = {:?}\nkeep = \"all\"\nlag = \"200ms\"\n", site.archive(name));
    fs::write(&config, format!("[storage]\n{storage}\n{}", if archives { &archive } else { "" }))
        .unwrap();
    let node =
        Node::start(&site.path(name), &["--partitions=1", "--config", config.to_str().unwrap()]);
    if archives {
        site.until_whole(name, 0);
    }
    node
}

const QUOTA: &str = "partition_quota = \"4M\"";

async fn assert_restored(node: &Node, transactions: u64, applied: u64) {
    let client = connect(node).await;
    let mut feed = client.feed_with(P, Mark::NONE, FeedOptions::new().headers_only().until_now());
    let mut count = 0;
    while let Some(transaction) = feed.next().await {
        assert_eq!(transaction.unwrap().id().0, count);
        count += 1;
    }
    assert_eq!(count, transactions);
    assert_eq!(client.consumer_marks("audit").await.unwrap().mark(P).count(), applied + 1);
    let described =
        node.run(["admin", "partition", "describe", "--log=orders", "--partition=0", "--json"]);
    assert!(json_lines(&described)[0]["start"].as_u64().unwrap() <= applied);
}

fn assert_no_copy_is_left(node: &Node) {
    let logs = stdout(&done(node.run(["admin", "log", "list", "--json"])));
    assert!(!logs.contains("restoring") && !logs.contains("orders"), "{logs}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_trims_what_its_target_has_archived_and_no_consumer_needs() {
    let site = Site::new();
    let backup = back_up(&site, 300, "289").await;
    let cluster = target(&site, "cluster", QUOTA, true);
    let beside = target(&site, "beside", QUOTA, true);
    done(cluster.run(["restore", &backup]));
    done(beside.run(["restore", &backup, "--log=orders"]));
    for node in [cluster, beside] {
        assert_restored(&node, 300, 289).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_does_not_fit_is_not_left_behind_and_the_error_says_why() {
    let site = Site::new();
    // The consumer is inside an atomic group, which is not split.
    let backup = back_up(&site, 300, "4").await;
    for (name, archives, cause) in [
        ("plain", false, "the nodes write no archive"),
        ("archiving", true, "its consumer audit needs transaction 5"),
    ] {
        let node = target(&site, name, QUOTA, archives);
        assert_fails(&node.run(["restore", &backup, "--log=orders", "--timeout=3s"]), 1, cause);
        assert_no_copy_is_left(&node);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_is_larger_than_the_disk_leaves_room_for_other_logs() {
    let site = Site::new();
    let disks = ["plain", "archiving"].map(|name| SmallDisk::mount(site.path(name), 300));
    if disks.iter().any(Option::is_none) {
        writeln!(std::io::stderr(), "SKIPPED: only root can mount a small disk").unwrap();
        return;
    }
    let backup = back_up(&site, 3600, "3590").await;
    let plain = target(&site, "plain", "", false);
    let archiving = target(&site, "archiving", "", true);

    assert_fails(
        &plain.run(["restore", &backup, "--log=orders"]),
        1,
        "its partial copy is deleted",
    );
    assert_no_copy_is_left(&plain);
    let appends = || plain.run(["append", "--partition=0", "--data=x"]).status.success();
    wait_until(appends, "the disk has room again");

    append(&archiving, 0, 1);
    done(archiving.run(["restore", &backup, "--log=orders"]));
    assert_restored(&archiving, 3600, 3590).await;
}
