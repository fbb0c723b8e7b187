//! Tests the end of an upgrade, on the data of 0.1.0 and 0.1.1. `.ci/parts/upgrade` runs the previous release itself.

use std::fs;
use std::process::Command;

use waltz_core::wire::{Message, Refusal, Version};

use super::archive_follow::append;
use super::bad_input::greeted;
use super::first_release::{data, sample};
use super::restore::{Site, done};
use super::support::{Node, assert_fails, json_lines, stdout, wait_until, waltz};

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

pub(crate) fn until_all_speak(node: &Node, version: Version) {
    let speak = || {
        let status = json_lines(&node.run(["status", "--json"])).pop().unwrap_or_default();
        status["nodes"].as_array().is_some_and(|nodes| {
            nodes.iter().filter(|one| one["protocol"] == version.0).count() == 3
        })
    };
    wait_until(speak, &format!("all nodes speak version {version}"));
}

pub(crate) fn count(node: &Node, log: &str) -> usize {
    json_lines(&done(node.run(["feed", "--log", log, "--partition=0", "--json", "--timeout=60s"])))
        .len()
}

/// What a node answers to the hello of a client of 0.2.0.
fn welcome(node: &Node) -> Result<Version, Refusal> {
    match greeted(node, (14, 15)) {
        Message::Welcome(welcome) => Ok(welcome.version),
        Message::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_stopped_cluster_of_an_older_release_opens_and_keeps_its_version_until_the_command() {
    let refused = Err(Refusal::Version { oldest: Version::NEWEST, newest: Version::NEWEST });
    for (release, log) in [("cluster", "default"), ("e7d34bb", "orders"), ("6456851f", "orders")] {
        let site = site_of(release);
        let recorded = |node| fs::read_to_string(site.path(node).join("protocol-version")).unwrap();
        until_all_speak(&start(&site, &[])[0], Version::RELEASE_0_1);
        let nodes = start(&site, &[]);
        until_all_speak(&nodes[0], Version::RELEASE_0_1);
        assert_eq!(count(&nodes[0], log), 20);
        assert_eq!(recorded("node-2"), "14\n");
        let verified = nodes[0].run(["admin", "cluster", "verify"]);
        assert!(stdout(&verified).contains("has not finished its upgrade from 0.1.5"));

        done(nodes[0].run(UPGRADE));
        assert!(nodes.iter().all(|node| welcome(node) == refused));
        assert_eq!(["node-1", "node-2", "node-3"].map(recorded), ["16\n"; 3]);
        let append = ["append", "--log", log, "--partition=0", "--event=new", "--data=today"];
        done(nodes[0].run(append));
        drop(nodes);

        // Alone, a node can't read the cluster metadata.
        assert_eq!(welcome(&Node::start(&site.path("node-1"), &[])), refused);
        let nodes = start(&site, &[]);
        until_all_speak(&nodes[0], Version::NEWEST);
        assert_eq!(count(&nodes[0], log), 21);
    }
}

#[test]
fn the_command_changes_nothing_while_a_node_is_away() {
    let site = site_of("e7d34bb");
    let [first, _second, third] = start(&site, &[]);
    until_all_speak(&first, Version::RELEASE_0_1);
    drop(third);
    let upgrade = ["admin", "cluster", "upgrade", "--yes", "--timeout=2s"];
    assert_fails(&first.run(upgrade), 1, "nothing was changed");
    assert_eq!(welcome(&first), Ok(Version::PREVIOUS));
}

#[test]
fn a_data_directory_of_a_newer_release_is_refused() {
    let site = site_of("e7d34bb");
    let data = site.path("node-1");
    let serve = ["serve", "--listen=127.0.0.1:0", "--data", data.to_str().unwrap()];
    for (text, cause) in
        [("\u{feff}17\r\n", "start the node with that release"), ("", "is damaged")]
    {
        fs::write(data.join("protocol-version"), text).unwrap();
        assert_fails(&waltz(serve), 1, cause);
    }
}

#[test]
fn the_archive_and_the_backup_of_0_1_1_restore_and_the_archive_continues() {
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
    until_all_speak(&nodes[0], Version::RELEASE_0_1);
    append(&nodes[0], 0, 1);
    site.until_whole("old", 22);
    let has_batches = || fs::exists(format!("{archive}/batches")).unwrap();
    wait_until(
        || {
            append(&nodes[0], 0, 1);
            has_batches()
        },
        "nodes write batches",
    );
    done(waltz(["archive", "verify", &archive]));

    // The nodes of 0.1.1 had their hold under the name `archive`, which is also the default of this command.
    let second = site.archive("second");
    let follow = ["archive", "follow", &second, "--once"];
    wait_until(|| nodes[0].run(follow).status.success(), "the name is free for the command");
    let consumers = json_lines(&done(nodes[0].run(["consumer", "list", "--json"])));
    let names: Vec<_> = consumers.iter().map(|line| line["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["__waltz.archive", "archive"]);
}
