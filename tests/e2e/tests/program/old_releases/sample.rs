//! Unpacks the samples of releases, and runs a test on each one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use waltz_client::{Client, NoDatabase};

use super::application::connect;
use crate::restore::done;
use crate::support::{Node, POLL_INTERVAL, json_lines};

/// A version such as `[0, 1, 5]`.
pub(super) type Release = [u32; 3];

pub(super) const OLDEST: Release = [0, 1, 2];
/// How long a test may take with one sample.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A copy of a release's sample, in a temporary directory.
pub(super) struct Sample {
    pub(super) release: Release,
    directory: tempfile::TempDir,
}

/// Runs a test on the sample of each release from `first` on. A failure names the release, as the name of its thread.
pub(super) fn for_each_sample(first: Release, test: impl AsyncFn(&Sample) + Sync) {
    let mut count = 0;
    for entry in fs::read_dir(crate::first_release::sample("releases")).unwrap() {
        let file = entry.unwrap().path();
        let name = file.file_name().unwrap().to_str().unwrap();
        let Some(version) = name.strip_suffix(".tar.gz") else { continue };
        let numbers: Vec<u32> = version.split('.').map(|number| number.parse().unwrap()).collect();
        let release = Release::try_from(numbers).unwrap();
        if release < first {
            continue;
        }
        let run = || {
            let sample = Sample::unpack(release, &file);
            let bounded = async { tokio::time::timeout(TIMEOUT, test(&sample)).await };
            tokio::runtime::Runtime::new().unwrap().block_on(bounded).expect("the test is stuck");
        };
        let named = thread::Builder::new().name(format!("sample of {version}"));
        let result = thread::scope(|scope| named.spawn_scoped(scope, run).unwrap().join());
        assert!(result.is_ok(), "the test fails with the sample of {version}");
        count += 1;
    }
    assert!(count > 0, "there is no sample of {first:?} or a later release");
}

impl Sample {
    fn unpack(release: Release, file: &Path) -> Self {
        let directory = tempfile::tempdir().unwrap();
        done(Command::new("tar").arg("-xzf").arg(file).current_dir(&directory).output().unwrap());
        Self { release, directory }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A path as the argument of a command.
    pub(super) fn argument(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    /// The values in a file of JSON lines.
    pub(super) fn json(&self, name: &str) -> Vec<Value> {
        let text = fs::read_to_string(self.path(name)).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Starts today's program on the single node's data directory and archive.
    pub(super) fn start(&self, flags: &[&str]) -> Node {
        let archive = self.argument("archive");
        let archiving = ["--archive", &archive, "--archive-keep=all", "--archive-lag=400ms"];
        Node::start(&self.path("node"), &[&archiving, flags].concat())
    }

    /// Asserts that a node has exactly the transactions that the release has printed.
    pub(super) fn assert_served_by(&self, node: &Node) {
        for entry in fs::read_dir(self.path("feeds")).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let (log, partition) = name.split_once('.').unwrap();
            let then = self.json(&format!("feeds/{name}"));
            let now = feed(node, log, partition.parse().unwrap());
            assert_eq!(now.len(), then.len(), "the length of {log}/{partition}");
            for pair in now.iter().zip(&then) {
                let [now, then] = <[&Value; 2]>::from(pair).map(without_interpretation);
                assert_eq!(now, then, "in {log}/{partition}");
            }
        }
    }
}

/// Leaves out what the program derives from a transaction of entities, because that may differ between releases.
fn without_interpretation(transaction: &Value) -> Value {
    let remove = |value: &mut Value, names: [&str; 2]| {
        value.as_object_mut().unwrap().retain(|name, _| !names.contains(&name.as_str()));
    };
    let mut stored = transaction.clone();
    remove(&mut stored, ["entities", "summary"]);
    let records = stored.get_mut("records").and_then(Value::as_array_mut);
    records.into_iter().flatten().for_each(|record| remove(record, ["entity", "note"]));
    stored
}

pub(super) fn feed(node: &Node, log: &str, partition: u32) -> Vec<Value> {
    let partition = format!("--partition={partition}");
    json_lines(&done(node.run([
        "feed",
        "--log",
        log,
        &partition,
        "--data",
        "--json",
        "--timeout=60s",
    ])))
}

/// The data of a partition's transactions that have this event.
pub(super) fn data_of(node: &Node, log: &str, partition: u32, event: &str) -> Vec<String> {
    let matching = feed(node, log, partition).into_iter().filter(|line| line["event"] == event);
    matching.map(|line| line["data"].as_str().unwrap().to_owned()).collect()
}

pub(super) fn append(node: &Node, log: &str) {
    done(node.run(["append", "--log", log, "--partition=0", "--data=today", "--timeout=60s"]));
}

pub(super) fn finish_upgrade(node: &Node) {
    done(node.run(["admin", "cluster", "upgrade", "--yes", "--timeout=60s"]));
}

pub(super) async fn client_of(node: &Node, log: &str) -> Client {
    connect(&node.address, log, NoDatabase::newest()).await
}

/// Polls a condition, for as long as [`for_each_sample`] allows.
pub(super) async fn until(is_so: impl AsyncFn() -> bool) {
    while !is_so().await {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
