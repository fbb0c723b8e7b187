//! Tests nodes whose data directory or journal is removed, replaced, overwritten or unmounted while they run.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry, File};
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use rustix::process::Signal;
use waltz_admin::node::data_directory::journal_directory;
use waltz_core::journal::parse_segment_name;

use super::archive_follow::{append, log};
use super::health::wait_for;
use super::small_disk::SmallDisk;
use super::support::{Node, wait_until};

/// Starts a node that logs to this file.
fn start(data: &Path, log_file: &Path, flags: &[&str]) -> Node {
    let flags = [&["--health=127.0.0.1:0"], flags].concat();
    Node::start_logging(data, &flags, File::create(log_file).unwrap().into())
}

/// Waits until the node has said why it stops, and no longer answers `/readyz`.
fn await_stop(node: &Node, data: &Path, log_file: &Path) {
    let logged = || fs::read_to_string(log_file).unwrap();
    wait_until(|| logged().contains("removed, replaced or unmounted"), "the node does not notice");
    assert!(logged().contains(&data.display().to_string()), "{}", logged());
    let health = node.health.as_deref().unwrap();
    wait_until(|| TcpStream::connect(health).is_err(), "the node still answers");
}

/// Does this to the data directory of an idle node, whose journal has two segments.
fn assert_idle_node_stops(data: &Path, harm: impl FnOnce()) {
    let log_file = tempfile::NamedTempFile::new().unwrap();
    append(&Node::start(data, &["--partitions=1"]), 0, 1);
    let node = start(data, log_file.path(), &["--partitions=1"]);
    append(&node, 0, 1);
    harm();
    await_stop(&node, data, log_file.path());
}

#[test]
fn a_cluster_whose_directories_are_removed_stops_acknowledging() {
    let site = tempfile::tempdir().unwrap();
    let data = |number: usize| site.path().join(format!("node-{number}"));
    let log_file = |number: usize| site.path().join(format!("node-{number}.log"));
    let mut nodes = vec![start(&data(1), &log_file(1), &["--partitions=1", "--replicas=3"])];
    let coordinator = format!("--coordinator={}", nodes[0].address);
    for number in 2..=3 {
        let flags: [&str; 2] = [&format!("--node={number}"), &coordinator];
        nodes.push(start(&data(number), &log_file(number), &flags));
    }
    for node in &nodes {
        wait_for(node, "/readyz", |status, _| status == 200);
    }
    append(&nodes[0], 0, 10);

    // A node may create a file meanwhile, which fails the removal of its directory.
    (1..=3).for_each(|number| wait_until(|| fs::remove_dir_all(data(number)).is_ok(), "it stays"));
    for (number, node) in (1..).zip(&nodes) {
        await_stop(node, &data(number), &log_file(number));
    }
    assert!(
        !nodes[0].run(["append", "--partition=0", "--data=x", "--timeout=1s"]).status.success()
    );
    assert!(!nodes[0].run(["admin", "cluster", "verify", "--timeout=1s"]).status.success());
}

#[test]
fn a_moved_directory_stops_its_node_and_has_everything_when_it_is_put_back() {
    let site = tempfile::tempdir().unwrap();
    let [data, moved] = ["data", "moved"].map(|name| site.path().join(name));
    assert_idle_node_stops(&data, || fs::rename(&data, &moved).unwrap());
    fs::rename(&moved, &data).unwrap();
    assert_eq!(log(&Node::start(&data, &["--partitions=1"]), 0).len(), 2);
}

#[test]
fn a_segment_that_is_replaced_by_its_copy_stops_its_node() {
    let data = tempfile::tempdir().unwrap();
    assert_idle_node_stops(data.path(), || {
        let newest = segments(data.path()).pop().unwrap();
        let copy = data.path().join("copy");
        fs::copy(&newest, &copy).unwrap();
        fs::rename(&copy, &newest).unwrap();
    });
}

#[test]
fn an_old_segment_that_is_removed_stops_its_node() {
    let data = tempfile::tempdir().unwrap();
    assert_idle_node_stops(data.path(), || {
        let segments = segments(data.path());
        assert!(segments.len() > 1, "{segments:?}");
        fs::remove_file(&segments[0]).unwrap();
    });
}

