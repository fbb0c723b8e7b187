//! Tests `waltz recover`, and recoveries after restarts, missed changes and moves to other addresses.

use std::net::Ipv4Addr;
use std::path::Path;

use waltz_databases::Held;

use super::archive_follow::{append, log};
use super::metadata_copy::{run, run_soon, said, start};
use super::restore::{Site, identity};
use super::support::{Node, assert_fails, json_lines, stdout, wait_until};

/// Three voters, with one transaction on all replicas of `default` and of `orders`.
fn voters(directory: &Path) -> [Node; 3] {
    voters_with(directory, &[])
}

/// The same, with further flags for all nodes.
fn voters_with(directory: &Path, more: &[&str]) -> [Node; 3] {
    let first = start(directory, 1, &[&["--partitions=1", "--replicas=3"], more].concat());
    let joining = [&["--coordinator", &first.address], more].concat();
    let [second, third] = [2, 3].map(|node| start(directory, node, &joining));
    wait_until(
        || said(directory, 1, "the metadata voters are now nodes 1, 2 and 3"),
        "all three vote",
    );
    append(&first, 0, 1);
    create(&first, "orders", "old");
    until_level(&first);
    [first, second, third]
}

fn create(node: &Node, name: &str, data: &str) {
    run(node, ["admin", "log", "create", name, "--partitions=1"]);
    run(node, ["append", "--log", name, "--partition=0", "--data", data]);
}

fn until_level(node: &Node) {
    let is_level = || {
        let status = json_lines(&node.run(["status", "--json"])).remove(0);
        let mut replicas = status["partitions"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(|one| one["replicas"].as_array().unwrap());
        replicas.all(|replica| replica["state"] == "joined" && replica["lag"] == 0)
    };
    wait_until(is_level, "all replicas have everything");
}

fn data_of(node: &Node, name: &str) -> String {
    let output = node.run(["feed", "--log", name, "--partition=0", "--data", "--json"]);
    json_lines(&output).iter().map(|line| line["data"].as_str().unwrap()).collect()
}

#[test]
fn the_diagnosis_names_the_step_and_only_named_nodes_are_given_up() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second, third] = voters(directory.path());
    assert!(run(&first, ["recover"]).contains("nothing has to be recovered"));
    drop((second, third));
    let output = first.run(["recover", "--apply", "--lost=2", "--yes"]);
    assert!(
        !output.status.success() && stdout(&output).contains("waltz recover --apply --lost 2,3"),
        "{output:?}"
    );
    assert_fails(
        &first.run(["recover", "--apply", "--lost=2,3", "--yes"]),
        0,
        "keep the nodes that were given up stopped",
    );
    assert_eq!((log(&first, 0).len(), data_of(&first, "orders")), (1, "old".to_owned()));

    run(&first, ["admin", "cluster", "delete", "--yes"]);
    assert_eq!(json_lines(&first.run(["recover", "--json"]))[0]["problem"], "metadata_lost");
    run(&first, ["recover", "--apply", "--yes"]);
    assert_eq!(data_of(&first, "orders"), "old");
}

#[test]
fn a_recovery_takes_from_the_archive_what_the_survivor_lacks() {
    let directory = tempfile::tempdir().unwrap();
    let site = Site::new();
    let archive = format!("--archive={}", site.archive("all"));
    let flags = [&archive, "--archive-keep=1G", "--archive-lag=200ms"];
    let [first, second, third] = voters_with(directory.path(), &flags);
    append(&first, 0, 9);
    run(&first, ["admin", "log", "create", "empty", "--partitions=1"]);
    until_level(&first);
    // The survivor's metadata gets a hold at the beginning of this log, and its replica gets nothing.
    run(
        &first,
        [
            "consumer",
            "set",
            "--log=empty",
            "--partition=0",
            "--name=__waltz.archive",
            "--applied=none",
        ],
    );
    wait_until(
        || !json_lines(&third.run(["consumer", "list", "--log=empty", "--json"])).is_empty(),
        "it is listed",
    );
    until_level(&first);
    drop(third);
    run_soon(&first, ["append", "--partition=0", "--data=after the failover"]);
    append(&first, 0, 19);
    let all = log(&first, 0);
    run(&first, ["append", "--log=empty", "--partition=0", "--data=archived"]);
    site.until_whole("all", all.len() as u64 + 2);
    drop((first, second));

    let third = start(directory.path(), 3, &flags);
    let output = run(&third, ["recover", "--apply", "--lost=1,2", "--yes"]);
    assert_eq!(log(&third, 0), all);
    assert!(output.contains("recovered from the archive"), "{output}");
    append(&third, 0, 1);
    assert_eq!(log(&third, 0).len(), all.len() + 1);
    run(&third, ["append", "--log=empty", "--partition=0", "--data= and new"]);
    assert_eq!(data_of(&third, "empty"), "archived and new");
    site.until_whole("all", all.len() as u64 + 4);
    assert!(!said(directory.path(), 3, "has a hole"));
}

