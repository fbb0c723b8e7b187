//! Tests point-in-time restores, to random times, of a bank whose transfers span two partitions.

use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use waltz_bench::cluster::{ClusterPlan, LocalCluster, Place};
use waltz_client::{Client, ClientConfig, Mark, PartitionId};
use waltz_core::time::Random;

use super::load;
use super::purses::{OPENING, Purses};
use super::restore::Site;
use super::support::{Node, archiving_prefix, is_long_run, json_lines};

const BRANCHES: u32 = 4;
const ROUNDS: u32 = 300;

/// The number of random times to restore to. Each restore starts a node of its own.
fn restores() -> usize {
    if is_long_run() { 100 } else { 20 }
}

fn branches() -> impl Iterator<Item = PartitionId> {
    (0..BRANCHES).map(PartitionId)
}

/// A service of the bank with an empty database, and all that is committed applied to it.
async fn service(addresses: Vec<String>) -> (Client, Purses) {
    let purses = Purses::default();
    let minute = Duration::from_secs(60);
    let config = ClientConfig::new(addresses).mount_timeout(minute).request_timeout(minute);
    let client = Client::connect(config, purses.clone()).await.unwrap();
    while client.mounted().len() < BRANCHES as usize {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    client.flush().await.unwrap();
    (client, purses)
}

/// The money in all branches, less what they began with.
fn surplus(purses: &Purses) -> i64 {
    branches().map(|branch| purses.cents(branch) - OPENING).sum()
}

/// Runs carriers while some work is done, and until they have carried all that was sent by then.
async fn carried(client: &Client, purses: &Purses, work: impl Future<Output = ()>) {
    let carriers = client.carriers(purses.clone()).registered("carriers");
    let done = async {
        work.await;
        client.flush().await.unwrap();
        for (branch, carrier) in branches().zip(carriers.all()) {
            let end = client.high_water_mark(branch).unwrap();
            let carried = tokio::time::timeout(Duration::from_secs(60), carrier.carried(end)).await;
            carried.unwrap_or_else(|_| panic!("{:?}", carrier.progress())).unwrap();
        }
        client.flush().await.unwrap();
    };
    tokio::select! {
        () = done => {}
        ended = carriers.clone().run() => panic!("{ended:?}"),
    }
}

/// Each branch sends a cent to another one.
async fn round(client: &Client, purses: &Purses, round: u32) {
    let to = |from: PartitionId| PartitionId((from.0 + 1 + round % (BRANCHES - 1)) % BRANCHES);
    join_all(branches().map(|from| purses.send(client, from, to(from), 1))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_money_is_lost_or_made_at_any_restore_point_once_the_carriers_have_run() {
    let site = Site::new();
    let directory = tempfile::tempdir().unwrap();
    let archive = site.archive("bank");
    let arguments = [&format!("--archive={archive}"), "--archive-keep=4K", "--archive-lag=400ms"];
    let arguments = arguments.map(str::to_owned).into();
    let places = vec![Place { prefix: archiving_prefix(&[]), ..Place::default() }; 3];
    let plan = ClusterPlan { arguments, places, ..load::plan(directory.path(), 3, BRANCHES) };
    let mut cluster = LocalCluster::start(&plan).await.unwrap();
    let (client, purses) = service(cluster.addresses()).await;
    // Each restore time is within a round, however long nodes are down between rounds.
    let mut rounds = Vec::new();
    let work = async {
        for number in 0..ROUNDS {
            let began = SystemTime::now();
            round(&client, &purses, number).await;
            rounds.push((began, began.elapsed().unwrap()));
            match number % 100 {
                30 => cluster.kill(number as usize / 100).await.unwrap(),
                60 => cluster.restart(number as usize / 100).await.unwrap(),
                _ => {}
            }
        }
    };
    carried(&client, &purses, work).await;
    assert_eq!(surplus(&purses), 0);
    site.until_whole("bank", u64::from(2 * ROUNDS * BRANCHES));
    drop((client, cluster));

    let mut random = Random::new(39);
    let mut on_their_way = 0;
    for _ in 0..restores() {
        let (began, took) = rounds[random.bits() as usize % (rounds.len() - 1)];
        let restore_time =
            humantime::format_rfc3339_micros(began + random.between(Duration::ZERO, took));
        let data = tempfile::tempdir().unwrap();
        let node = Node::start(data.path(), &["--partitions=1"]);
        let restored = node.run(["restore", &archive, &format!("--at={restore_time}"), "--json"]);
        assert!(restored.status.success(), "{restored:?}");
        let (client, purses) = service(vec![node.address.clone()]).await;
        let applied = branches().filter_map(|branch| client.high_water_mark(branch));
        assert_eq!(json_lines(&restored)[0]["copied"], applied.map(Mark::count).sum::<u64>());
        let state = purses.state().clone();
        for origin in state.received.values() {
            let sent = state.applied.get(&origin.partition).copied().unwrap_or_default();
            assert!(sent.includes(origin.id), "{restore_time}: {origin} was given, and not sent");
        }
        on_their_way += usize::from(surplus(&purses) < 0);
        carried(&client, &purses, round(&client, &purses, 0)).await;
        assert_eq!(surplus(&purses), 0, "{restore_time}");
    }
    assert!(on_their_way > restores() / 2, "money was on its way at {on_their_way} moments only");
}

/// A restore cuts all partitions at one time. That keeps each cause with its effect only if this holds.
#[tokio::test(flavor = "multi_thread")]
async fn no_transaction_is_dated_before_one_that_it_followed_on_another_node() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster =
        LocalCluster::start(&load::plan(directory.path(), 3, BRANCHES)).await.unwrap();
    let (client, purses) = service(cluster.addresses()).await;
    let mut sent = Vec::new();
    for (number, from) in (0..600).zip((0..BRANCHES).map(PartitionId).cycle()) {
        sent.push((from, purses.send(&client, from, from, 1).await));
        match number % 200 {
            60 => cluster.kill(number / 200).await.unwrap(),
            120 => cluster.restart(number / 200).await.unwrap(),
            _ => {}
        }
    }
    let mut feeds: Vec<_> = branches().map(|branch| client.feed(branch, Mark::NONE)).collect();
    let mut former = SystemTime::UNIX_EPOCH;
    for (branch, mark) in sent {
        let transaction = feeds[branch.0 as usize].next().await.unwrap().unwrap();
        assert_eq!(transaction.id().mark(), mark);
        let time = transaction.time().expect("all nodes have clocks");
        assert!(former <= time, "{mark} of {branch}: {:?} too early", former.duration_since(time));
        former = time;
    }
}
