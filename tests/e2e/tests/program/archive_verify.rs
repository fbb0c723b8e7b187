//! Tests archives that have lost objects or have damaged ones.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use super::archive::{objects, text};
use super::archive_follow::{append, log};
use super::restore::Site;
use super::support::{Node, assert_fails, json_lines, stdout, wait_until, waltz};

/// Has a node archive 30 transactions in three objects, and returns those.
fn three_objects(site: &Site) -> Vec<PathBuf> {
    let node = site.archiving("old");
    let folder = site.archive("old");
    site.until_whole("old", 0);
    drop(node);
    let mut node = site.plain("old");
    // A command cuts the objects, so that their bounds don't depend on timing.
    for _ in 0..3 {
        append(&node, 0, 10);
        assert!(node.run(["archive", "follow", &folder, "--once", "--name=cut"]).status.success());
    }
    assert_eq!(node.stop(), Some(0));
    let _node = site.archiving("old");
    site.until_whole("old", 30);
    let mut objects = objects(Path::new(&folder));
    objects.retain(|object| text(object).ends_with(".waltz"));
    objects.sort();
    assert_eq!(objects.len(), 3, "{objects:?}");
    objects
}

/// Runs `command` while a file or a folder is moved out of the archive.
fn without(path: &Path, command: impl FnOnce() -> Output) -> Output {
    let aside = tempfile::tempdir().unwrap();
    fs::rename(path, aside.path().join("moved")).unwrap();
    let output = command();
    fs::rename(aside.path().join("moved"), path).unwrap();
    output
}

fn damage(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn verify_names_whatever_is_missing() {
    let site = Site::new();
    let objects = three_objects(&site);
    let folder = site.archive("old");
    let verify = || waltz(["archive", "verify", &folder]);
    assert_eq!((verify().status.code(), verify().stderr), (Some(0), Vec::new()));
    let path = |name: &str| Path::new(&folder).join(name);
    for (lost, expected) in [
        (&objects[0], "transactions 0 to 9 of partition 0 of log default are missing"),
        (&objects[1], "transactions 10 to 19 of"),
        (&objects[2], "transactions 20 to 29 of"),
        (&path("partition-0"), "transactions 0 to 29 of"),
        (&path("cluster"), "the manifests (cluster/*.catalog) are missing"),
        (&path("cluster/newest.catalog"), "cluster/newest.catalog is missing"),
        (&path("archive-id"), "`archive-id` is missing"),
    ] {
        assert_fails(&without(lost, verify), 1, expected);
    }
    let accepted = without(&objects[1], || waltz(["archive", "verify", &folder, "--accept-gap"]));
    assert_fails(&accepted, 0, "transactions 10 to 19 of");
    assert_fails(&waltz(["archive", "verify", &site.archive("empty")]), 1, "no archive here");

    let listed = &json_lines(&waltz(["archive", "list", &folder, "--json"]))[0];
    let [from, until] =
        ["restorable_from", "restorable_until"].map(|key| listed[key].as_str().unwrap());
    assert!(listed["log"] == "default" && from < until, "{listed}");
    let table = stdout(&waltz(["archive", "list", &folder]));
    assert!(table.contains("default") && table.contains(&format!("{from} to {until}")), "{table}");

    // What is left is the archive of a command.
    fs::remove_dir_all(path("cluster")).unwrap();
    fs::remove_file(path("archive-owner")).unwrap();
    assert!(verify().status.success());
    assert_fails(&without(&objects[1], verify), 1, "transactions 10 to 19 of partition 0 are");
    assert_fails(&without(&path("archive-id"), verify), 1, "`archive-id` is missing");
}

#[test]
fn a_restore_reads_intact_copies_of_a_damaged_object() {
    let site = Site::new();
    let objects = three_objects(&site);
    let folder = site.archive("old");
    // As if a compaction had written this object, and not yet removed its parts.
    let joined = objects[0].with_file_name(format!("{:020}-{:020}.waltz", 0, 29));
    fs::copy(&objects[0], &joined).unwrap();
    damage(&joined);
    let restore = |node: &Node, how| {
        assert_fails(&node.run(["restore", &folder, how]), 0, text(&joined));
        assert_eq!(log(node, 0).len(), 30);
    };
    restore(&site.plain("newest"), "--json");
    restore(&site.plain("everything"), "--everything");
    damage(&objects[1]);
    assert_fails(&site.plain("neither").run(["restore", &folder]), 1, text(&objects[1]));
}

#[test]
fn a_restore_needs_a_flag_for_a_damaged_newest_manifest_and_none_for_a_lost_id() {
    let site = Site::new();
    let old = site.archiving("old");
    let folder = site.archive("old");
    append(&old, 0, 30);
    site.until_whole("old", 30);
    let (time, _) = site.newest("old").unwrap();
    drop(old);
    damage(&Path::new(&folder).join("cluster/newest.catalog"));
    fs::remove_file(Path::new(&folder).join("archive-id")).unwrap();
    assert_fails(&waltz(["archive", "verify", &folder]), 1, "cluster/newest.catalog");
    let at = format!("--at={}", humantime::format_rfc3339_micros(time));
    for (name, how) in [("newest", "--json"), ("at", &at)] {
        let node = site.plain(name);
        assert_fails(&node.run(["restore", &folder, how]), 1, "--accept-gap");
        let accepted = node.run(["restore", &folder, how, "--accept-gap"]);
        assert_fails(&accepted, 0, "the other manifests are used");
        assert_eq!(log(&node, 0).len(), 30);
    }
}

#[test]
fn cluster_verify_fails_after_a_takeover_and_while_nothing_is_archived() {
    let site = Site::new();
    let old = site.archiving("old");
    let folder = site.archive("old");
    append(&old, 0, 10);
    site.until_whole("old", 10);
    let verify = |flag: &str| old.run(["admin", "cluster", "verify", flag]);
    let fails = |flag: &str, expected: &str| {
        let output = verify(flag);
        output.status.code() == Some(1) && stdout(&output).contains(expected)
    };
    let own = format!("--archive={folder}");
    let lag = "--max-archive-lag=100ms";
    assert!(verify(&own).status.success() && verify(lag).status.success());
    assert!(fails(&format!("--archive={}", site.archive("empty")), "does not archive to"));
    assert!(site.plain("new").run(["restore", &folder, "--take-over", "--yes"]).status.success());
    assert!(fails(&own, "another cluster has taken over"));
    append(&old, 0, 1);
    wait_until(|| fails(lag, "for the archive"), "the lag fails the check");
}
