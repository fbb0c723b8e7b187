//! Tests nodes whose disks fill up, on file systems that hold only a few segments.
//!
//! Mounting these needs root; without it the tests print a notice and are skipped. The simulation and the journal's own
//! tests cover the same cases without privileges.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::timeout;
use waltz_bench::cluster::LocalCluster;
use waltz_client::errors::{AppendError, AppendRefusal, RefusedAppend};
use waltz_client::{AppendRequest, Client, ClientConfig, NoDatabase, PartitionId, TransactionId};

use super::load;
use crate::small_disk::SmallDisk;
use crate::support::{Node, POLL_INTERVAL, fed, json_lines, stdout};

const P: PartitionId = PartitionId(0);
const RECORD_BYTES: usize = 200_000;
const AT_ONCE: usize = 32;

/// Three nodes' directories; node 3 has the least room.
fn disks(directory: &Path) -> Option<Vec<SmallDisk>> {
    let sizes = [(1, 420), (2, 420), (3, 300)];
    let mount = |(node, size)| SmallDisk::mount(directory.join(format!("node-{node}")), size);
    sizes.into_iter().map(mount).collect()
}

async fn connect(cluster: &LocalCluster) -> Client {
    let config = ClientConfig::new(cluster.addresses()).request_timeout(Duration::from_secs(60));
    Client::connect(config, NoDatabase::newest()).await.unwrap()
}

fn record(number: u64) -> AppendRequest {
    AppendRequest::new([&number.to_le_bytes()[..], &vec![7; RECORD_BYTES]].concat())
}

/// Appends on their way, with their numbers, and what is acknowledged of them.
struct Appends {
    client: Client,
    next: u64,
    in_flight: JoinSet<(u64, Result<TransactionId, AppendError>)>,
    acknowledged: BTreeMap<u64, u64>,
}

impl Appends {
    /// Appends until one is refused because disks are full. What was numbered before is in flight.
    async fn until_full(&mut self) {
        loop {
            while self.in_flight.len() < AT_ONCE {
                self.begin_one();
            }
            match timeout(Duration::from_secs(1), self.one_ends()).await {
                Ok(true) => {}
                Ok(false) => return,
                // All of them may have been numbered, and wait for room. Then only a later one is refused.
                Err(_) => self.begin_one(),
            }
        }
    }

    fn begin_one(&mut self) {
        let number = self.next;
        let append = self.client.append(P, record(self.next));
        self.next += 1;
        self.in_flight.spawn(async move { (number, append.await) });
    }