#[test]
fn a_single_survivor_creates_and_restores_logs_with_fewer_replicas_at_first() {
    let directory = tempfile::tempdir().unwrap();
    let site = Site::new();
    let [first, second, third] = voters(directory.path());
    let backup = site.archive("backup");
    run(&first, ["backup", "create", "--to", &backup]);
    drop((second, third));
    run(&first, ["recover", "--apply", "--lost=2,3", "--yes"]);
    create(&first, "payments", "new");
    run(&first, ["restore", &backup, "--log=orders", "--as=copy"]);
    assert_eq!(["payments", "copy"].map(|name| data_of(&first, name)), ["new", "old"]);

    let _new = [4, 5].map(|node| start(directory.path(), node, &["--coordinator", &first.address]));
    let replicas = || {
        let status = json_lines(&first.run(["status", "--log=payments", "--json"])).remove(0);
        status["partitions"][0]["members"].as_array().unwrap().len()
    };
    wait_until(|| replicas() == 3, "the log has grown");
}

#[test]
fn status_verify_and_recover_show_what_stops_appends() {
    let site = Site::new();
    let node = site.plain("node");
    append(&node, 0, 1);
    let assert_shown = |problem: &str, text: &str| {
        wait_until(|| !node.run(["recover"]).status.success(), "`recover` fails");
        assert_eq!(json_lines(&node.run(["recover", "--json"]))[0]["problem"], problem);
        let verified = node.run(["admin", "cluster", "verify"]);
        assert!(!verified.status.success() && stdout(&verified).contains(text), "{verified:?}");
    };
    run(&node, ["admin", "cluster", "seal", "--yes"]);
    assert_shown("sealed", "the cluster is sealed");
    assert_fails(&node.run(["status"]), 0, "the cluster is sealed");
    run(&node, ["admin", "cluster", "seal", "--undo", "--yes"]);
    run_soon(&node, ["admin", "cluster", "verify"]);

    run(&node, ["admin", "log", "create", "small", "--partitions=1", "--quota=1K"]);
    let data = format!("--data={}", "x".repeat(2000));
    let fill = ["append", "--log=small", "--partition=0", "--timeout=1s", &data];
    wait_until(|| !node.run(fill).status.success(), "the quota is reached");
    assert_shown("no_room", "too few replicas have room");
    assert_fails(&node.run(["status", "--log=small"]), 0, "too few replicas have room");
}

#[test]
fn a_log_is_not_deleted_while_the_nodes_cannot_claim_their_archive() {
    let site = Site::new();
    std::fs::write(format!("{}/archive-owner", site.archive("node")), "another cluster").unwrap();
    let node = site.archiving("node");
    create(&node, "orders", "old");
    let delete = |flag| node.run(["admin", "log", "delete", "orders", "--yes", flag]);
    assert_fails(&delete("--archive-timeout=500ms"), 1, "the archive lacks 1 transactions");
    let verified = node.run(["admin", "cluster", "verify"]);
    assert!(
        !verified.status.success() && stdout(&verified).contains("not claimed"),
        "{verified:?}"
    );
    assert!(delete("--without-archive").status.success());
}

