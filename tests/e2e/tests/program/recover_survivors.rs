//! Tests that a recovery by force keeps what its survivors hold, whatever state the archive is in.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use super::archive::objects;
use super::archive_follow::{bounds, log};
use super::metadata_copy::{run, run_soon, said, start};
use super::restore::Site;
use super::support::{Node, json_lines, wait_until};

/// Node 1 serves and archives. Nodes 2 to 4 have the partition's replicas, and node 2 survives.
struct Outage {
    site: Site,
    server: Node,
    /// The survivor holds the first three transactions. Each transaction has its own archive object.
    all: Vec<Value>,
}

impl Outage {
    fn new() -> Self {
        let site = Site::new();
        let archive = format!("--archive={}", site.archive("all"));
        let flags = [
            &archive,
            "--archive-keep=1G",
            "--archive-lag=200ms",
            "--archive-batch-for=0s",
            "--partitions=1",
        ];
        let server = start(&site.path(""), 1, &flags);
        let mut outage = Self { site, server, all: Vec::new() };
        let [survivor, third] = [2, 3].map(|node| outage.storage(node));
        wait_until(|| outage.logged("voters are now nodes 1, 2 and 3"), "three nodes vote");
        let fourth = outage.storage(4);
        run_soon(&outage.server, ["admin", "partition", "assign", "--partition=0", "--set=2,3,4"]);
        (0..3).for_each(|id| outage.append(id));
        wait_until(|| outage.replica(2)["last"] == 2, "the survivor has three transactions");
        drop(survivor);
        (3..6).for_each(|id| outage.append(id));
        outage.all = log(&outage.server, 0);
        drop((third, fourth));
        // An open session would give the survivor the missing transactions from its memory.
        wait_until(|| outage.partition()["open"] == false, "the session is over");
        let has_metadata = || {
            outage.server.run([
                "admin",
                "cluster",
                "recover",
                "--survivors=1",
                "--timeout=2s",
                "--yes",
            ]);
            let problems = json_lines(&outage.server.run(["recover", "--json"]));
            problems.iter().any(|one| one["problem"] == "no_partition_quorum")
        };
        wait_until(has_metadata, "the metadata is recovered");
        outage
    }

    fn storage(&self, node: u32) -> Node {
        start(
            &self.site.path(""),
            node,
            &["--roles=storage", "--coordinator", &self.server.address],
        )
    }

    fn append(&self, id: u64) {
        run(&self.server, ["append", "--partition=0", &format!("--data=payment number {id}")]);
        self.site.until_whole("all", id + 1);
    }

    fn partition(&self) -> Value {
        json_lines(&self.server.run(["status", "--json"])).remove(0)["partitions"][0].take()
    }

    fn replica(&self, node: u32) -> Value {
        let partition = self.partition();
        let replicas = partition["replicas"].as_array().unwrap();
        replicas.iter().find(|one| one["node"] == node).cloned().unwrap_or_default()
    }

    fn object(&self, id: u64) -> PathBuf {
        let is_it = |path: &PathBuf| path.to_string_lossy().ends_with(&format!("0{id}.waltz"));
        objects(self.site.archive("all").as_ref()).into_iter().find(is_it).unwrap()
    }

    /// Flips a bit of transaction 1 in the survivor's journal, and starts the survivor.
    fn damaged_survivor(&self) -> Node {
        for path in objects(&self.site.path("node-2")) {
            let mut bytes = fs::read(&path).unwrap();
            let data = b"payment number 1";
            if let Some(at) = bytes.windows(data.len()).take(16 << 20).position(|part| part == data)
            {
                bytes[at] ^= 1;
                fs::write(path, bytes).unwrap();
                return self.storage(2);
            }
        }
        panic!("the journal lacks the transaction")
    }

    fn recover(&self, survivors: &str) {
        run_soon(
            &self.server,
            [
                "admin",
                "partition",
                "recover",
                "--partition=0",
                "--survivors",
                survivors,
                "--detach",
                "--yes",
            ],
        );
    }

    fn logged(&self, text: &str) -> bool {
        said(&self.site.path(""), 1, text)
    }

    #[track_caller]
    fn assert_waits(&self, reason: &str) {
        let has_chosen =
            || self.logged("force: the archived log") || self.logged("force: the log of node 2");
        wait_until(|| self.logged(reason) || has_chosen(), reason);
        assert!(!has_chosen(), "it does not wait");
        let status = || String::from_utf8(self.server.run(["status"]).stderr).unwrap();
        wait_until(|| status().contains("the recovery by force waits"), "the status shows it");
    }

    #[track_caller]
    fn assert_replicas_hold(&self, count: usize) {
        wait_until(|| bounds(&self.server, 0).1 > 0, "the partition is open");
        assert_eq!(bounds(&self.server, 0), (0, count as u64));
        assert_eq!(log(&self.server, 0), self.all[..count]);
    }

    fn exclude(&self) {
        run_soon(&self.server, ["admin", "log", "archive", "default", "--off", "--yes"]);
    }
}

#[test]
fn a_survivor_keeps_the_transactions_whose_objects_are_damaged_or_missing() {
    let outage = Outage::new();
    fs::write(outage.object(0), "damaged").unwrap();
    fs::remove_file(outage.object(1)).unwrap();
    let _survivor = outage.storage(2);
    outage.recover("2");
    outage.assert_replicas_hold(6);
}

#[test]
fn a_recovery_waits_at_a_missing_object_and_can_give_up_the_rest() {
    let outage = Outage::new();
    fs::remove_file(outage.object(4)).unwrap();
    let _survivor = outage.storage(2);
    outage.recover("2");
    outage.assert_waits("it lacks transactions 4 to 4");
    outage.exclude();
    outage.assert_replicas_hold(4);
}

#[test]
fn an_archive_that_comes_back_repairs_and_completes_a_damaged_survivor() {
    let outage = Outage::new();
    let archive = outage.site.archive("all");
    let away = outage.site.path("away");
    fs::rename(&archive, &away).unwrap();
    let _survivor = outage.damaged_survivor();
    outage.recover("2");
    outage.assert_waits("waits for the archive");
    fs::rename(&away, &archive).unwrap();
    outage.assert_replicas_hold(6);
}

#[test]
fn without_an_archive_a_damaged_survivor_keeps_the_transactions_before_the_damage() {
    let outage = Outage::new();
    let _nodes = (outage.damaged_survivor(), outage.storage(5));
    outage.exclude();
    outage.recover("2");
    outage.assert_waits("no survivor can read committed transaction 1");
    outage.recover("2,5");
    outage.assert_replicas_hold(1);
}
