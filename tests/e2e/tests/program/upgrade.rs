//! Tests upgrades from each release's data: nodes keep the old protocol version until a command finishes the upgrade.

use std::fs;
use std::process::Command;

use super::archive_follow::{append, wait_until};
use super::first_release::{data, sample};
use super::restore::{Site, done};
use super::support::{Node, assert_fails, json_lines, waltz};

pub(crate) const UPGRADE: [&str; 5] = ["admin", "cluster", "upgrade", "--yes", "--timeout=60s"];

fn site_of(release: &str) -> Site {
    let site = Site::new();
    unpack(release, &site);
    site
}

/// Creates the data directories of three nodes, as a release has left them.
pub(crate) fn unpack(release: &str, site: &Site) {
    for node in ["node-1", "node-2", "node-3"] {
        data(&format!("{release}/{node}"), &site.path(node));
    }
}

pub(crate) fn start(site: &Site, flags: &[&str]) -> [Node; 3] {
    let first = Node::start(&site.path("node-1"), flags);
    let [second, third] = ["2", "3"].map(|node| {
        let own = ["--node", node, "--coordinator", &first.address];
        Node::start(&site.path(&format!("node-{node}")), &[&own, flags].concat())
    });
    [first, second, third]
}

pub(crate) fn until_all_speak(node: &Node, version: u64) {
    let speak = || {
        let status = json_lines(&node.run(["status", "--json"])).pop().unwrap_or_default();
        status["nodes"]
            .as_array()
            .is_some_and(|nodes| nodes.iter().filter(|one| one["protocol"] == version).count() == 3)
    };
    wait_until(speak, &format!("all nodes speak version {version}"));
}

pub(crate) fn count(node: &Node, log: &str) -> usize {
    json_lines(&done(node.run(["feed", "--log", log, "--partition=0", "--json", "--timeout=60s"])))
        .len()
}

#[test]
fn nodes_keep_the_version_of_each_release_until_the_command() {
    for (release, version, log) in
        [("cluster", 5, "default"), ("e7d34bb", 10, "orders"), ("6456851f", 13, "orders")]
    {
        let site = site_of(release);
        until_all_speak(&start(&site, &[])[0], version);
        let nodes = start(&site, &[]);
        until_all_speak(&nodes[0], version);
        assert_eq!(count(&nodes[0], log), 20);
        done(nodes[0].run(UPGRADE));
        until_all_speak(&nodes[0], 14);
        done(nodes[0].run([
            "append",
            "--log",
            log,
            "--partition=0",
            "--event=new",
            "--data=today",
        ]));
        drop(nodes);
        let nodes = start(&site, &[]);
        until_all_speak(&nodes[0], 14);
        assert_eq!(count(&nodes[0], log), 21);
    }
}

#[test]
fn the_number_from_the_old_manual_takes_no_named_log_down() {
    let site = site_of("e7d34bb");
    let nodes = start(&site, &["--protocol-version=5"]);
    until_all_speak(&nodes[0], 10);
    assert_eq!(count(&nodes[0], "orders"), 20);
    drop(nodes);
    until_all_speak(&start(&site, &["--protocol-version=newest"])[0], 14);
}

#[test]
fn the_command_changes_nothing_while_a_node_is_pinned_or_away() {
    let site = site_of("e7d34bb");
    let [first, _second, third] = start(&site, &[]);
    until_all_speak(&first, 10);
    drop(third);
    assert_fails(
        &first.run(["admin", "cluster", "upgrade", "--yes", "--timeout=2s"]),
        1,
        "nothing was changed",
    );
    let _third = Node::start(
        &site.path("node-3"),
        &["--node=3", "--coordinator", &first.address, "--protocol-version=10"],
    );
    assert_fails(&first.run(UPGRADE), 1, "it was started with --protocol-version");
    until_all_speak(&first, 10);
}

#[test]
fn the_archive_and_the_backup_of_0_1_1_restore_and_batches_wait_for_the_upgrade() {
    let site = site_of("6456851f");
    for kind in ["archive", "backup"] {
        let node = site.plain(kind);
        let folder = sample(&format!("6456851f/{kind}")).display().to_string();
        done(waltz(["archive", "verify", &folder]));
        done(node.run(["restore", &folder]));
        done(node.run(["restore", &folder, "--log=orders", "--as=again"]));
        assert_eq!((count(&node, "orders"), count(&node, "again")), (20, 20));
    }
    let archive = site.archive("old");
    done(
        Command::new("cp")
            .arg("-rT")
            .arg(sample("6456851f/archive"))
            .arg(&archive)
            .output()
            .unwrap(),
    );
    let nodes = start(&site, &["--archive", &archive, "--archive-keep=all", "--archive-lag=200ms"]);
    until_all_speak(&nodes[0], 13);
    append(&nodes[0], 0, 1);
    site.until_whole("old", 22);
    let has_batches = || fs::exists(format!("{archive}/batches")).unwrap();
    assert!(!has_batches(), "0.1.1 can't read them");
    done(nodes[0].run(UPGRADE));
    wait_until(
        || {
            append(&nodes[0], 0, 1);
            has_batches()
        },
        "nodes write batches",
    );
    done(waltz(["archive", "verify", &archive]));
}