#[test]
fn a_survivor_that_was_restarted_recovers_the_metadata_with_a_partition() {
    let directory = tempfile::tempdir().unwrap();
    drop(voters(directory.path()));
    let first = start(directory.path(), 1, &[]);
    let diagnosis = json_lines(&first.run(["recover", "--json"]));
    run(
        &first,
        [
            "admin",
            "partition",
            "recover",
            "--log=orders",
            "--partition=0",
            "--survivors=1",
            "--yes",
        ],
    );
    assert_eq!(data_of(&first, "orders"), "old");
    assert_eq!(diagnosis[0]["missing"], serde_json::json!([2, 3]));
    assert_eq!(json_lines(&first.run(["recover", "--json"]))[0]["problem"], "no_partition_quorum");
}

#[test]
fn renames_and_a_deletion_that_the_survivor_missed_come_back_from_another_disk() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second, third] = voters(directory.path());
    create(&first, "next", "new");
    create(&first, "drafts", "draft");
    let fourth = start(directory.path(), 4, &["--coordinator", &first.address]);
    for name in ["default", "orders", "next", "drafts"] {
        run_soon(
            &first,
            ["admin", "partition", "assign", "--log", name, "--partition=0", "--set=4"],
        );
    }
    run_soon(&third, ["admin", "log", "describe", "drafts"]);
    drop(third);
    run(&first, ["admin", "log", "alter", "orders", "--rename=previous"]);
    run(&first, ["admin", "log", "delete", "drafts", "--yes"]);
    run(&first, ["admin", "log", "alter", "next", "--rename=orders", "--timeout=60s"]);
    wait_until(|| data_of(&fourth, "orders") == "new", "node 4 has heard of it");
    drop((first, second));

    let third = start(directory.path(), 3, &["--coordinator", &fourth.address]);
    run(&third, ["admin", "cluster", "recover", "--survivors=3", "--yes"]);
    assert_eq!(["orders", "previous"].map(|name| data_of(&third, name)), ["new", "old"]);
    assert!(!run(&third, ["admin", "log", "list"]).contains("drafts"));
}

#[test]
fn voters_at_new_addresses_meet_through_a_node_that_is_no_voter() {
    let directory = tempfile::tempdir().unwrap();
    let before = voters(directory.path());
    let fourth = start(directory.path(), 4, &["--coordinator", &before[0].address]);
    run_soon(&fourth, ["admin", "log", "describe", "orders"]);
    drop(before);
    let _moved =
        [1, 2, 3].map(|node| start(directory.path(), node, &["--coordinator", &fourth.address]));
    run_soon(&fourth, ["admin", "partition", "region", "--partition=0", "--to=elsewhere"]);
    assert_eq!(data_of(&fourth, "orders"), "old");
}

#[test]
fn a_node_that_once_ran_alone_serves_nothing_while_its_coordinator_is_down() {
    let directory = tempfile::tempdir().unwrap();
    append(&start(directory.path(), 7, &["--partitions=1"]), 0, 1);
    let silent = Held::new(Ipv4Addr::LOCALHOST.into()).unwrap();
    let node =
        start(directory.path(), 7, &[&format!("--coordinator=127.0.0.1:{}", silent.number())]);
    assert!(
        !node
            .run(["append", "--partition=0", "--data=lost later", "--timeout=3s"])
            .status
            .success()
    );
    wait_until(|| said(directory.path(), 7, "has a cluster of its own"), "it says why");
    drop(node);
    assert_eq!(log(&start(directory.path(), 7, &[]), 0).len(), 1);
}

#[test]
fn an_append_may_name_a_mark_from_before_a_fork() {
    let site = Site::new();
    let old = site.archiving("old");
    let new = site.plain("new");
    let archive = site.archive("old");
    append(&old, 0, 5);
    site.until_whole("old", 5);
    run(&new, ["restore", &archive]);
    append(&new, 0, 2);
    let [before, beyond] = [2, 5].map(|mark| format!("--at={mark}@{}", identity(&archive)));
    run(&new, ["append", "--partition=0", "--data=x", &before]);
    assert_fails(&new.run(["append", "--partition=0", "--data=x", &beyond]), 1, "forked after 4");
}
