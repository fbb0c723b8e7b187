//! Tests processes with several shards behind one port.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use waltz_bench::cluster::{ClusterPlan, LocalCluster};
use waltz_client::PartitionId;

use super::health::{HEALTH, get, total};
use super::load;
use super::security::Authority;
use super::support::{Node, POLL_INTERVAL, WALTZ, assert_fails, json_lines, waltz};

const PARTITIONS: u32 = 4;
/// How long something may take that is bound to come.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The cluster as a node describes it.
fn status(address: &str) -> Value {
    let output = waltz(["status", "--json", "--server", address]);
    assert!(output.status.success(), "{output:?}");
    json_lines(&output).pop().expect("a status")
}

/// The nodes with replicas of each partition, and its server, once all are open.
fn places(address: &str) -> Option<Vec<(BTreeSet<u64>, u64)>> {
    let status = status(address);
    let partitions = status["partitions"].as_array()?;
    let place = |partition: &Value| {
        let members = partition["members"].as_array()?;
        let nodes = members.iter().filter_map(|member| member["node"].as_u64()).collect();
        (partition["open"] == true).then_some((nodes, partition["owner"].as_u64()?))
    };
    partitions.iter().map(place).collect()
}

/// Waits until partitions are kept and served as expected.
#[track_caller]
fn wait_for(address: &str, expected: impl Fn(&[(BTreeSet<u64>, u64)]) -> bool) {
    let began = Instant::now();
    while !places(address).is_some_and(|places| expected(&places)) {
        assert!(began.elapsed() < TIMEOUT, "{:#}", status(address));
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Whether each of these nodes alone keeps and serves so many of the partitions.
fn is_spread(places: &[(BTreeSet<u64>, u64)], expected: &[(u64, usize)]) -> bool {
    let mut counts = BTreeMap::new();
    for (nodes, server) in places {
        if *nodes != BTreeSet::from([*server]) {
            return false;
        }
        *counts.entry(*server).or_insert(0) += 1;
    }
    counts == expected.iter().copied().collect()
}

/// Appends a transaction to each partition, and looks that all former ones are there.
fn grow(node: &Node, flags: &[&str], count: &mut usize) {
    let run = |args: &[&str]| {
        let mut command = std::process::Command::new(WALTZ);
        let output =
            command.args(args).args(flags).arg(format!("--server={}", node.address)).output();
        let output = output.expect("the program starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output
    };
    *count += 1;
    for partition in 0..PARTITIONS {
        let partition = format!("--partition={partition}");
        run(&["append", &partition, &format!("--data={count}")]);
        let all = json_lines(&run(&["feed", &partition, "--data", "--json"]));
        let data: Vec<_> =
            all.iter().map(|line| line["data"].as_str().unwrap().to_owned()).collect();
        assert_eq!(data, (1..=*count).map(|number| number.to_string()).collect::<Vec<_>>());
    }
}

fn start(data: &Path, shards: u32) -> Node {
    let partitions = format!("--partitions={PARTITIONS}");
    let shards = format!("--shards={shards}");
    Node::start(data, &[&partitions, &shards, HEALTH])
}

#[test]
fn one_port_leads_to_all_shards_and_what_they_keep_survives_a_kill() {
    let data = tempfile::tempdir().unwrap();
    let mut count = 0;
    for _ in 0..3 {
        let mut node = start(data.path(), 2);
        wait_for(&node.address, |places| is_spread(places, &[(1, 2), (1001, 2)]));
        grow(&node, &[], &mut count);
        assert_eq!(get(&node, "/readyz"), (200, "ready\n".to_owned()));
        let metrics = get(&node, "/metrics").1;
        assert_eq!(total(&metrics, "waltz_appends_committed_total"), f64::from(PARTITIONS));
        assert!(metrics.contains("waltz_ready 1\nwaltz_ready{shard=\"1\"} 1\n"), "{metrics}");
        let shard = format!("{}/1", node.address);
        assert_eq!(status(&shard)["nodes"], status(&node.address)["nodes"], "it has an address");
        node.kill();
    }
}

#[test]
fn shards_come_and_go_and_nothing_is_lost() {
    let data = tempfile::tempdir().unwrap();
    let mut count = 0;
    let starts: [(u32, &[(u64, usize)]); 6] = [
        (1, &[(1, 4)]),
        (2, &[(1, 2), (1001, 2)]),
        (3, &[(1, 2), (1001, 1), (2001, 1)]),
        (1, &[(1, 4)]),
        (1, &[(1, 4)]),
        (2, &[(1, 2), (1001, 2)]),
    ];
    for (shards, spread) in starts {
        let mut node = start(data.path(), shards);
        grow(&node, &[], &mut count);
        wait_for(&node.address, |places| is_spread(places, spread));
        grow(&node, &[], &mut count);
        let began = Instant::now();
        let is_left_out = |shard: u32| {
            let directory = data.path().join(format!("shards/{shard}"));
            !directory.exists() || directory.join("left-out").exists()
        };
        while !(shards..3).all(is_left_out) {
            assert!(began.elapsed() < TIMEOUT, "no shard says that it keeps nothing");
            std::thread::sleep(Duration::from_millis(50));
        }
        assert_eq!(node.stop(), Some(0));
    }
}

#[test]
fn shards_are_reached_over_tls() {
    let ours = Authority::new("ours");
    let data = tempfile::tempdir().unwrap();
    let mut count = 0;
    let flags = ours.flags("node");
    let writer = ours.flags("writer");
    let mut flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let client: Vec<&str> = writer.iter().map(String::as_str).collect();
    flags.extend(["--partitions=4", "--shards=2", "--allow-node=node", "--allow-writer=writer"]);
    let node = Node::start(data.path(), &flags);
    grow(&node, &client, &mut count);
    grow(&node, &client, &mut count);
    assert!(data.path().join("shards/1/journal").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn three_processes_of_two_shards_lose_nothing_with_one_of_them() {
    let directory = tempfile::tempdir().unwrap();
    let arguments = vec!["--shards=2".to_owned()];
    let plan = ClusterPlan { arguments, ..load::plan(directory.path(), 3, PARTITIONS) };
    let mut cluster = LocalCluster::start(&plan).await.unwrap();
    let addresses = cluster.addresses();
    for node in [1, 0, 2] {
        let partition = PartitionId(node as u32);
        load::check(addresses.clone(), partition, async || {
            load::grow(addresses.clone(), partition, 500).await;
            cluster.kill(node).await.unwrap();
            load::grow(addresses.clone(), partition, 500).await;
            cluster.restart(node).await.unwrap();
            load::grow(addresses.clone(), partition, 500).await;
        })
        .await;
    }
    let address = addresses[0].clone();
    let are_apart = |places: &[(BTreeSet<u64>, u64)]| {
        places.iter().all(|(nodes, _)| {
            let processes: BTreeSet<_> = nodes.iter().map(|node| node % 1000).collect();
            nodes.len() == 3 && processes.len() == 3
        })
    };
    tokio::task::spawn_blocking(move || wait_for(&address, are_apart)).await.unwrap();
    cluster.stop(TIMEOUT).await.unwrap();
}

#[test]
fn a_node_that_can_have_no_shards_says_why() {
    let data = tempfile::tempdir().unwrap();
    let data = format!("--data={}", data.path().display());
    for (flags, expected) in [
        (["--shards=33", "--node=1"], "a node can have 32 at most"),
        (["--shards=2", "--node=1000"], "a node with several shards needs an id below 1000"),
        (["--shards=2", "--roles=coordinator"], "takes one shard"),
        (["--shards=0", "--node=1"], "--shards"),
    ] {
        let output = waltz(["serve", "--listen=127.0.0.1:0", &data, flags[0], flags[1]]);
        assert_fails(&output, 2, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_on_further_shards_is_recovered_with_the_record_that_first_ones_kept() {
    let directory = tempfile::tempdir().unwrap();
    let arguments = vec!["--shards=2".to_owned()];
    let plan = ClusterPlan { arguments, ..load::plan(directory.path(), 3, 1) };
    let mut cluster = LocalCluster::start(&plan).await.unwrap();
    load::until_said(directory.path(), 1, "the metadata voters are now nodes 1, 2 and 3").await;
    let server = format!("--server={}", cluster.addresses()[0]);
    let succeeds = |words: &str| {
        let mut command = Command::new(WALTZ);
        let output =
            command.args(words.split(' ')).args([&server, "--timeout=60s"]).output().unwrap();
        assert!(output.status.success(), "{words}: {output:?}");
    };
    succeeds("append --partition=0 --data=before");
    [1001, 1002, 1003].iter().for_each(|shard| succeeds(&format!("admin storage add {shard}")));
    succeeds("admin partition assign --partition=0 --set=1001,1002,1003");
    cluster.kill(1).await.unwrap();
    cluster.kill(2).await.unwrap();
    succeeds("admin partition recover --partition=0 --survivors=1001 --yes");
    succeeds("append --partition=0 --data=after");
    cluster.stop(TIMEOUT).await.unwrap();
}