#[test]
fn an_unmounted_volume_stops_its_node() {
    let site = tempfile::tempdir().unwrap();
    let Some(volume) = SmallDisk::mount(site.path().join("volume"), 512) else {
        writeln!(std::io::stderr(), "SKIPPED: only root can mount a volume").unwrap();
        return;
    };
    assert_idle_node_stops(volume.path(), || {
        let unmounted = Command::new("umount").arg("--lazy").arg(volume.path()).status();
        assert!(unmounted.unwrap().success());
    });
}

#[test]
fn an_older_copy_that_overwrites_the_newest_segment_stops_its_node() {
    let site = tempfile::tempdir().unwrap();
    let [data, older, log_file] = ["data", "older", "log"].map(|name| site.path().join(name));
    let node = start(&data, &log_file, &[]);
    append(&node, 0, 1);
    copy_in_place(&data, &older);
    append(&node, 0, 1);
    overwrite_while_paused(&node, &older, &data);
    await_stop(&node, &data, &log_file);
}

#[test]
fn a_copy_from_before_a_restart_that_overwrites_an_old_segment_stops_its_node() {
    let site = tempfile::tempdir().unwrap();
    let [data, older, log_file] = ["data", "older", "log"].map(|name| site.path().join(name));
    let first_run = Node::start(&data, &[]);
    append(&first_run, 0, 1);
    copy_in_place(&data, &older);
    append(&first_run, 0, 1);
    drop(first_run);

    let node = start(&data, &log_file, &[]);
    append(&node, 0, 1);
    overwrite_while_paused(&node, &older, &data);
    await_stop(&node, &data, &log_file);
}

#[test]
fn a_directory_that_is_removed_from_the_upper_layer_of_an_overlay_stops_its_node() {
    let site = tempfile::tempdir().unwrap();
    let volume = SmallDisk::mount(site.path().join("volume"), 512);
    let Some((volume, overlay)) =
        volume.as_ref().and_then(|volume| Some((volume, volume.overlay()?)))
    else {
        writeln!(std::io::stderr(), "SKIPPED: this user can't mount an overlay").unwrap();
        return;
    };
    assert_idle_node_stops(&overlay.path().join("data"), || {
        let upper = volume.path().join("upper/data");
        wait_until(|| fs::remove_dir_all(&upper).is_ok(), "the directory stays");
    });
}

#[test]
fn backups_and_changes_of_permissions_and_times_do_not_stop_a_node() {
    let site = tempfile::tempdir().unwrap();
    let [data, backup, log_file] = ["data", "backup", "log"].map(|name| site.path().join(name));
    let first_run = Node::start(&data, &[]);
    // The end of this transaction looks like space that was never written.
    let zeros = first_run.run_with_input(["append", "--partition=0", "-"], vec![0; 20_000]);
    assert!(zeros.status.success(), "{zeros:?}");
    drop(first_run);

    let node = start(&data, &log_file, &[]);
    // The node checks its files twice a second, and reports nothing if they pass.
    for year in 1..=6 {
        append(&node, 0, 1);
        copy_in_place(&data, &backup);
        assert!(Command::new("chmod").args(["-R", "g+r"]).arg(&data).status().unwrap().success());
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(year * 365 * 24 * 3600);
        for segment in segments(&data) {
            File::open(segment).unwrap().set_modified(time).unwrap();
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    assert_eq!(log(&node, 0).len(), 7, "{}", fs::read_to_string(&log_file).unwrap());
}

/// Copies a journal into a data directory. Files that exist there keep their inodes.
fn copy_in_place(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(journal_directory(from)).arg(to);
    // A running node may rename a file meanwhile.
    wait_until(|| copy.status().unwrap().success(), "the copy fails");
}

/// The node is paused, so that it can't notice a file that `cp` has only truncated so far.
fn overwrite_while_paused(node: &Node, from: &Path, data: &Path) {
    node.signal(Signal::STOP);
    copy_in_place(from, data);
    node.signal(Signal::CONT);
}

/// The files of a journal's segments, the oldest first.
fn segments(data: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(journal_directory(data)).unwrap().map(Result::unwrap);
    let numbered =
        |entry: DirEntry| Some((parse_segment_name(entry.file_name().to_str()?)?, entry.path()));
    entries.filter_map(numbered).collect::<BTreeMap<_, _>>().into_values().collect()
}
