//! Tests that commit timestamps, retention and trims survive restarts, and that old records stay readable under a lower
//! size limit.

use std::fs;

use super::support::{Node, assert_fails, json_lines, stdout, wait_until};

fn start(node: &Node) -> Option<u64> {
    let status = json_lines(&node.run(["status", "--json"])).remove(0);
    status["partitions"][0]["start"].as_u64()
}

#[test]
fn transactions_say_when_they_were_committed_after_a_restart_too() {
    let data = tempfile::tempdir().unwrap();
    let mut node = Node::start(data.path(), &["--partitions=1"]);
    for data in ["--data=first", "--data=second"] {
        assert!(node.run(["append", "--partition=0", data]).status.success());
    }
    let read = |node: &Node| json_lines(&node.run(["feed", "--partition=0", "--json"]));
    let before = read(&node);
    let times: Vec<_> = before.iter().map(|line| line["time"].as_str().expect("a time")).collect();
    assert!(times[0] < times[1], "{times:?}");

    assert_eq!(node.stop(), Some(0));
    let node = Node::start(data.path(), &[]);
    assert_eq!(read(&node), before);
    let since = |time: &str| {
        json_lines(&node.run(["feed", "--partition=0", "--json", "--since", time])).len()
    };
    let found = [times[0], times[1], "1h", "9999-01-01T00:00:00Z"].map(since);
    assert_eq!(found, [2, 1, 2, 0]);
    let unclear = node.run(["feed", "--partition=0", "--since=yesterday"]);
    assert_fails(&unclear, 2, "2026-12-31T23:59:59Z");
}

#[test]
fn what_was_there_before_a_restart_goes_by_its_size() {
    let data = tempfile::tempdir().unwrap();
    let mut node = Node::start(data.path(), &["--partitions=1"]);
    // What is appended together is trimmed together.
    let lines = format!("{}\n", "x".repeat(1000)).repeat(50);
    for _ in 0..6 {
        assert!(node.run_with_input(["append", "--partition=0", "-"], &lines).status.success());
    }
    assert_eq!((start(&node), node.stop()), (None, Some(0)));
    let node = Node::start(data.path(), &["--retain-bytes=100K"]);
    wait_until(|| start(&node).is_some(), "nothing is trimmed");
}

#[test]
fn a_trim_outlives_a_restart_right_after_it() {
    let data = tempfile::tempdir().unwrap();
    let mut node = Node::start(data.path(), &["--partitions=1"]);
    let lines = "transfer\n".repeat(100);
    assert!(node.run_with_input(["append", "--partition=0", "-"], &lines).status.success());
    let trim = ["admin", "partition", "trim", "--partition=0", "--to=50", "--yes"];
    let trimmed = node.run(trim);
    assert!(trimmed.status.success(), "{}", String::from_utf8_lossy(&trimmed.stderr));
    assert_eq!(node.stop(), Some(0));
    let node = Node::start(data.path(), &[]);
    wait_until(|| start(&node).is_some(), "the trim was forgotten");
    assert_eq!(start(&node), Some(50));
}

#[test]
fn a_lower_limit_refuses_new_records_and_reads_old_ones() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let large = directory.path().join("large");
    fs::write(&large, vec![b'x'; 3_000_000]).unwrap();
    let file = format!("--file={}", large.display());
    let mut node = Node::start(&data, &["--partitions=1", "--max-record=8M"]);
    assert!(node.run(["append", "--partition=0", &file]).status.success());
    assert_eq!(node.stop(), Some(0));

    let mut node = Node::start(&data, &["--max-record=64K"]);
    let refused = node.run(["append", "--partition=0", &file]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(stdout(&refused).contains("the limit is 65536"), "{refused:?}");
    assert!(node.run(["append", "--partition=0", "--data=small"]).status.success());
    let lines = json_lines(&node.run(["feed", "--partition=0", "--data", "--json"]));
    let lengths: Vec<_> = lines.iter().map(|line| line["data"].as_str().unwrap().len()).collect();
    assert_eq!(lengths, [3_000_000, 5]);
    let backup = format!("--to={}", directory.path().join("backup").display());
    let saved = node.run(["backup", "create", &backup]);
    assert!(saved.status.success(), "{}", String::from_utf8_lossy(&saved.stderr));
    assert_eq!(node.stop(), Some(0));
    let verified = super::support::waltz(["disk", "verify", data.to_str().unwrap()]);
    assert!(verified.status.success(), "{}", String::from_utf8_lossy(&verified.stderr));
}
