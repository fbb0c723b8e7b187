//! Tests restoring clusters from archives and backups, and standby clusters that follow an archive.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::SystemTime;

use serde_json::{Value, json};

use super::archive_follow::{append, bounds, log};
use super::http::asking::post;
use super::support::{Node, WALTZ, assert_fails, json_lines, stdout, wait_until, waltz};

/// Directories for nodes, and for archives.
pub(crate) struct Site(tempfile::TempDir);

impl Site {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The archive of the node of this name.
    pub(crate) fn archive(&self, name: &str) -> String {
        let archive = self.path(&format!("{name}.archive"));
        fs::create_dir_all(&archive).unwrap();
        archive.display().to_string()
    }

    pub(crate) fn plain(&self, name: &str) -> Node {
        Node::start(&self.path(name), &["--partitions=1"])
    }

    /// A node that writes its archive, and keeps a kibibyte of each partition.
    pub(crate) fn archiving(&self, name: &str) -> Node {
        self.archiving_with(name, &[])
    }

    /// The same, with further flags.
    pub(crate) fn archiving_with(&self, name: &str, more: &[&str]) -> Node {
        let archive = format!("--archive={}", self.archive(name));
        let args = [&archive, "--partitions=1", "--archive-keep=1K", "--archive-lag=200ms"];
        let said = File::create(self.path(&format!("{name}.log"))).unwrap();
        Node::start_logging(&self.path(name), &[&args, more].concat(), said.into())
    }

    /// The archive's newest restore point, and its number of transactions.
    pub(crate) fn newest(&self, name: &str) -> Option<(SystemTime, u64)> {
        let told = waltz(["backup", "verify", &self.archive(name), "--json"]);
        let told = json_lines(&told).pop()?;
        let restore_time = humantime::parse_rfc3339(told["moment"].as_str()?).unwrap();
        Some((restore_time, told["records"].as_u64()?))
    }

    pub(crate) fn until_whole(&self, name: &str, records: u64) {
        let is_whole = || self.newest(name).is_some_and(|(_, found)| found == records);
        wait_until(is_whole, &format!("the archive has a moment with {records} transactions"));
    }
}

#[track_caller]
pub(crate) fn done(output: Output) -> Output {
    assert!(output.status.success(), "{output:?}");
    output
}

#[track_caller]
pub(crate) fn assert_refuses_appends(node: &Node, log: &str, reason: &str) {
    let output = node.run(["append", "--log", log, "--partition=0", "--data=late"]);
    assert!(!output.status.success() && stdout(&output).contains(reason), "{output:?}");
}

pub(crate) fn now() -> String {
    format!("--at={}", humantime::format_rfc3339_micros(SystemTime::now()))
}

pub(crate) fn order(node: &Node, log: &str, text: &str) {
    let log = format!("--log={log}");
    done(node.run([
        "append",
        &log,
        "--partition=1",
        "--append-lock=order:7",
        "--event=placed",
        "--data",
        text,
    ]));
}

pub(crate) fn orders(node: &Node, log: &str) -> Vec<Value> {
    json_lines(&node.run(["feed", &format!("--log={log}"), "--partition=1", "--data", "--json"]))
}

/// The names of the logs, with their numbers, their partitions and how long they are kept.
fn logs(node: &Node) -> Vec<[Value; 4]> {
    let lines = json_lines(&done(node.run(["admin", "log", "list", "--json"])));
    let of = |line: &Value| {
        ["log", "number", "partitions", "retain_seconds"].map(|key| line.get(key).unwrap().clone())
    };
    lines.iter().map(of).collect()
}

/// The identity of the first log in an archive.
pub(crate) fn identity(archive: &str) -> String {
    let listed = json_lines(&waltz(["archive", "list", archive, "--json"]));
    listed[0]["creation"].as_str().unwrap().to_owned()
}

fn read_after(node: &Node, mark: u64, log: &str) -> Output {
    node.run(["feed", "--partition=0", &format!("--after={mark}@{log}"), "--json"])
}

