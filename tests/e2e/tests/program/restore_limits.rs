//! Tests how followers and restores handle takeovers, log settings such as quotas, and incomplete archives.

use std::fs;

use serde_json::{Value, json};
use waltz_client::operator::{
    ArchiveId, CopyStep, LogId, OperateError, OperatorRefusal, OperatorRequest,
};
use waltz_client::{Client, ClientConfig, NoDatabase, Partitions};
use waltz_core::cluster::ALL_LOGS_OF_COPY;

use super::archive::objects;
use super::archive_follow::{append, bounds, log};
use super::restore::{Follower, Site, done, now, order, orders};
use super::support::{Node, assert_fails, json_lines, stdout, wait_until, waltz};

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_refuses_a_leftover_follower_after_a_takeover() {
    let site = Site::new();
    let node = Node::start(&site.path("node"), &["--partitions=1"]);
    done(node.run(["feed", "--partition=0"]));
    let connect = async || {
        let config = ClientConfig::new([node.address.clone()]).partitions(Partitions::none());
        Client::connect(config.log(ALL_LOGS_OF_COPY), NoDatabase::newest()).await.unwrap()
    };
    let follower = connect().await;
    let step = CopyStep::Begin { archive: ArchiveId(1) };
    follower.operate(OperatorRequest::Copy { step }).await.unwrap();
    done(node.run(["restore", "--take-over", "--yes", "--without-archive"]));
    done(node.run(["admin", "log", "create", "orders", "--partitions=2"]));
    order(&node, "orders", "paid");
    let follower = connect().await;
    let delete = OperatorRequest::DeleteLog { name: "orders".to_owned(), id: LogId(1) };
    let refused = Err(OperateError::Refused(OperatorRefusal::NoCopy));
    assert_eq!(follower.operate(delete).await, refused);
    assert_eq!(orders(&node, "orders").len(), 1);
}

fn held(node: &Node) -> Vec<Value> {
    let logs = json_lines(&done(node.run(["admin", "log", "list", "--json"])));
    logs.iter().map(|log| log["held"].clone()).collect()
}

#[test]
fn a_follower_and_a_takeover_suspend_retention() {
    let site = Site::new();
    let old = site.archiving("old");
    let new = site.plain("new");
    let archive = site.archive("old");
    site.until_whole("old", 0);
    let _follower = Follower::start(&new, &archive);
    done(old.run(["admin", "log", "create", "orders", "--partitions=2", "--retain-age=1ms"]));
    order(&old, "orders", "first");
    site.until_whole("old", 1);
    wait_until(|| held(&new).len() == 2, "it has the new log");
    assert_eq!(held(&new), [true, true]);
    let other = site.plain("other");
    assert!(
        stdout(&done(other.run(["restore", &archive, "--take-over", "--yes"])))
            .contains("log confirm")
    );
    assert_eq!((held(&other), orders(&other, "orders").len()), (vec![json!(true); 2], 1));
}

#[test]
fn a_log_that_is_excluded_from_archiving_does_not_stop_a_takeover() {
    let site = Site::new();
    let old = site.archiving("old");
    let new = site.plain("new");
    let archive = site.archive("old");
    done(old.run(["admin", "log", "create", "drafts", "--partitions=2"]));
    order(&old, "drafts", "first");
    site.until_whole("old", 1);
    let follower = Follower::start(&new, &archive);
    wait_until(|| orders(&new, "drafts").len() == 1, "it has followed");
    drop(follower);
    done(old.run(["admin", "log", "archive", "drafts", "--off", "--yes"]));
    append(&old, 0, 10);
    site.until_whole("old", 10);
    done(new.run(["restore", &archive, "--take-over", "--yes"]));
    assert_eq!((bounds(&new, 0), orders(&new, "drafts").len()), ((0, 10), 1));
}

