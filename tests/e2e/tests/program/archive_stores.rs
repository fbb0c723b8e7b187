//! Tests nodes that archive to stores which stall, lack features of S3, or expire objects.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::Duration;

use waltz_s3_server::{ConditionalPut, Quirks, S3Server};

use super::archive_follow::append;
use super::health::{HEALTH, get, total};
use super::support::{Node, WALTZ, json_lines, wait_until};

const ARCHIVE: &str = "s3://backups/waltz";

/// A store, and directories for nodes.
struct Site {
    server: S3Server,
    directory: tempfile::TempDir,
}

impl Site {
    fn new(quirks: Quirks) -> Self {
        let server = S3Server::start().unwrap();
        server.create_bucket("backups").unwrap();
        server.set_quirks(quirks);
        Self { server, directory: tempfile::tempdir().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a node that archives.
    fn start(&self) -> Node {
        let archive = format!("--archive={ARCHIVE}");
        let args =
            [&archive, "--partitions=1", "--archive-keep=all", "--archive-lag=200ms", HEALTH];
        let log = File::create(self.path("node.log")).unwrap();
        Node::start_in(&self.server.variables(), &self.path("node"), &args, log.into())
    }

    fn logged(&self) -> String {
        fs::read_to_string(self.path("node.log")).unwrap()
    }

    fn run(&self, args: &[&str]) -> Output {
        Command::new(WALTZ).args(args).envs(self.server.variables()).output().unwrap()
    }

    fn until_archived(&self, count: u64) {
        let list = || json_lines(&self.run(&["archive", "list", ARCHIVE, "--json"]));
        let is_archived = || list().iter().any(|line| line["last"] == count - 1);
        wait_until(is_archived, &format!("the archive has {count} transactions"));
    }
}

#[test]
fn an_upload_that_is_never_answered_is_logged_counted_and_sent_again() {
    let site = Site::new(Quirks { put_delays: vec![(".batch", Duration::MAX)], ..<_>::default() });
    let node = site.start();
    append(&node, 0, 10);
    wait_until(|| site.logged().contains("has not answered the request to write"), "it is logged");
    site.until_archived(10);
    assert!(total(&get(&node, "/metrics").1, "waltz_archive_stalled_requests_total") >= 1.0);
}

#[test]
fn objects_are_removed_from_a_store_that_rejects_bulk_deletes() {
    let site = Site::new(Quirks { rejects_bulk_delete: true, ..Quirks::default() });
    let node = site.start();
    assert!(node.run(["admin", "log", "create", "drafts", "--partitions=1"]).status.success());
    assert!(node.run(["append", "--log=drafts", "--partition=0", "--data=x"]).status.success());
    let list = || json_lines(&site.run(&["archive", "list", ARCHIVE, "--json"]));
    wait_until(|| list().iter().any(|line| line["log"] == "drafts"), "a manifest has the log");
    assert!(node.run(["admin", "log", "delete", "drafts", "--yes"]).status.success());
    let is_pruned = || {
        let pruned = site.run(&["archive", "prune", ARCHIVE, "--grace=0s", "--yes"]);
        assert!(pruned.status.success(), "{pruned:?}");
        list().is_empty()
    };
    wait_until(is_pruned, "the log is pruned");
    let verified = site.run(&["archive", "verify", ARCHIVE]);
    assert!(verified.status.success(), "{verified:?}");
}

#[test]
fn an_expired_id_is_written_again() {
    let site = Site::new(Quirks { conditional_put: ConditionalPut::Rejected, ..<_>::default() });
    let node = site.start();
    append(&node, 0, 10);
    site.until_archived(10);
    let file = site.server.directory("backups").join("waltz/archive-id");
    let id = fs::read(&file).unwrap();
    let is_advanced = || json_lines(&node.run(["consumer", "list", "--json"]))[0]["applied"] == 9;
    wait_until(is_advanced, "the cluster knows how far the archive is");
    fs::remove_file(&file).unwrap();
    append(&node, 0, 10);
    site.until_archived(20);
    assert_eq!(fs::read(&file).unwrap(), id);
}

#[test]
fn writers_that_start_together_agree_on_an_id_without_conditional_put() {
    // Each writer would find no id, write its own, and read that back.
    let put_delays = [1000, 1500, 2000].map(|ms| ("archive-id", Duration::from_millis(ms))).into();
    let conditional_put = ConditionalPut::Ignored;
    let site = Site::new(Quirks { conditional_put, put_delays, ..Quirks::default() });
    let node = Node::start(&site.path("node"), &["--partitions=1"]);
    append(&node, 0, 10);
    let server = format!("--server={}", node.address);
    let follow = || site.run(&["archive", "follow", ARCHIVE, "--once", &server]);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(follow);
        }
    });
    let followed = follow();
    assert!(followed.status.success(), "{followed:?}");
    site.until_archived(10);
}
