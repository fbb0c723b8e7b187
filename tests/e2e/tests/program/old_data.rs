//! Tests that data written by 0.1.0 (01b2313) is still fully readable: a single node's directory, a backup, an archive,
//! and a three-node cluster whose metadata is on the first node only.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::first_release::{data, sample};
use crate::load;
use crate::restore::done;
use crate::support::{Node, POLL_INTERVAL, fed, json_lines, stdout, waltz};

fn text(path: &Path) -> &str {
    path.to_str().expect("a name")
}

/// What 0.1.0 (01b2313) fed of a partition.
fn fed_then(partition: u32) -> Vec<Value> {
    let lines = fs::read_to_string(sample(&format!("partition-{partition}.jsonl"))).unwrap();
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn feed(node: &Node, partition: u32, after: &str) -> Vec<Value> {
    let partition = format!("--partition={partition}");
    let after = format!("--after={after}");
    json_lines(&node.run(["feed", &partition, &after, "--data", "--json"]))
}

#[test]
fn a_node_goes_on_with_its_data() {
    let directory = tempfile::tempdir().unwrap();
    data("data", directory.path());
    let archive = format!("--archive={}", text(&sample("archive")));
    let mut node = Node::start(directory.path(), &["--partitions=2", &archive]);
    let conflict = ["append", "--partition=0", "--write-lock=account:3", "--at=29", "--data=late"];
    assert_eq!(node.run(conflict).status.code(), Some(3), "its locks are known");
    assert_eq!(feed(&node, 0, "19"), fed_then(0)[20..]);
    assert_eq!(feed(&node, 0, "none"), fed_then(0), "the archive has what was trimmed");
    assert_eq!(feed(&node, 1, "none"), fed_then(1));

    let describe = ["admin", "partition", "describe", "--partition=0", "--json"];
    let described = &json_lines(&node.run(describe))[0];
    let consumer = &described["consumers"][0];
    assert_eq!((&described["start"], &described["hwm"]), (&json!(19), &json!(49)));
    assert_eq!((&consumer["name"], &consumer["applied"]), (&json!("audit"), &json!(29)));

    done(node.run(["admin", "cluster", "upgrade", "--yes"]));
    let append = ["append", "--partition=0", "--write-lock=account:3", "--at=49", "--data=today"];
    assert!(node.run(append).status.success());
    assert_eq!(node.stop(), Some(0));
    let verified = waltz(["disk", "verify", text(directory.path())]);
    assert!(verified.status.success(), "{}", stdout(&verified));
    let node = Node::start(directory.path(), &["--partitions=2"]);
    let newest = feed(&node, 0, "48");
    assert_eq!(newest.iter().map(|line| &line["data"]).collect::<Vec<_>>(), ["deposit 9", "today"]);

    // The first record that the consumer has not applied has no time, until it comes to today's.
    let consumer = |node: &Node| json_lines(&node.run(["consumer", "list", "--json"])).remove(0);
    let behind = json!({ "partition": 0, "name": "audit", "applied": 29, "lag": 21 });
    assert_eq!(consumer(&node), behind);
    let set = ["consumer", "set", "--partition=0", "--name=audit", "--applied=49"];
    assert!(node.run(set).status.success());
    let deadline = Instant::now() + Duration::from_secs(30);
    while consumer(&node)["lag_seconds"].is_null() {
        assert!(Instant::now() < deadline, "{}", consumer(&node));
        std::thread::sleep(POLL_INTERVAL);
    }
    assert_eq!(consumer(&node)["lag"], 1);
    assert!(stdout(&node.run(["status"])).contains("audit"));
}

#[test]
fn a_backup_and_an_archive_are_valid_and_can_be_restored() {
    let backup = sample("partition-0.backup");
    let archive = sample("archive");
    let verified = waltz(["backup", "verify", text(&backup)]);
    assert!(stdout(&verified).contains("50 transactions"), "{verified:?}");
    let verified = waltz(["archive", "verify", text(&archive)]);
    assert!(verified.status.success() && stdout(&verified).contains("19"), "{verified:?}");

    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(directory.path(), &[]);
    let restore = ["backup", "restore", "--partition=0", "--json", "--from", text(&backup)];
    assert_eq!(json_lines(&node.run(restore))[0]["restored"], 50);
    // What is restored is committed today, and says so.
    assert_eq!(fed(&node.run(["feed", "--partition=0", "--data", "--json"])), fed_then(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_no_longer_needs_its_first_node() {
    let directory = tempfile::tempdir().unwrap();
    for node in 1..=3 {
        let node = format!("node-{node}");
        data(&format!("cluster/{node}"), &directory.path().join(node));
    }
    let mut cluster = load::start(directory.path(), 3, 3).await;
    done(waltz([
        "admin",
        "cluster",
        "upgrade",
        "--yes",
        "--timeout=60s",
        "--server",
        &cluster.addresses()[0],
    ]));
    // The other nodes also store the cluster metadata, as soon as one of them could take it over.
    load::until_said(directory.path(), 1, "the metadata voters are now nodes 1, 2 and 3").await;
    cluster.kill(0).await.unwrap();
    fs::remove_dir_all(directory.path().join("node-1")).unwrap();
    let servers = format!("--server={}", cluster.addresses()[1..].join(","));
    for partition in 0..3 {
        let of = format!("--partition={partition}");
        let appended = waltz(["append", &servers, &of, "--data=today"]);
        assert_eq!(stdout(&appended), format!("{partition}:20\n"), "{appended:?}");
        let fed = json_lines(&waltz(["feed", &servers, &of, "--data", "--json"]));
        let numbers = (2..=20).map(|number: u32| number.to_string());
        let expected = std::iter::once("first".to_owned()).chain(numbers).chain(["today".into()]);
        let found: Vec<_> = fed.iter().map(|one| one["data"].as_str().unwrap()).collect();
        assert_eq!(found, expected.collect::<Vec<_>>());
    }
    cluster.stop(Duration::from_secs(60)).await.unwrap();
}