#[test]
fn a_cluster_with_a_past_is_restored_to_a_point_in_time_and_so_is_its_copy() {
    let site = Site::new();
    let before = site.plain("old");
    append(&before, 0, 200);
    done(before.run(["admin", "partition", "trim", "--partition=0", "--to=49", "--yes"]));
    wait_until(|| bounds(&before, 0).0 == 50, "it is trimmed");
    let mut before = before;
    assert_eq!(before.stop(), Some(0));

    let old = site.archiving("old");
    site.until_whole("old", 150);
    done(old.run(["admin", "partition", "add", "--total=3", "--yes"]));
    done(old.run(["admin", "log", "create", "drafts", "--partitions=2"]));
    done(old.run(["admin", "log", "create", "orders", "--partitions=2", "--retain-age=30d"]));
    done(old.run(["admin", "log", "delete", "drafts", "--yes"]));
    done(old.run(["consumer", "set", "--partition=0", "--name=audit", "--applied=120"]));
    append(&old, 2, 300);
    order(&old, "orders", "first");
    site.until_whole("old", 451);
    let restore_time = now();
    let logs_then = logs(&old);
    let orders_then = orders(&old, "orders");
    let then = [0, 2].map(|partition| log(&old, partition));
    append(&old, 0, 100);
    order(&old, "orders", "second");
    done(old.run(["admin", "log", "alter", "orders", "--rename=purchases"]));
    site.until_whole("old", 552);

    let new = site.archiving("new");
    let too_early = new.run(["restore", &site.archive("old"), "--at=2001-01-01 00:00"]);
    assert_fails(&too_early, 1, "has nothing that old");
    // Its first manifest describes an empty cluster, in which nothing is trimmed.
    site.until_whole("new", 0);
    let restored = done(new.run(["restore", &site.archive("old"), &restore_time, "--json"]));
    assert_eq!(json_lines(&restored)[0]["copied"], 451);
    assert_eq!([0, 2].map(|partition| log(&new, partition)), then, "with their times");
    assert_eq!((logs(&new), orders(&new, "orders")), (logs_then, orders_then));
    let consumers = json_lines(&new.run(["consumer", "list", "--json"]));
    assert!(consumers.iter().any(|one| one["name"] == "audit" && one["applied"] == 120));
    let stale = [
        "append",
        "--log=orders",
        "--partition=1",
        "--write-lock=order:7",
        "--at=none",
        "--data=x",
    ];
    assert_eq!(new.run(stale).status.code(), Some(3), "its locks are known");

    append(&new, 0, 100);
    let former = identity(&site.archive("old"));
    assert_eq!(json_lines(&done(read_after(&new, 199, &former))).len(), 100);
    assert_fails(&read_after(&new, 200, &former), 1, "199");
    assert_fails(&new.run(["restore", &site.archive("old")]), 1, "restore into new, empty nodes");
    assert_fails(&new.run(["restore", &site.archive("old"), "--every=1s"]), 2, "--follow");

    site.until_whole("new", 551);
    let third = site.plain("third");
    let refused = third.run(["restore", &site.archive("new"), &restore_time]);
    assert_fails(&refused, 1, "is the archive of a restored cluster");
    let restored = done(third.run(["restore", &site.archive("new")]));
    assert!(stdout(&restored).contains("waltz admin log confirm"), "{restored:?}");
    assert_eq!(log(&third, 0), log(&new, 0));
    assert_eq!(json_lines(&done(read_after(&third, 150, &former))).len(), 149);
}

/// `waltz restore --follow`, until this is dropped.
pub(crate) struct Follower(Child);

impl Follower {
    pub(crate) fn start(node: &Node, archive: &str) -> Self {
        Self::start_in(&[], node, archive)
    }

