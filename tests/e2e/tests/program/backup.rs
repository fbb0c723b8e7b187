//! Tests reading and restoring the backup files of single partitions, which releases up to 0.1.5 wrote.
//! `old_data/partition_backups/make.sh` says what each file holds.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use super::archive_follow::bounds;
use super::first_release::sample;
use super::support::{Node, assert_fails, fed, json_lines, stdout, waltz};

/// The path of a stored backup file.
pub(crate) fn stored_backup(name: &str) -> String {
    sample(&format!("partition_backups/{name}.backup")).display().to_string()
}

/// Unpacks a large stored backup file into a directory, and returns its path.
pub(crate) fn unpacked_backup(name: &str, directory: &Path) -> String {
    let packed = File::open(stored_backup(name) + ".zst").unwrap();
    let path = directory.join(format!("{name}.backup"));
    zstd::stream::copy_decode(packed, File::create(&path).unwrap()).unwrap();
    path.display().to_string()
}

/// What a node's partition holds: ids, headers and data.
fn log(node: &Node, partition: &str) -> Vec<Value> {
    fed(&node.run(["feed", partition, "--data", "--json"]))
}

#[test]
fn a_backup_of_one_partition_or_log_is_refused_with_the_command_to_run() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().join("backup");
    let node = Node::start(&directory.path().join("data"), &[]);
    for part in ["--partition=0", "--log=default"] {
        let created = node.run(["backup", "create", part, "--to", to.to_str().unwrap()]);
        assert_fails(&created, 1, "run `waltz backup create --to FOLDER` without --partition");
        assert!(!to.exists(), "{part}");
    }
}

#[test]
fn what_was_backed_up_comes_back_in_another_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let file = stored_backup("short");
    let verified = waltz(["backup", "verify", &file]);
    assert!(stdout(&verified).contains("23 transactions"), "{verified:?}");

    let node = Node::start(directory.path(), &["--partitions=2"]);
    let restore = ["backup", "restore", "--partition=1", "--json", "--from", &file];
    let restored = &json_lines(&node.run(restore))[0];
    assert_eq!((&restored["restored"], &restored["appended"]), (&23.into(), &23.into()));
    let fed_then = fs::read_to_string(sample("partition_backups/short.jsonl")).unwrap();
    let before = fed_then.lines().map(|line| {
        let mut transaction: Value = serde_json::from_str(line).unwrap();
        transaction.as_object_mut().unwrap().remove("time");
        transaction
    });
    assert_eq!(log(&node, "--partition=1"), Vec::from_iter(before));
    let restored = &json_lines(&node.run(restore))[0];
    assert_eq!((&restored["restored"], &restored["appended"]), (&23.into(), &0.into()));
}

#[test]
fn a_restore_goes_on_where_it_came_to_and_touches_nothing_else() {
    let directory = tempfile::tempdir().unwrap();
    let [short, long] = ["short", "long"].map(stored_backup);
    let node = Node::start(directory.path(), &["--partitions=2"]);
    let restore = |from| node.run(["backup", "restore", "--partition=0", "--json", "--from", from]);
    assert!(restore(&short).status.success());
    let restored = &json_lines(&restore(&long))[0];
    assert_eq!((&restored["restored"], &restored["appended"]), (&24.into(), &1.into()));
    assert_fails(&restore(&short), 1, "holds more than the backup");
    let elsewhere = ["append", "--partition=1", "--data", "something else"];
    assert!(node.run(elsewhere).status.success());
    let args = ["backup", "restore", "--partition=1", "--from", &short];
    assert_fails(&node.run(args), 1, "differs from the backup");
    let trim = ["admin", "partition", "trim", "--partition=1", "--to=0", "--yes"];
    assert!(node.run(trim).status.success());
    assert_fails(&node.run(args), 1, "was trimmed");
    assert_eq!(bounds(&node, 1), (1, 1));
}

#[test]
fn a_damaged_backup_and_one_without_its_beginning_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let damaged = directory.path().join("damaged").display().to_string();
    let mut bytes = fs::read(stored_backup("short")).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&damaged, bytes).unwrap();
    assert_fails(&waltz(["backup", "verify", &damaged]), 1, "is damaged at byte");
    let node = Node::start(&directory.path().join("data"), &[]);
    let restore = ["backup", "restore", "--partition=0", "--from", &damaged];
    assert_fails(&node.run(restore), 1, "is damaged at byte");

    let trimmed = stored_backup("trimmed");
    assert_eq!(json_lines(&waltz(["backup", "verify", "--json", &trimmed]))[0]["first"], 20);
    let restore = ["backup", "restore", "--partition=0", "--from", &trimmed];
    assert_fails(&node.run(restore), 1, "--renumber");
    assert_eq!(log(&node, "--partition=0"), Vec::<Value>::new());
    let restore = ["backup", "restore", "--partition=0", "--renumber", "--from", &trimmed];
    assert!(node.run(restore).status.success());
    assert_eq!(log(&node, "--partition=0").len(), 4);
}

#[test]
fn a_restore_is_as_fast_as_the_log_may_be_and_keeps_all_until_it_is_done() {
    let directory = tempfile::tempdir().unwrap();
    let file = unpacked_backup("large", directory.path());
    let limited = [("WALTZ_LIMITS__LOG_RATES".to_owned(), "default=2M".to_owned())];
    let data = directory.path().join("data");
    let flags = ["--max-record=4M", "--retain-bytes=1K"];
    let node = Node::start_in(&limited, &data, &flags, Stdio::null());
    let restored = node.run(["backup", "restore", "--partition=0", "--json", "--from", &file]);
    assert!(restored.status.success(), "{restored:?}");
    assert_eq!(json_lines(&restored)[0]["restored"], 4001);
    // From now on the log is trimmed again.
    let consumers = node.run(["consumer", "list", "--json"]);
    assert_eq!(json_lines(&consumers), Vec::<Value>::new());
}
