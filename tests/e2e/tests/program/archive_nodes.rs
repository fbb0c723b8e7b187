//! Tests the archiver that runs inside the nodes.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::Value;
use waltz_client::{
    AppendRequest, Client, ClientConfig, HistoryOptions, NoDatabase, PartitionId,
    PartitionLocalLock, Query, TransactionId,
};

use waltz_core::index::TableFile;

use super::archive_follow::{append, bounds, log};
use super::health::{HEALTH, get, total};
use super::security::Authority;
use super::support::{Node, assert_fails, json_lines, wait_until, waltz};

/// Directories for nodes, and an archive.
struct Site(tempfile::TempDir);

impl Site {
    fn new() -> Self {
        let site = Self(tempfile::tempdir().unwrap());
        fs::create_dir(site.path("archive")).unwrap();
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Starts the node of this directory, which keeps a kibibyte of each partition.
    fn start(&self, name: &str, more: &[&str]) -> Node {
        let archive = format!("--archive={}", self.path("archive").display());
        let args = [&archive, "--partitions=1", HEALTH];
        let usual = [("WALTZ_ARCHIVE__KEEP", "1K"), ("WALTZ_ARCHIVE__LAG", "200ms")];
        let usual = usual.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let said = File::create(self.path(&format!("{name}.log"))).unwrap();
        Node::start_in(&usual, &self.path(name), &[&args, more].concat(), said.into())
    }

    fn until_said(&self, name: &str, text: &str) {
        let said = || fs::read_to_string(self.path(&format!("{name}.log"))).unwrap();
        wait_until(|| said().contains(text), text);
    }

    fn lines(&self) -> Vec<Value> {
        json_lines(&waltz(["archive", "list", self.path("archive").to_str().unwrap(), "--json"]))
    }

    /// Waits until the archive has logs with so many transactions, each of them once, and no others.
    fn until_archived(&self, expected: &[u64]) {
        let count = |line: &Value| {
            let is_whole = line["first"] == 0 && line["missing"] == Value::Array(vec![]);
            // Only the objects in a partition's folder are rid of duplicates at once.
            let is_compacted = line["doubles"] == 0 || self.path("archive/batches").exists();
            line["last"].as_u64().filter(|_| is_whole && is_compacted).map(|last| last + 1)
        };
        let is_so = || {
            let mut counts: Vec<_> = self.lines().iter().map(count).collect();
            counts.sort_unstable();
            counts.into_iter().eq(expected.iter().copied().map(Some))
        };
        wait_until(is_so, &format!("the archive has {expected:?}"));
    }
}

#[test]
fn all_logs_are_archived_and_read_from_their_beginning_also_those_made_later() {
    let site = Site::new();
    let node = site.start("node", &[]);
    append(&node, 0, 300);
    assert!(node.run(["admin", "log", "create", "orders", "--partitions=2"]).status.success());
    let orders: String = (0..500).map(|number| format!("order {number}\n")).collect();
    let appended = node.run_with_input(["append", "--log=orders", "--partition=1", "-"], orders);
    assert!(appended.status.success(), "{appended:?}");
    let last = node.run(["append", "--log=orders", "--partition=1", "--data", &"x".repeat(2000)]);
    assert!(last.status.success(), "{last:?}");
    site.until_archived(&[300, 501]);
    let describe = ["admin", "partition", "describe", "--log=orders", "--partition=1", "--json"];
    let is_trimmed = || json_lines(&node.run(describe))[0]["start"].is_u64();
    wait_until(|| bounds(&node, 0).0 > 0 && is_trimmed(), "both logs are trimmed");
    assert_eq!(log(&node, 0).len(), 300);
    let fed = json_lines(&node.run(["feed", "--log=orders", "--partition=1", "--data", "--json"]));
    assert_eq!((fed.len(), &fed[7]["data"]), (501, &Value::from("order 7")));
    let (_, metrics) = get(&node, "/metrics");
    let written = total(&metrics, "waltz_archive_written_bytes_total");
    assert!((1.0..801.0 * 80.0 / 3.0).contains(&written), "{written} bytes are not a third");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_goes_on_into_the_archive_in_either_order() {
    let site = Site::new();
    let node = site.start("node", &[]);
    let config = ClientConfig::new([node.address.clone()]);
    let client = Client::connect(config, NoDatabase::newest()).await.unwrap();
    let partition = PartitionId(0);
    let seat = |id: u64| PartitionLocalLock::new("seat", id % 7);
    for id in 0..300 {
        client.append(partition, AppendRequest::new("sold").append_lock(seat(id))).await.unwrap();
    }
    wait_until(|| bounds(&node, 0).0 > 200, "most of it is trimmed");
    let query = Query::new().lock(seat(3));
    let all = (3..300).step_by(7).collect::<Vec<u64>>();
    let read = async |options| {
        let history = client.history_with(partition, &query, options).await.unwrap();
        history.transactions.iter().map(|one| one.id().0).collect::<Vec<_>>()
    };
    let options = HistoryOptions::new;
    let mark = |id| TransactionId(id).mark();
    assert_eq!(read(options()).await, all);
    assert_eq!(read(options().newest_first()).await, Vec::from_iter(all.iter().rev().copied()));
    assert_eq!(read(options().after(mark(10)).limit(2)).await, [17, 24]);
    assert_eq!(read(options().upto(mark(30)).newest_first().limit(2)).await, [24, 17]);
    assert_eq!(read(options().after(mark(3)).upto(mark(17))).await, [10, 17]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_is_indexed_and_gets_a_lost_index_back() {
    let site = Site::new();
    let partition = PartitionId(0);
    let seat = |id: u64| PartitionLocalLock::new("seat", id);
    let connect = async |node: &Node| {
        Client::connect(ClientConfig::new([node.address.clone()]), NoDatabase::newest())
            .await
            .unwrap()
    };
    let node = site.start("node", &[]);
    let client = connect(&node).await;
    for first in (0..20_000).step_by(1000) {
        let sell = |id: u64| {
            client.append(partition, AppendRequest::new("sold").append_lock(seat(id % 5000)))
        };
        for sale in Vec::from_iter((first..first + 1000).map(sell)) {
            sale.await.unwrap();
        }
    }
    let is_indexed = || {
        let folders = fs::read_dir(site.path("archive/index/partition-0")).into_iter().flatten();
        let files = folders.flat_map(|folder| fs::read_dir(folder.unwrap().path()).unwrap());
        let mut tables = files
            .filter_map(|file| TableFile::parse(file.unwrap().file_name().to_str()?)?.root_of());
        tables.any(|table| table.upto.count() > 15_000)
    };
    wait_until(|| bounds(&node, 0).0 >= 15_000 && is_indexed(), "the archive is indexed");
    drop((client, node));
    let sales = async |node: &Node, id| {
        let query = Query::new().lock(seat(id));
        let options = HistoryOptions::new().upto(TransactionId(14_999).mark());
        let history = connect(node).await.history_with(partition, &query, options).await.unwrap();
        let blocks = total(&get(node, "/metrics").1, "waltz_archive_objects_total");
        (history.transactions.iter().map(|one| one.id().0).collect::<Vec<_>>(), blocks)
    };
    let node = site.start("node", &[]);
    assert_eq!(sales(&node, 5000).await, (Vec::new(), 0.0));
    assert_eq!(sales(&node, 17).await, (vec![17, 5017, 10_017], 3.0));
    drop(node);

    fs::remove_dir_all(site.path("archive/index")).unwrap();
    let node = site.start("node", &[]);
    assert_eq!(sales(&node, 18).await.0, [18, 5018, 10_018]);
    wait_until(is_indexed, "the index is built again");
}

#[test]
fn a_log_with_a_past_is_not_trimmed_while_the_archive_is_away() {
    let site = Site::new();
    let before = Node::start(&site.path("node"), &["--partitions=1"]);
    append(&before, 0, 300);
    drop(before);
    fs::remove_dir(site.path("archive")).unwrap();
    let node = site.start("node", &[]);
    append(&node, 0, 300);
    site.until_said("node", "is not there; create it, or mount its disk");
    assert_eq!(bounds(&node, 0), (0, 600));
    assert!(total(&get(&node, "/metrics").1, "waltz_archive_failed_writes_total") > 0.0);
    fs::create_dir(site.path("archive")).unwrap();
    site.until_archived(&[600]);

    // Its disk is not mounted any more, and an empty directory is left.
    let archive = site.path("archive");
    let other = site.path("other");
    let swap = || renameat_with(CWD, &archive, CWD, &other, RenameFlags::EXCHANGE).unwrap();
    fs::create_dir(&other).unwrap();
    swap();
    append(&node, 0, 300);
    site.until_said("node", "any more; mount or name that one again");
    assert!(bounds(&node, 0).0 <= 600);
    swap();
    fs::remove_dir(&other).expect("nothing was written there");
    site.until_said("node", "the archive is written again");
    site.until_archived(&[900]);
    assert_eq!(log(&node, 0).len(), 900);
}

#[test]
fn a_node_refuses_appends_while_its_disk_has_less_room_than_it_is_to_keep_free() {
    let site = Site::new();
    append(&site.start("node", &[]), 0, 10);
    let more_than_any = [("WALTZ_STORAGE__KEEP_FREE".to_owned(), "1000T".to_owned())];
    let said = File::create(site.path("node.log")).unwrap();
    let node = Node::start_in(&more_than_any, &site.path("node"), &[], said.into());
    let record = "x".repeat(900_000) + "\n";
    let is_refused =
        || !node.run_with_input(["append", "--partition=0", "-"], &record).status.success();
    assert!((0..200).any(|_| is_refused()), "it has taken more than its spare segments hold");
    site.until_said("node", "the disk is full");
    assert!(node.run(["feed", "--partition=0", "--after=9"]).status.success());
}

#[test]
fn the_objects_of_a_quiet_log_are_joined() {
    let site = Site::new();
    let node = site.start("node", &["--archive-batch-for=0s"]);
    for count in 1..=20 {
        append(&node, 0, 1);
        site.until_archived(&[count]);
    }
    wait_until(|| site.lines()[0]["objects"] == 5, "sixteen objects have become one");
    assert!(waltz(["archive", "verify", site.path("archive").to_str().unwrap()]).status.success());
}

#[test]
fn another_cluster_is_refused() {
    let site = Site::new();
    let first = site.start("first", &["--cluster=bank"]);
    wait_until(|| site.path("archive/archive-owner").exists(), "the archive has its owner");
    let second = site.start("second", &[]);
    append(&second, 0, 300);
    site.until_said("second", "belongs to another cluster, which is called \"bank\"");
    assert_eq!((bounds(&second, 0), site.lines().len()), ((0, 300), 0));
    drop(first);
}

#[test]
fn a_copy_of_the_cluster_is_refused_and_trims_nothing_of_its_own() {
    let site = Site::new();
    let node = site.start("node", &[]);
    append(&node, 0, 100);
    site.until_archived(&[100]);
    drop(node);
    let copied = Command::new("cp").arg("-r").args([site.path("node"), site.path("copy")]).status();
    assert!(copied.unwrap().success());
    let node = site.start("node", &[]);
    append(&node, 0, 100);
    site.until_archived(&[200]);
    drop(node);
    let copy = site.start("copy", &[]);
    append(&copy, 0, 300);
    site.until_said("copy", "a copy of this cluster writes there, too");
    assert!(bounds(&copy, 0).0 <= 100);
    site.until_archived(&[200]);
}

#[test]
fn commands_archive_beside_the_nodes_and_a_trim_without_the_archive_leaves_a_hole_that_is_told() {
    let site = Site::new();
    let archive = site.path("archive").display().to_string();
    let node = site.start("node", &["--archive-lag=1h", "--archive-keep=all"]);
    append(&node, 0, 1);
    site.until_archived(&[1]);
    append(&node, 0, 99);
    assert!(node.run(["archive", "follow", &archive, "--once"]).status.success());
    append(&node, 0, 100);
    let trim = ["admin", "partition", "trim", "--partition=0", "--to=199", "--yes"];
    assert_fails(&node.run(trim), 1, "still needs transaction 100");
    let forced = ["admin", "partition", "trim", "--partition=0", "--to=199", "--yes", "--force"];
    assert!(node.run(forced).status.success());
    wait_until(|| bounds(&node, 0).0 == 200, "all is trimmed");
    drop(node);
    let node = site.start("node", &[]);
    site.until_said("node", "transactions 100 to 199 were trimmed by command");
    append(&node, 0, 1);
    wait_until(|| site.lines()[0]["last"] == 200, "the archive goes on");
    assert_eq!(site.lines()[0]["missing"], serde_json::json!([[100, 199]]));
}

#[test]
fn nodes_with_certificates_archive_without_a_further_rule() {
    let site = Site::new();
    let authority = Authority::new("ours");
    let own = authority.flags("node");
    let writer = authority.flags("writer");
    let rules = ["--allow-node=node", "--allow-writer=writer"];
    let node = site.start("node", &own.iter().map(String::as_str).chain(rules).collect::<Vec<_>>());
    let appended =
        node.run(["append", "--partition=0", "--data=x", &writer[0], &writer[1], &writer[2]]);
    assert!(appended.status.success(), "{appended:?}");
    site.until_archived(&[1]);
}

#[test]
fn settings_that_do_not_go_together_are_named() {
    let site = Site::new();
    let data = format!("--data={}", site.path("node").display());
    let archive = format!("--archive={}", site.path("archive").display());
    for (one, other, expected) in [
        ("--archive-keep=7d", "--archive-lag=1s", "needs an archive to write"),
        ("--archive-keep=much", &archive, "neither a size such as 50G, a time such as 7d, nor all"),
    ] {
        assert_fails(&waltz(["serve", "--listen=127.0.0.1:0", &data, one, other]), 2, expected);
    }
    for (other, expected) in
        [("--retain-age=1d", "both set an age limit"), ("--archive-lag=0s", "of 100ms at least")]
    {
        let serve = ["serve", "--listen=127.0.0.1:0", &data, &archive, "--archive-keep=7d", other];
        assert_fails(&waltz(serve), 2, expected);
    }
}

#[test]
fn a_disk_that_comes_and_goes_within_a_turn_gets_every_transaction() {
    for batch_for in ["0s", "300ms"] {
        swap_the_disk_during_appends(batch_for);
    }
}

fn swap_the_disk_during_appends(batch_for: &str) {
    let site = Site::new();
    let node = site.start("node", &["--archive-batch-for", batch_for]);
    append(&node, 0, 100);
    site.until_archived(&[100]);
    let archive = site.path("archive");
    let other = site.path("other");
    fs::create_dir(&other).unwrap();
    std::thread::scope(|scope| {
        let appends = scope.spawn(|| (0..100).for_each(|_| append(&node, 0, 100)));
        for millis in (1..8).cycle().take_while(|_| !appends.is_finished()) {
            for _ in 0..2 {
                renameat_with(CWD, &archive, CWD, &other, RenameFlags::EXCHANGE).unwrap();
                std::thread::sleep(Duration::from_millis(millis));
            }
        }
    });
    fs::remove_dir(&other).expect("nothing was written to the directory in its place");
    site.until_archived(&[10_100]);
}

/// Returns the names and marks of the consumers of partition 0.
fn consumers(node: &Node) -> Vec<(String, Option<u64>)> {
    let lines = json_lines(&node.run(["consumer", "list", "--json"]));
    let row = |line: &Value| (line["name"].as_str().unwrap().to_owned(), line["applied"].as_u64());
    lines.iter().map(row).collect()
}

fn until_consumers(node: &Node, expected: &[(&str, u64)]) {
    let wanted: Vec<_> =
        expected.iter().map(|(name, id)| ((*name).to_owned(), Some(*id))).collect();
    wait_until(|| consumers(node) == wanted, &format!("the consumers are {expected:?}"));
}

#[test]
fn a_consumer_named_archive_makes_the_archiver_skip_nothing() {
    let site = Site::new();
    let node = site.start("node", &[]);
    append(&node, 0, 10);
    until_consumers(&node, &[("archive", 9)]);
    let archive = site.path("archive");
    let empty = site.path("empty");
    fs::create_dir(&empty).unwrap();
    let swap = || renameat_with(CWD, &archive, CWD, &empty, RenameFlags::EXCHANGE).unwrap();
    swap();
    append(&node, 0, 300);
    let set = node.run(["consumer", "set", "--partition=0", "--name=archive", "--applied=309"]);
    assert!(set.status.success(), "{set:?}");
    append(&node, 0, 10);
    swap();
    site.until_archived(&[320]);
}

#[test]
fn a_partition_without_a_replica_left_continues_after_its_archived_transactions() {
    let site = Site::new();
    let first = site.start("first", &[]);
    let second = site.start("second", &["--node=2", &format!("--coordinator={}", first.address)]);
    let assign = ["admin", "partition", "assign", "--partition=0", "--set=2"];
    wait_until(|| first.run(assign).status.success(), "the second node keeps the only replica");
    append(&first, 0, 10);
    until_consumers(&first, &[("archive", 9)]);
    drop(second);
    let recover = ["admin", "partition", "recover", "--partition=0", "--survivors=1", "--yes"];
    wait_until(|| first.run(recover).status.success(), "the partition is recovered");
    append(&first, 0, 5);
    assert_eq!(log(&first, 0).len(), 15);
    until_consumers(&first, &[("archive", 14)]);
}
