//! Tests the warnings of settings and commands that are allowed, but can lose data.

use std::fs::{self, File};

use super::restore::done;
use super::support::{Node, wait_until};

/// Runs a command that has to succeed, and returns its standard error.
fn warnings<const N: usize>(node: &Node, args: [&str; N]) -> String {
    String::from_utf8(done(node.run(args)).stderr).unwrap()
}

#[test]
fn a_node_warns_of_retention_without_an_archive() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let log = directory.path().join("log");
    let _node =
        Node::start_in(&[], &data, &["--trim-consumed"], File::create(&log).unwrap().into());
    for text in ["retention is on without --archive", "even a rebuild"] {
        wait_until(|| fs::read_to_string(&log).unwrap().contains(text), text);
    }
}

#[test]
fn creating_a_log_with_retention_and_without_an_archive_warns() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--partitions=1"]);
    let warned = warnings(&node, ["admin", "log", "create", "orders", "--retain-age=7d"]);
    assert!(warned.contains("has no archive"), "{warned}");
}
