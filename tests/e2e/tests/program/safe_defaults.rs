//! Tests that nodes and commands with default settings refuse what would lose or leak data.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use super::archive_follow::append;
use super::backup::stored_backup;
use super::restore::done;
use super::support::{Node, WALTZ, assert_fails, fed, json_lines, stdout, wait_until, waltz};

/// Runs a node without `--init` in a folder, and stops it once it is ready. Returns its output if it refuses to start.
fn serve(folder: &Path, flags: &[&str]) -> Result<(), Output> {
    let mut command = Command::new(WALTZ);
    command.args(["serve", "--listen=127.0.0.1:0", "--while-stdin-open"]).args(flags);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut node = command.current_dir(folder).spawn().unwrap();
    let mut ready = String::new();
    BufReader::new(node.stdout.as_mut().unwrap()).read_line(&mut ready).unwrap();
    let output = node.wait_with_output().unwrap();
    if ready.is_empty() { Err(output) } else { Ok(()) }
}

#[test]
fn a_named_directory_gets_a_cluster_only_after_init() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("disk");
    let init = || waltz(["init", data.to_str().unwrap()]);
    assert_fails(
        &serve(folder.path(), &["--data=disk"]).unwrap_err(),
        1,
        "run `waltz init disk` once",
    );
    assert!(!data.exists());

    done(init());
    let mut node = Node::start_without_init(&data);
    append(&node, 0, 1);
    node.stop();
    assert_fails(&init(), 1, "has the data of a node already");
    let mut node = Node::start_without_init(&data);
    assert_eq!(fed(&node.run(["feed", "--partition=0", "--json"])).len(), 1);
    node.stop();

    // The permission to create a cluster does not outlive the journal.
    fs::remove_dir_all(data.join("journal")).unwrap();
    assert_fails(&serve(folder.path(), &["--data=disk"]).unwrap_err(), 1, "mount its disk");
    fs::write(folder.path().join("waltz.toml"), "[node]\ndata = \"disk\"\n").unwrap();
    assert_fails(&serve(folder.path(), &["--config=waltz.toml"]).unwrap_err(), 1, "mount its disk");
}

#[test]
fn a_node_without_a_named_directory_or_with_a_cluster_to_join_needs_no_init() {
    let folder = tempfile::tempdir().unwrap();
    serve(folder.path(), &[]).unwrap();
    let first = Node::start(&folder.path().join("first"), &[]);
    serve(folder.path(), &["--data=second", "--node=2", "--coordinator", &first.address]).unwrap();
}

#[test]
fn a_partition_with_records_of_workers_is_restored_only_by_force() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    let from = format!("--from={}", stored_backup("worker"));
    assert_fails(&node.run(["backup", "restore", "--partition=0", &from]), 1, "changes job ids");
    assert_eq!(fed(&node.run(["feed", "--partition=0", "--json"])).len(), 0);
    done(node.run(["backup", "restore", "--partition=0", &from, "--force"]));
}

#[test]
fn clusters_and_logs_have_one_partition() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    done(node.run(["admin", "log", "create", "orders"]));
    for log in ["--log=default", "--log=orders"] {
        assert_eq!(stdout(&node.run(["append", log, "--partition=0", "--data=x"])), "0:0\n");
        assert_fails(&node.run(["append", log, "--partition=1", "--data=x"]), 1, "partition 1");
    }
}

#[test]
fn a_trim_that_would_pass_a_consumer_or_an_archive_needs_force() {
    let data = tempfile::tempdir().unwrap();
    let archive = tempfile::tempdir().unwrap();
    let archive = archive.path().to_str().unwrap();
    let node = Node::start(data.path(), &[]);
    append(&node, 0, 3);
    done(node.run(["archive", "follow", archive, "--once"]));
    append(&node, 0, 2);
    done(node.run(["consumer", "set", "--partition=0", "--name=audit", "--applied=3"]));
    let trim = |to, flag| node.run(["admin", "partition", "trim", "--partition=0", to, flag]);
    for flag in ["--dry-run", "--yes"] {
        assert_fails(&trim("--to=3", flag), 1, "\"archive\" still needs transaction 3");
        assert_fails(&trim("--to=4", flag), 1, "\"audit\" still needs transaction 4");
    }
    done(trim("--to=2", "--dry-run"));
    assert_eq!(fed(&node.run(["feed", "--partition=0", "--json"])).len(), 5);

    for flag in ["--dry-run", "--yes"] {
        done(node.run([
            "admin",
            "partition",
            "trim",
            "--partition=0",
            "--to=3",
            "--archive",
            archive,
            flag,
        ]));
    }
    done(node.run(["admin", "partition", "trim", "--partition=0", "--to=4", "--yes", "--force"]));
    assert_fails(&node.run(["feed", "--partition=0", "--after=3"]), 1, "trimmed");
}

#[test]
fn a_drain_that_would_end_the_majority_needs_force() {
    let folder = tempfile::tempdir().unwrap();
    let first = Node::start(&folder.path().join("1"), &["--replicas=3"]);
    let join = |id: &str| {
        Node::start(&folder.path().join(id), &["--node", id, "--coordinator", &first.address])
    };
    let (_second, mut third) = (join("2"), join("3"));
    wait_until(
        || first.run(["admin", "cluster", "verify"]).status.success(),
        "the cluster is healthy",
    );
    done(first.run(["admin", "server", "drain", "2", "--dry-run"]));
    third.kill();
    let refused = first.run(["admin", "server", "drain", "2"]);
    assert_fails(&refused, 1, "no working majority, because node 3");
    let servers = json_lines(&first.run(["admin", "server", "list", "--json"]));
    assert!(servers.iter().all(|server| server["drained"] == false), "{servers:?}");
    done(first.run(["admin", "server", "drain", "2", "--force"]));
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

/// Asserts that the group may read everything in a folder, and other users nothing. Returns the number of entries.
fn assert_private(folder: &Path) -> usize {
    let check = |entry: std::io::Result<fs::DirEntry>| {
        let path = entry.unwrap().path();
        assert_eq!(mode(&path) & 0o047, 0o040, "{}", path.display());
        1 + if path.is_dir() { assert_private(&path) } else { 0 }
    };
    fs::read_dir(folder).unwrap().map(check).sum()
}

#[test]
fn other_users_cannot_read_journals_backups_and_archives() {
    let folder = tempfile::tempdir().unwrap();
    let [data, backup, archive] =
        ["data", "backup", "archive"].map(|name| folder.path().join(name));
    let with_umask = || {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"umask 022 && exec "$0" "$@""#, WALTZ]);
        shell
    };
    // Release 0.1.5 has left such a directory.
    fs::create_dir_all(data.join("journal")).unwrap();
    fs::set_permissions(data.join("journal"), Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(&archive).unwrap();
    let node = Node::start_by(with_umask(), &data, &[], Stdio::null());
    append(&node, 0, 3);
    let server = format!("--server={}", node.address);
    done(with_umask().args(["backup", "create", &server, "--to"]).arg(&backup).output().unwrap());
    done(
        with_umask().args(["archive", "follow", &server, "--once"]).arg(&archive).output().unwrap(),
    );
    for folder in [data, backup, archive] {
        assert!(assert_private(&folder) > 2, "{}", folder.display());
    }
}
