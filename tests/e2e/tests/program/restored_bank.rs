//! Tests point-in-time restores, to random times, of a bank whose transfers span two partitions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use waltz_bench::cluster::{ClusterPlan, LocalCluster, Place};
use waltz_client::errors::CallbackError;
use waltz_client::workers::{WorkerOptions, message};
use waltz_client::{
    AppendRequest, Client, ClientCallbacks, ClientConfig, Mark, PartitionId, Transaction,
};
use waltz_core::time::Random;

use super::load;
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

/// The bank's database, which its clones share. Every transfer is one cent.
#[derive(Debug, Clone, Default)]
struct Purses(Arc<Mutex<Books>>);

#[derive(Debug, Default)]
struct Books {
    applied: BTreeMap<PartitionId, Mark>,
    /// For each transfer, how often it was received, less how often it was sent.
    surplus: BTreeMap<String, i64>,
}

impl Purses {
    fn books(&self) -> MutexGuard<'_, Books> {
        self.0.lock().unwrap()
    }

    /// The surplus of each transfer that was not received exactly as often as it was sent.
    fn unsettled(&self) -> Vec<i64> {
        self.books().surplus.values().copied().filter(|cents| *cents != 0).collect()
    }
}

impl ClientCallbacks for Purses {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(self.books().applied.get(&partition).copied().unwrap_or_default())
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let mut books = self.books();
        if let Some(transfer) = transaction.label("transfer") {
            let cents = if transaction.event() == Some("sent") { -1 } else { 1 };
            *books.surplus.entry(transfer.to_owned()).or_default() += cents;
        }
        books.applied.insert(transaction.partition(), transaction.id().mark());
        Ok(())
    }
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

/// Runs the worker that credits transfers while some work is done, and until it has credited all that was sent by then.
async fn with_credits(client: &Client, work: impl Future<Output = ()>) {
    // The lease is short because each restored worker has to evict the process of the original.
    let options = WorkerOptions::new("credit").lease(Duration::from_millis(300));
    let worker = client.worker(options).await.unwrap();
    let credit = worker.run(8, async |job| {
        let transfer = str::from_utf8(job.data())?;
        Ok(Some(AppendRequest::new("").event("received").label("transfer", transfer)))
    });
    let work = async {
        work.await;
        client.wait_for_jobs(Duration::from_secs(60)).await.unwrap();
        worker.close().await;
    };
    tokio::join!(credit, work);
    client.flush().await.unwrap();
}

/// Each branch sends a cent to another one.
async fn round(client: &Client, round: u32) {
    let send = async |from: PartitionId| {
        let to = PartitionId((from.0 + 1 + round % (BRANCHES - 1)) % BRANCHES);
        let transfer = format!("{round}/{}", from.0);
        let debit = AppendRequest::new("").event("sent").label("transfer", &transfer);
        let request = debit.followed_by(message("credit", to, transfer.clone(), transfer));
        client.append(from, request.retries(u32::MAX)).await.unwrap();
    };
    join_all(branches().map(send)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_money_is_lost_or_made_at_any_restore_point_once_the_messages_are_handled() {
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
            round(&client, number).await;
            rounds.push((began, began.elapsed().unwrap()));
            match number % 100 {
                30 => cluster.kill(number as usize / 100).await.unwrap(),
                60 => cluster.restart(number as usize / 100).await.unwrap(),
                _ => {}
            }
        }
    };
    with_credits(&client, work).await;
    assert_eq!(purses.books().surplus.len(), (ROUNDS * BRANCHES) as usize);
    assert_eq!(purses.unsettled(), [0; 0]);
    site.until_whole("bank", purses.books().applied.values().map(|mark| mark.count()).sum());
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
        let unsettled = purses.unsettled();
        assert!(unsettled.iter().all(|cents| *cents == -1), "{restore_time}: {unsettled:?}");
        on_their_way += usize::from(!unsettled.is_empty());
        with_credits(&client, round(&client, ROUNDS)).await;
        assert_eq!(purses.unsettled(), [0; 0], "{restore_time}");
    }
    assert!(on_their_way > restores() / 2, "money was on its way at {on_their_way} moments only");
}

/// A restore cuts all partitions at one time. That keeps each cause with its effect only if this holds.
#[tokio::test(flavor = "multi_thread")]
async fn no_transaction_is_dated_before_one_that_it_followed_on_another_node() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster =
        LocalCluster::start(&load::plan(directory.path(), 3, BRANCHES)).await.unwrap();
    let (client, _) = service(cluster.addresses()).await;
    let mut sent = Vec::new();
    for (number, from) in (0..600).zip((0..BRANCHES).map(PartitionId).cycle()) {
        let id = client.append(from, AppendRequest::new("").retries(u32::MAX)).await.unwrap();
        sent.push((from, id.mark()));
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