#[test]
fn a_quota_does_not_stop_a_copy_and_applies_after_the_takeover() {
    let site = Site::new();
    let old = site.archiving("old");
    let new = site.plain("new");
    let archive = site.archive("old");
    let line = format!("{}\n", "x".repeat(400 << 10));
    let write =
        |node: &Node| node.run_with_input(["append", "--log=blobs", "--partition=0", "-"], &line);
    done(old.run(["admin", "log", "create", "blobs", "--partitions=1", "--quota=1M"]));
    done(write(&old));
    site.until_whole("old", 1);
    let follower = Follower::start(&new, &archive);
    let quota = || json_lines(&new.run(["admin", "log", "list", "--json"])).pop();
    wait_until(|| quota().is_some_and(|log| log["quota_bytes"] == 1 << 20), "it has the quota");
    drop(follower);
    for _ in 0..11 {
        wait_until(|| write(&old).status.success(), "the original has trimmed what it archived");
    }
    site.until_whole("old", 12);
    let restored = done(new.run(["restore", &archive, "--take-over", "--yes", "--json"]));
    assert_eq!(json_lines(&restored)[0]["copied"], 11);
    wait_until(|| stdout(&write(&new)).contains("quota"), "the quota applies");
}

#[test]
fn consumer_marks_are_recorded_as_they_move() {
    let site = Site::new();
    let old = site.archiving("old");
    let archive = site.archive("old");
    done(old.run(["consumer", "set", "--partition=0", "--name=audit", "--applied=none"]));
    append(&old, 0, 10);
    site.until_whole("old", 10);
    let manifests =
        || fs::read_dir(format!("{archive}/cluster")).unwrap().map(|it| it.unwrap().path());
    done(old.run(["consumer", "set", "--partition=0", "--name=audit", "--applied=7"]));
    let has_mark = || {
        // A file that is still being written has a suffix after `.catalog`.
        let whole = manifests().filter(|path| path.extension().is_some_and(|it| it == "catalog"));
        let timed = whole.filter(|path| !path.ends_with("newest.catalog"));
        timed.filter_map(|path| fs::read_to_string(path).ok()).any(|it| it.contains("\"audit\":8"))
    };
    wait_until(has_mark, "a manifest has the mark");
    let time = now();
    append(&old, 0, 1);
    site.until_whole("old", 11);
    let new = site.plain("new");
    done(new.run(["restore", &archive, &time]));
    assert_eq!(json_lines(&new.run(["consumer", "list", "--json"]))[0]["applied"], 7);
}

#[test]
fn a_lost_newest_object_costs_only_its_own_transactions() {
    let site = Site::new();
    let old = site.archiving_with("old", &["--archive-batch-for=0s"]);
    let archive = site.archive("old");
    append(&old, 0, 100);
    site.until_whole("old", 100);
    append(&old, 0, 1);
    site.until_whole("old", 101);
    drop(old);
    let is_newest = |path: &&std::path::PathBuf| path.to_string_lossy().ends_with("100.waltz");
    for newest in objects(archive.as_ref()).iter().filter(is_newest) {
        fs::remove_file(newest).unwrap();
    }
    let new = site.plain("new");
    assert_fails(&new.run(["restore", &archive]), 1, "transactions 0 to 99 can be restored");
    done(new.run(["restore", &archive, "--accept-gap"]));
    assert_eq!(log(&new, 0).len(), 100);
}

#[test]
fn a_restore_names_the_log_that_held_its_restore_point_back() {
    let site = Site::new();
    let old = site.archiving("old");
    let archive = site.archive("old");
    site.until_whole("old", 0);
    let coordinator = format!("--coordinator={}", old.address);
    let other = Node::start(&site.path("other"), &["--node=2", "--roles=storage", &coordinator]);
    done(old.run(["admin", "storage", "add", "2"]));
    done(old.run(["admin", "log", "create", "scratch", "--partitions=1", "--replicas=1"]));
    done(old.run(["admin", "partition", "assign", "--log=scratch", "--partition=0", "--set=2"]));
    append(&old, 0, 7);
    site.until_whole("old", 7);
    drop(other);
    let stall = || fs::read_to_string(format!("{archive}/cluster/stalled")).unwrap_or_default();
    wait_until(|| stall().contains("log scratch"), "the nodes report the stall");
    append(&old, 0, 51);
    let last = || json_lines(&waltz(["archive", "list", &archive, "--json"])).remove(0);
    wait_until(|| last()["last"] == 57, "the other log is archived");
    let said = stdout(&done(site.plain("new").run(["restore", &archive])));
    assert!(said.contains("not restored: 51 of log default"), "{said}");
    assert!(said.contains("partition 0 of log scratch"), "{said}");
}