    pub(crate) fn start_in(variables: &[(String, String)], node: &Node, archive: &str) -> Self {
        let mut program = Command::new(WALTZ);
        program.envs(variables.iter().cloned());
        program.args(["restore", archive, "--follow", "--every=20ms", "--server", &node.address]);
        Self(program.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_second_cluster_follows_through_restarts_and_takes_over_when_it_is_told() {
    let site = Site::new();
    let old = site.archiving("old");
    let archive = site.archive("old");
    let new = Node::start(&site.path("new"), &["--partitions=1", "--http=0"]);
    append(&old, 0, 100);
    site.until_whole("old", 100);
    let follower = Follower::start(&new, &archive);
    wait_until(|| log(&new, 0).len() == 100, "it has followed");
    let refused = new.run(["append", "--partition=0", "--data=x"]);
    assert!(stdout(&refused).contains("refused: the cluster is a copy of"), "{refused:?}");
    let refused = post(new.http.as_deref().unwrap(), 0, &json!({"data": "x"})).of_status(422);
    assert!(
        refused["error"].as_str().unwrap().starts_with("the cluster is a copy of"),
        "{refused}"
    );

    assert_fails(&new.run(["status"]), 0, "the cluster is a copy of archive");
    for name in ["a", "b", "c"] {
        done(old.run(["admin", "log", "create", name, "--partitions=2"]));
        order(&old, name, name);
    }
    wait_until(|| orders(&new, "c").len() == 1, "it has the new logs");
    drop((follower, new));
    done(old.run(["admin", "log", "delete", "c", "--yes"]));
    for (name, next) in [("a", "--rename=x"), ("b", "--rename=a"), ("x", "--rename=b")] {
        let rename = || old.run(["admin", "log", "alter", name, next]).status.success();
        wait_until(rename, "the name is free");
    }
    append(&old, 0, 100);
    let new = site.plain("new");
    let mut follower = Follower::start(&new, &archive);
    wait_until(|| log(&new, 0) == log(&old, 0) && logs(&new) == logs(&old), "it has caught up");
    assert_eq!(orders(&new, "a")[0]["data"], "b");

    done(new.run(["restore", &archive, "--take-over", "--yes"]));
    assert!(follower.0.wait().unwrap().success());
    append(&new, 0, 1);
    assert_eq!(json_lines(&done(read_after(&new, 199, &identity(&archive)))).len(), 1);
    append(&old, 0, 1);
    let said = || fs::read_to_string(site.path("old.log")).unwrap();
    wait_until(|| said().contains("another cluster has taken over"), "the original notices");

    let late = site.plain("late");
    assert_fails(
        &late.run(["restore", &archive, "--take-over", "--yes"]),
        1,
        "has already taken over",
    );
    assert_eq!(bounds(&late, 0), (0, 0));
}

#[test]
fn a_follower_takes_over_although_the_archive_is_gone() {
    let site = Site::new();
    let old = site.archiving("old");
    let new = site.plain("new");
    let archive = site.archive("old");
    let take_over = || new.run(["restore", "--take-over", "--yes", "--without-archive"]);
    assert_fails(&take_over(), 1, "not a copy of an archive");
    append(&old, 0, 100);
    site.until_whole("old", 100);
    let _follower = Follower::start(&new, &archive);
    let former = identity(&archive);
    wait_until(|| log(&new, 0).len() == 100, "it has followed");
    drop(old);
    fs::remove_dir_all(&archive).unwrap();
    done(take_over());
    append(&new, 0, 1);
    assert_eq!(json_lines(&done(read_after(&new, 99, &former))).len(), 1);
}

#[test]
fn a_backup_of_everything_is_restored_whole_or_says_what_it_lacks() {
    let site = Site::new();
    let old = site.plain("old");
    let folder = site.path("backup").display().to_string();
    append(&old, 0, 100);
    done(old.run(["admin", "partition", "trim", "--partition=0", "--to=99", "--yes"]));
    done(old.run(["admin", "log", "create", "orders", "--partitions=2"]));
    order(&old, "orders", "first");
    let made = done(old.run(["backup", "create", "--to", &folder, "--json"]));
    assert_eq!(json_lines(&made)[0]["records"], 1);
    assert_fails(&old.run(["backup", "create", "--to", &folder]), 1, "is not empty");
    done(waltz(["backup", "verify", &folder]));

    let wide = Node::start(&site.path("wide"), &["--partitions=2"]);
    assert_fails(&wide.run(["restore", &folder]), 1, "with --partitions 1");
    let new = site.plain("new");
    assert_fails(&new.run(["restore", &folder, &now()]), 1, "the newest restore point of");
    done(new.run(["restore", &folder]));
    assert_eq!((bounds(&new, 0), orders(&new, "orders")), ((100, 100), orders(&old, "orders")));

    fs::remove_dir_all(site.path("backup/partition-1")).unwrap();
    let lacks = "lacks transaction 0 of partition 1 of log orders";
    assert_fails(&waltz(["backup", "verify", &folder]), 1, lacks);
    let last = site.plain("last");
    assert_fails(&last.run(["restore", &folder]), 1, lacks);
    done(last.run(["restore", &folder, "--accept-gap"]));
    assert_eq!(orders(&last, "orders"), [] as [Value; 0]);
}

#[test]
fn a_deleted_log_is_restored_until_it_is_pruned_after_its_time_of_grace() {
    let site = Site::new();
    let old = site.archiving("old");
    let archive = site.archive("old");
    for name in ["orders", "drafts"] {
        done(old.run(["admin", "log", "create", name, "--partitions=2"]));
        order(&old, name, name);
    }
    site.until_whole("old", 2);
    let restore_time = now();
    done(old.run(["admin", "log", "delete", "drafts", "--yes"]));
    site.until_whole("old", 1);
    let prune = |grace, yes| json_lines(&done(waltz(["archive", "prune", &archive, grace, yes])));
    assert_eq!(prune("--json", "--yes"), [] as [Value; 0], "a week has not passed");
    assert_eq!(prune("--grace=0s", "--json")[0]["log"], "drafts");
    let new = site.plain("new");
    done(new.run(["restore", &archive, &restore_time]));
    assert_eq!(orders(&new, "drafts")[0]["data"], "drafts");

    done(waltz(["archive", "prune", &archive, "--grace=0s", "--yes"]));
    assert_eq!(json_lines(&waltz(["archive", "list", &archive, "--json"])).len(), 1);
    let last = site.plain("last");
    assert_fails(&last.run(["restore", &archive, &restore_time]), 0, "log drafts is left out");
    assert_eq!(logs(&last), logs(&old));
}

#[test]
fn a_prune_removes_objects_that_a_compaction_stored_again_after_their_log_expired() {
    let site = Site::new();
    let node = site.archiving("old");
    let archive = site.archive("old");
    for name in ["orders", "drafts"] {
        done(node.run(["admin", "log", "create", name, "--partitions=2"]));
        order(&node, name, name);
    }
    site.until_whole("old", 2);
    done(node.run(["admin", "log", "delete", "drafts", "--yes"]));
    site.until_whole("old", 1);
    order(&node, "orders", "later");
    site.until_whole("old", 2);
    drop(node);
    let paths = fs::read_dir(format!("{archive}/batches")).unwrap().map(|it| it.unwrap().path());
    let batches: Vec<_> = paths.map(|path| (fs::read(&path).unwrap(), path)).collect();
    let folders = || json_lines(&waltz(["archive", "list", &archive, "--json"])).len();
    done(waltz(["archive", "expire", &archive, "--before=0s", "--yes"]));
    assert_eq!(folders(), 1);

    for (bytes, path) in batches {
        fs::write(path, bytes).unwrap();
    }
    assert_fails(&waltz(["archive", "verify", &archive]), 0, "still has objects of a pruned log");
    done(waltz(["archive", "prune", &archive, "--grace=0s"]));
    assert_eq!(folders(), 2);
    done(waltz(["archive", "prune", &archive, "--grace=0s", "--yes"]));
    assert_eq!(folders(), 1);
    let new = site.plain("new");
    done(new.run(["restore", &archive]));
    assert_eq!(orders(&new, "orders").len(), 2);
}

#[test]
fn a_log_that_needs_no_archive_is_trimmed_without_it_and_comes_back_empty() {
    let site = Site::new();
    let old = site.archiving("old");
    let archive = site.archive("old");
    done(old.run(["admin", "log", "create", "orders", "--partitions=2"]));
    order(&old, "orders", "archived");
    site.until_whole("old", 1);
    done(old.run(["admin", "log", "archive", "default", "--off", "--yes"]));
    drop(old);
    let old = site.archiving("old");
    append(&old, 0, 300);
    order(&old, "orders", "archived, too");
    wait_until(|| bounds(&old, 0).0 > 0, "it is trimmed");
    site.until_whole("old", 2);
    assert_eq!(json_lines(&waltz(["archive", "list", &archive, "--json"])).len(), 1);
    let new = site.archiving("new");
    done(new.run(["restore", &archive]));
    assert_eq!((bounds(&new, 0), orders(&new, "orders").len()), ((0, 0), 2));
    let archives =
        |node: &Node| json_lines(&node.run(["admin", "log", "list", "--json"])).remove(0);
    assert_eq!(archives(&new)["archives"], archives(&old)["archives"]);

    done(old.run(["admin", "log", "archive", "default", "--on"]));
    let listed = || json_lines(&waltz(["archive", "list", &archive, "--json"]));
    append(&old, 0, 1);
    wait_until(|| listed()[0]["last"] == 300, "it is archived from now on");
}

#[test]
fn a_log_is_deleted_only_once_the_archive_has_its_transactions() {
    let site = Site::new();
    let old = site.archiving("old");
    done(old.run(["admin", "log", "create", "orders", "--partitions=2"]));
    order(&old, "orders", "first");
    site.until_whole("old", 1);

    let archive = site.archive("old");
    let away = site.path("away");
    fs::rename(&archive, &away).unwrap();
    order(&old, "orders", "second");
    let before_deletion = now();
    let expected = orders(&old, "orders");
    let refused = old.run(["admin", "log", "delete", "orders", "--yes", "--archive-timeout=200ms"]);
    assert_fails(&refused, 1, "the archive lacks 1 transactions of partition 1");

    fs::rename(&away, &archive).unwrap();
    done(old.run(["admin", "log", "delete", "orders", "--yes"]));
    site.until_whole("old", 0);
    let new = site.plain("new");
    done(new.run(["restore", &archive, &before_deletion]));
    assert_eq!(orders(&new, "orders"), expected);

    done(old.run(["admin", "log", "create", "drafts", "--partitions=2"]));
    fs::rename(&archive, &away).unwrap();
    order(&old, "drafts", "unwanted");
    done(old.run(["admin", "log", "delete", "drafts", "--yes", "--without-archive"]));
}