    /// Waits for the next end of one; false if that is its refusal for want of space.
    async fn one_ends(&mut self) -> bool {
        let (number, ended) = self.in_flight.join_next().await.unwrap().unwrap();
        match ended {
            Ok(id) => {
                assert_eq!(self.acknowledged.insert(id.0, number), None);
                true
            }
            Err(AppendError::Refused(RefusedAppend::Server(AppendRefusal::Full))) => false,
            // A busy machine can cause a failover. The test later checks that the log has only acknowledged appends.
            Err(AppendError::Failed(_)) => true,
            Err(error) => panic!("{number}: {error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_are_refused_while_disks_are_full_and_go_on_once_they_have_room() {
    let directory = tempfile::tempdir().unwrap();
    let Some(disks) = disks(directory.path()) else {
        writeln!(std::io::stderr(), "SKIPPED: only root can mount a small disk").unwrap();
        return;
    };
    let mut cluster = load::start(directory.path(), 3, 1).await;
    let client = connect(&cluster).await;
    let mut appends = Appends {
        client: client.clone(),
        next: 0,
        in_flight: JoinSet::new(),
        acknowledged: BTreeMap::new(),
    };

    // Node 3 is full long before the others, and they go on without it.
    appends.until_full().await;
    let held = appends.acknowledged.len() * RECORD_BYTES;
    assert!((200 << 20..420 << 20).contains(&held), "{held} bytes");
    let log = load::read_numbers(&client, P).await;
    for (id, number) in &appends.acknowledged {
        assert_eq!(log.get(id), Some(number), "what is there can be read");
    }

    // A majority has room: what was in flight ends, and more is taken.
    disks[1].resize(900);
    disks[2].resize(900);
    while !appends.in_flight.is_empty() {
        appends.one_ends().await;
    }
    let after = appends.acknowledged.len() + AT_ONCE;
    while appends.acknowledged.len() < after {
        appends.begin_one();
        appends.one_ends().await;
    }
    assert_eq!(load::read_numbers(&client, P).await, appends.acknowledged);

    // Killed while node 1 is still full, all come back with all there was.
    for node in 0..3 {
        cluster.kill(node).await.unwrap();
    }
    for node in 0..3 {
        cluster.restart(node).await.unwrap();
    }
    let log = load::read_numbers(&connect(&cluster).await, P).await;
    assert_eq!(log, appends.acknowledged);
    client.close().await;
    cluster.stop(Duration::from_secs(60)).await.unwrap();
}

/// The last transaction of partition 0.
fn last(node: &Node) -> u64 {
    let described = node.run(["admin", "partition", "describe", "--partition=0", "--json"]);
    json_lines(&described)[0]["hwm"].as_u64().expect("it has transactions")
}

/// Appends lines to a partition until one is refused; how many were taken.
fn fill(node: &Node, log: &str) -> usize {
    let lines = [vec![b'x'; RECORD_BYTES], vec![b'\n']].concat().repeat(AT_ONCE);
    let arguments = ["append", "--log", log, "--partition=0", "--timeout=60s", "-"];
    let mut taken = 0;
    loop {
        let output = node.run_with_input(arguments, &lines);
        taken += AT_ONCE;
        if !output.status.success() {
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(error.contains("disks of the partition's replicas are full"), "{error}");
            return taken;
        }
    }
}

/// Waits until the node takes a transaction again.
fn until_taken(node: &Node) {
    let began = Instant::now();
    while !node.run(["append", "--partition=0", "--data=x"]).status.success() {
        assert!(began.elapsed() < Duration::from_secs(60), "no space comes back");
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[test]
fn a_full_disk_is_emptied_by_the_commands_that_free_space_after_restarts_too() {
    let directory = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(directory.path().join("data"), 300) else {
        writeln!(std::io::stderr(), "SKIPPED: only root can mount a small disk").unwrap();
        return;
    };
    let mut node = Node::start(disk.path(), &["--partitions=1"]);
    assert!(node.run(["admin", "log", "create", "orders", "--partitions=1"]).status.success());
    let most = fill(&node, "default");
    assert!(most * RECORD_BYTES > 100 << 20, "{most} transactions");
    for _ in 0..3 {
        node.kill();
        node = Node::start(disk.path(), &[]);
        let read = node.run(["feed", "--partition=0", "--count=1", "--json"]);
        assert_eq!(fed(&read)[0]["id"], 0);
    }
    let to = format!("--to={}", last(&node));
    let trimmed = node.run(["admin", "partition", "trim", "--partition=0", &to, "--yes"]);
    assert!(trimmed.status.success(), "{trimmed:?}");
    until_taken(&node);

    // Another log fills it, and is deleted.
    assert!(fill(&node, "orders") > most / 2);
    assert!(node.run(["admin", "log", "delete", "orders", "--yes"]).status.success());
    until_taken(&node);
    assert!(fill(&node, "default") > most / 2);
    node.kill();
}

#[test]
fn a_node_that_starts_again_and_again_keeps_a_short_journal() {
    const STARTS: u64 = 20;
    // The slack, three times what is written between checkpoints, and the reserve.
    const MOST_MEBIBYTES: u64 = 256 + 3 * 32 + 3 * 32;
    let data = tempfile::tempdir().unwrap();
    let settings = [("WALTZ_STORAGE__SLACK", "256M"), ("WALTZ_STORAGE__CHECKPOINT_EVERY", "32M")];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let log = tempfile::NamedTempFile::new().unwrap();
    let start = || {
        let log = File::create(&log).unwrap();
        Node::start_in(&settings, data.path(), &["--partitions=1"], log.into())
    };
    let logged = || std::fs::read_to_string(&log).unwrap();
    for id in 0..STARTS {
        let appended = start().run(["append", "--partition=0", "--data=x", "--timeout=60s"]);
        assert_eq!(stdout(&appended), format!("0:{id}\n"), "{appended:?}\n{}", logged());
    }
    let node = start();
    let began = Instant::now();
    loop {
        let files = std::fs::read_dir(data.path().join("journal")).unwrap().flatten();
        let used = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>() >> 20;
        if used <= MOST_MEBIBYTES {
            break;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "the journal takes {used} MiB");
        std::thread::sleep(Duration::from_millis(50));
    }
    let read = node.run(["feed", "--partition=0", "--data", "--json"]);
    assert_eq!(fed(&read).len() as u64, STARTS, "{read:?}\n{}", logged());
}
