//! Tests directories that are the roots of volumes, and so have a `lost+found` that an ordinary user can't read.
#![cfg(target_os = "linux")]

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::process::Command;

use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};

use super::archive_follow::{append, log};
use super::restore::done;
use super::support::{Node, json_lines, wait_until, waltz};

/// Makes the programs that this thread starts obey file permissions, even if the tests run as root.
fn obey_permissions() {
    if rustix::process::geteuid().is_root() {
        for capability in [CapabilitySet::DAC_OVERRIDE, CapabilitySet::DAC_READ_SEARCH] {
            remove_capability_from_bounding_set(capability).unwrap();
        }
    }
}

#[test]
fn data_archives_and_backups_may_be_in_the_roots_of_volumes() {
    let site = tempfile::tempdir().unwrap();
    let volumes = ["data", "archive", "backup", "restored"].map(|name| {
        let volume = site.path().join(name);
        fs::create_dir(&volume).unwrap();
        DirBuilder::new().mode(0o000).create(volume.join("lost+found")).unwrap();
        volume
    });
    let test = || {
        obey_permissions();
        let [data, archive, backup, restored] = &volumes;
        let listed = Command::new("ls").arg(data.join("lost+found")).output().unwrap();
        assert!(!listed.status.success(), "the folder has to be unreadable");
        let [archive, backup] = [archive, backup].map(|path| path.to_str().unwrap());
        let url = format!("--archive={archive}");
        let flags = ["--partitions=1", &url, "--archive-keep=all", "--archive-lag=200ms"];
        let node = Node::start(data, &flags);
        append(&node, 0, 10);
        let is_archived = || {
            let logs = json_lines(&done(waltz(["archive", "list", archive, "--json"])));
            logs.iter().any(|log| log["last"] == 9)
        };
        wait_until(is_archived, "the log is archived");
        done(node.run(["backup", "create", "--to", backup]));
        done(waltz(["backup", "verify", backup]));
        let copy = Node::start(restored, &["--partitions=1"]);
        done(copy.run(["restore", backup]));
        assert_eq!(log(&copy, 0).len(), 10);
    };
    let outcome = std::thread::scope(|scope| scope.spawn(test).join());
    volumes.iter().for_each(|volume| fs::remove_dir(volume.join("lost+found")).unwrap());
    outcome.unwrap();
}
