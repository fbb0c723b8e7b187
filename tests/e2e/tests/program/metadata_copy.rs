//! Tests recovering lost cluster metadata from the on-disk copies of the surviving nodes.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::load;
use crate::support::{Node, POLL_INTERVAL, json_lines, stdout};

pub(crate) fn start(directory: &Path, node: u32, args: &[&str]) -> Node {
    let log = directory.join(format!("node-{node}.log"));
    let log = File::options().create(true).append(true).open(log).unwrap();
    let number = format!("--node={node}");
    let args: Vec<_> = [number.as_str()].into_iter().chain(args.iter().copied()).collect();
    Node::start_logging(&directory.join(format!("node-{node}")), &args, log.into())
}

pub(crate) fn said(directory: &Path, node: u32, text: &str) -> bool {
    let log = std::fs::read_to_string(directory.join(format!("node-{node}.log"))).unwrap();
    log.contains(text)
}

/// Runs a command until it succeeds: a node that has just started is not known yet.
pub(crate) fn run_soon<const N: usize>(node: &Node, args: [&str; N]) {
    let begun = Instant::now();
    while !node.run(args).status.success() {
        assert!(begun.elapsed() < Duration::from_secs(60), "{args:?}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Runs a command that has to succeed.
#[track_caller]
pub(crate) fn run<const N: usize>(node: &Node, args: [&str; N]) -> String {
    let output = node.run(args);
    assert!(output.status.success(), "{args:?}: {output:?}");
    stdout(&output)
}

fn orders(node: &Node) -> usize {
    json_lines(&node.run(["feed", "--log=orders", "--partition=0", "--json"])).len()
}

/// The number of a log.
fn number(node: &Node, name: &str) -> u64 {
    let line = json_lines(&node.run(["admin", "log", "describe", name, "--json"])).remove(0);
    line["number"].as_u64().expect("a number")
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_were_given_up_do_not_go_on_by_themselves() {
    let directory = tempfile::tempdir().unwrap();
    let first = start(directory.path(), 1, &["--partitions=1"]);
    let join = format!("--coordinator={}", first.address);
    let [second, third] = [2, 3].map(|node| start(directory.path(), node, &[&join]));
    load::until_said(directory.path(), 1, "the metadata voters are now nodes 1, 2 and 3").await;
    let fourth = start(directory.path(), 4, &[&join]);
    run_soon(&first, ["admin", "partition", "assign", "--partition=0", "--set=1,4"]);
    let [one, two, three] =
        [&first, &second, &third].map(|node| format!("--listen={}", node.address));
    drop((second, third));
    run(&first, ["admin", "cluster", "recover", "--survivors=1", "--yes"]);
    run(&first, ["admin", "log", "create", "orders", "--partitions=1"]);
    run_soon(&fourth, ["admin", "log", "describe", "orders"]);

    // They are a majority of the old voters, and no node with newer metadata is running.
    fourth.signal(Signal::STOP);
    drop(first);
    let second = start(directory.path(), 2, &[&two, &join]);
    let _third = start(directory.path(), 3, &[&three, &join]);
    run_soon(&second, ["admin", "partition", "region", "--partition=0", "--to=elsewhere"]);
    fourth.signal(Signal::CONT);
    let told = "recovered the cluster metadata by force without";
    let begun = Instant::now();
    while !(2..=3).any(|node| said(directory.path(), node, told)) {
        assert!(begun.elapsed() < Duration::from_secs(60), "nobody was told");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let create = ["admin", "log", "create", "other", "--partitions=1", "--timeout=1s"];
    assert!(!second.run(create).status.success(), "nobody coordinates");
    let _first = start(directory.path(), 1, &[&one, "--partitions=1"]);
    run(&second, ["append", "--log=orders", "--partition=0", "--data=order 17"]);
}

#[test]
fn names_settings_and_deletions_outlive_the_record() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path(), 1, &["--partitions=1"]);
    run(&node, ["admin", "log", "create", "orders", "--partitions=1", "--retain-age=365d"]);
    run(&node, ["admin", "log", "create", "drafts", "--partitions=1"]);
    run(&node, ["append", "--log=orders", "--partition=0", "--data=order 17"]);
    run(&node, ["append", "--log=drafts", "--partition=0", "--data=draft"]);
    run(&node, ["admin", "log", "delete", "drafts", "--yes"]);
    let before = run(&node, ["admin", "log", "describe", "orders"]);
    run(&node, ["admin", "cluster", "delete", "--yes"]);
    run(&node, ["admin", "cluster", "restore", "--yes"]);
    assert!(run(&node, ["admin", "log", "describe", "orders"]).contains("held"));
    run(&node, ["admin", "log", "confirm", "orders"]);
    assert_eq!(run(&node, ["admin", "log", "describe", "orders"]), before);
    assert!(!run(&node, ["admin", "log", "list"]).contains("restored"), "deleted logs stay so");
    assert_eq!(orders(&node), 1);
}

#[test]
fn a_restored_log_is_trimmed_by_itself_once_it_is_confirmed() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path(), 1, &["--partitions=1", "--retain-bytes=1K"]);
    run(&node, ["append", "--partition=0", "--data=the first one"]);
    run(&node, ["admin", "cluster", "delete", "--yes"]);
    run(&node, ["admin", "cluster", "restore", "--yes"]);
    let append = || {
        let lines = "a transfer\n".repeat(100);
        let output = node.run_with_input(["append", "--partition=0", "-"], lines);
        assert!(output.status.success(), "{output:?}");
    };
    let start = || {
        let described = node.run(["admin", "partition", "describe", "--partition=0", "--json"]);
        json_lines(&described)[0]["start"].as_u64()
    };
    (0..5).for_each(|_| append());
    assert_eq!(start(), None, "it is held");
    run(&node, ["admin", "partition", "trim", "--partition=0", "--to=0", "--yes"]);
    assert_eq!(start(), Some(0), "a command trims it");
    run(&node, ["admin", "log", "confirm", "default"]);
    append();
    assert!(start() > Some(0), "{:?}", start());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_was_recovered_by_force_finds_what_disks_have() {
    let directory = tempfile::tempdir().unwrap();
    let first = start(directory.path(), 1, &["--partitions=1"]);
    let join = format!("--coordinator={}", first.address);
    let [second, third] = [2, 3].map(|node| start(directory.path(), node, &[&join]));
    load::until_said(directory.path(), 1, "the metadata voters are now nodes 1, 2 and 3").await;
    let fourth = start(directory.path(), 4, &[&join]);
    run_soon(&first, ["admin", "partition", "assign", "--partition=0", "--set=3,4"]);
    let [address, fourth_address] = [&third, &fourth].map(|node| node.address.clone());
    drop(third);
    run(&first, ["admin", "log", "create", "orders", "--partitions=1", "--replicas=1"]);
    let assign = ["admin", "partition", "assign", "--log=orders", "--partition=0", "--set=4"];
    run(&first, assign);
    run(&first, ["append", "--log=orders", "--partition=0", "--data=order 17"]);
    let before = number(&first, "orders");
    drop((first, second));

    // The third node knows nothing of the orders.
    let again = format!("--listen={address}");
    let left = start(directory.path(), 3, &[&again, &format!("--coordinator={fourth_address}")]);
    run(&left, ["admin", "cluster", "recover", "--survivors=3", "--yes"]);
    assert_eq!(orders(&left), 1);
    run(&left, ["admin", "log", "create", "other", "--partitions=1", "--replicas=1"]);
    assert!(number(&left, "other") > before);
    run(&left, ["admin", "log", "delete", "other", "--yes"]);
    assert_eq!(orders(&left), 1);
}

/// Where the partitions' replicas were lost as well, that is another decision.
#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_of_the_record_says_which_partitions_are_left_to_recover() {
    let directory = tempfile::tempdir().unwrap();
    let first = start(directory.path(), 1, &["--partitions=2"]);
    let join = format!("--coordinator={}", first.address);
    let others = [2, 3].map(|node| start(directory.path(), node, &[&join]));
    load::until_said(directory.path(), 1, "the metadata voters are now nodes 1, 2 and 3").await;
    for (partition, nodes) in [(0, "1,2"), (0, "1"), (1, "1,2,3")] {
        let partition = format!("--partition={partition}");
        let nodes = format!("--set={nodes}");
        run_soon(&first, ["admin", "partition", "assign", &partition, &nodes]);
    }
    drop(others);
    let recover = ["admin", "cluster", "recover", "--survivors=1", "--yes", "--timeout=8s"];
    let left = "waltz admin partition recover --partition 1 --survivors 1";
    let said = run(&first, recover);
    assert!(said.contains("1 of 2 partitions are open") && said.contains(left), "{said}");
    let again = run(&first, recover);
    assert!(!again.contains("accepted") && again.contains(left), "{again}");
    run(&first, ["admin", "partition", "recover", "--partition=1", "--survivors=1", "--yes"]);
    assert!(run(&first, recover).contains("2 of 2 partitions are open"));
}

#[test]
fn a_restored_cluster_without_named_logs_remembers_the_deleted_ones() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path(), 1, &["--partitions=1"]);
    run(&node, ["admin", "log", "create", "drafts", "--partitions=1"]);
    let deleted = number(&node, "drafts");
    run(&node, ["admin", "log", "delete", "drafts", "--yes"]);
    run(&node, ["admin", "cluster", "delete", "--yes"]);
    run(&node, ["admin", "cluster", "restore", "--yes"]);
    run(&node, ["admin", "log", "create", "orders", "--partitions=1"]);
    assert!(number(&node, "orders") > deleted);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_of_one_node_gets_more_replicas_as_it_grows() {
    let directory = tempfile::tempdir().unwrap();
    let first = start(directory.path(), 1, &["--partitions=1"]);
    run(&first, ["append", "--partition=0", "--data=x"]);
    run(&first, ["admin", "cluster", "delete", "--yes"]);
    run(&first, ["admin", "cluster", "restore", "--yes"]);
    let join = format!("--coordinator={}", first.address);
    let _others = [2, 3].map(|node| start(directory.path(), node, &[&join]));
    load::until_said(directory.path(), 1, "enough nodes are available for more replicas").await;
}
