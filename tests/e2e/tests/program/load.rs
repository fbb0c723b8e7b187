//! Test helpers that put a cluster under load and check that every acknowledged record is in the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use waltz_bench::checked::{Lane, Ledger, Load, Told};
use waltz_bench::cluster::{ClusterPlan, LocalCluster};
use waltz_client::{Client, ClientConfig, FeedOptions, Mark, NoDatabase, PartitionId, Partitions};

/// Appends in flight.
const AT_ONCE: u32 = 64;
/// Bytes of each.
const PAYLOAD: usize = 8;

/// A cluster with a replica of each partition on every node. Partitions are spread over the nodes.
pub(crate) async fn start(
    directory: &std::path::Path,
    nodes: u32,
    partitions: u32,
) -> LocalCluster {
    LocalCluster::start(&plan(directory, nodes, partitions)).await.unwrap()
}

/// What such a cluster is.
pub(crate) fn plan(directory: &std::path::Path, nodes: u32, partitions: u32) -> ClusterPlan {
    let plan = ClusterPlan::new(super::support::WALTZ, directory);
    ClusterPlan { nodes, partitions, replicas: nodes, ..plan }
}

/// Waits until the log of a cluster's node says something.
pub(crate) async fn until_said(directory: &std::path::Path, node: u32, text: &str) {
    let begun = Instant::now();
    let log = directory.join(format!("node-{node}.log"));
    loop {
        let said = std::fs::read_to_string(&log).unwrap();
        if said.contains(text) {
            return;
        }
        assert!(begun.elapsed() < Duration::from_secs(60), "no {text:?} in {said}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// A patient client of one partition.
fn config(addresses: Vec<String>, partition: PartitionId) -> ClientConfig {
    let minute = Duration::from_secs(60);
    ClientConfig::new(addresses)
        .partitions(Partitions::from_iter([partition]))
        .connect_timeout(minute)
        .mount_timeout(minute)
        .request_timeout(minute)
}

/// The whole log: each id with the number at the beginning of its data.
pub(crate) async fn read_numbers(client: &Client, partition: PartitionId) -> BTreeMap<u64, u64> {
    let mut feed = client.feed_with(partition, Mark::NONE, FeedOptions::new().until_now());
    let mut log = BTreeMap::new();
    while let Some(transaction) = feed.next().await {
        let transaction = transaction.unwrap();
        let data = transaction.bytes().await.unwrap();
        let number = u64::from_le_bytes(data[..8].try_into().unwrap());
        log.insert(transaction.id().0, number);
    }
    log
}

/// Lets appends run while `disturb` does its worst, and compares what was promised with what is.
/// Returns how many appends failed.
pub(crate) async fn check(
    addresses: Vec<String>,
    partition: PartitionId,
    disturb: impl AsyncFnOnce(),
) -> u64 {
    check_paced(addresses, partition, (PAYLOAD, Duration::ZERO), disturb).await
}

/// The same with so many bytes in each append, and a pause after those that were in flight together.
pub(crate) async fn check_paced(
    addresses: Vec<String>,
    partition: PartitionId,
    (payload, pause): (usize, Duration),
    disturb: impl AsyncFnOnce(),
) -> u64 {
    let run = 1 + partition.0;
    let ledger = Arc::new(Ledger::new(run));
    let is_over = Arc::new(AtomicBool::new(false));
    let config = config(addresses, partition);
    let client = Client::connect(config.clone(), NoDatabase::newest()).await.unwrap();
    let load = Arc::new(Load::new(client.clone(), (), run, payload));
    let only = |number: u32| number..number + 1;
    let lane = |number: u32| Lane::new(&load, number.into(), only(partition.0), only(number));
    let mut lanes: Vec<_> = (0..AT_ONCE).map(lane).collect();
    let told = ledger.clone();
    let stopped = is_over.clone();
    let appending = tokio::spawn(async move {
        let mut failed = 0;
        while !stopped.load(Ordering::Relaxed) {
            for (name, end) in join_all(lanes.iter_mut().map(Lane::append)).await {
                failed += u64::from(!matches!(end, Told::Committed(_)));
                told.told(name, end);
            }
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
        failed
    });
    disturb().await;
    is_over.store(true, Ordering::Relaxed);
    let failed = appending.await.unwrap();
    client.close().await;

    let client = Client::connect(config, NoDatabase::newest()).await.unwrap();
    ledger.read(&client, partition, async |_| Ok(())).await.unwrap();
    client.close().await;
    let found = ledger.close();
    assert_eq!([found.unsound, found.untrue].concat(), Vec::<String>::new());
    assert_eq!((found.committed > 0, found.foreign), (true, 0));
    failed
}

/// Waits until the log has grown by so much, so that there is load when the worst comes.
pub(crate) async fn grow(addresses: Vec<String>, partition: PartitionId, by: u64) {
    let config = config(addresses, partition);
    let watcher = Client::connect(config, NoDatabase::newest()).await.unwrap();
    watcher.flush().await.unwrap();
    let mark = || watcher.high_water_mark(partition).unwrap_or(Mark::NONE).count();
    let start = mark();
    let deadline = Instant::now() + Duration::from_secs(300);
    while mark() < start + by {
        assert!(Instant::now() < deadline, "the log grew by only {} of {by}", mark() - start);
        watcher.flush().await.unwrap();
    }
    watcher.close().await;
}
