//! Tests backups of all logs: with transactions that are only in the archive, while retention trims, and to S3.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use waltz_s3_server::S3Server;

use super::archive_follow::{append, bounds, log};
use super::restore::{Site, done};
use super::support::{Node, WALTZ, assert_fails, json_lines, stdout, wait_until};

#[test]
fn a_backup_has_what_only_the_archive_has_and_names_what_it_omits() {
    let site = Site::new();
    let archive = format!("--archive={}", site.archive("old"));
    let mut node = Node::start(&site.path("old"), &["--partitions=1", &archive]);
    let trim = |to| done(node.run(["admin", "partition", "trim", "--partition=0", to, "--yes"]));
    let archive_and_trim = |to| {
        done(node.run([
            "admin",
            "partition",
            "trim",
            "--partition=0",
            to,
            "--yes",
            &archive,
            "--accept-gap",
        ]))
    };
    let to = |name| format!("--to={}", site.path(name).display());
    let create = |node: &Node, name| {
        json_lines(&done(node.run(["backup", "create", &to(name), "--json"]))).remove(0)
    };
    append(&node, 0, 100);
    archive_and_trim("--to=19");
    let whole = create(&node, "whole");
    assert_eq!((&whole["records"], &whole["omitted"]), (&json!(100), &json!([])));
    let said = stdout(&done(node.run(["backup", "create", &to("disks"), "--without-archive"])));
    assert!(said.contains("left out: 20 of log default") && !said.contains("all valid"), "{said}");

    // The archive gets a hole from 20 to 36.
    trim("--to=36");
    archive_and_trim("--to=79");
    // A node that is restarted has none of the trimmed transactions in its memory.
    assert_eq!(node.stop(), Some(0));
    let node = Node::start(&site.path("old"), &[&archive]);
    wait_until(|| node.run(["feed", "--partition=0", "--after=99"]).status.success(), "it serves");
    let partial = create(&node, "partial");
    assert_eq!(partial["omitted"], json!([{ "log": "default", "transactions": 37 }]));
    let new = site.plain("new");
    done(new.run(["restore", site.path("partial").to_str().unwrap()]));
    assert_eq!(bounds(&new, 0), (37, 100));
    assert_eq!(json_lines(&new.run(["consumer", "list", "--json"])), [] as [Value; 0]);
}

#[test]
fn retention_does_not_overtake_a_backup() {
    let site = Site::new();
    let node = Node::start(&site.path("old"), &["--partitions=8", "--retain-bytes=1K"]);
    (0..7).for_each(|partition| append(&node, partition, 1));
    let is_over = AtomicBool::new(false);
    let backups = std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..10_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                append(&node, 7, 100);
            }
        });
        wait_until(|| bounds(&node, 7).0 > 0, "it is trimmed");
        let to = |name| format!("--to={}", site.path(name).display());
        let backups = ["a", "b", "c"].map(|name| node.run(["backup", "create", &to(name)]));
        is_over.store(true, Ordering::Relaxed);
        backups
    });
    assert!(backups.iter().all(|backup| backup.status.success()), "{backups:?}");
    assert_eq!(json_lines(&node.run(["consumer", "list", "--json"])), [] as [Value; 0]);
}

#[test]
fn a_backup_goes_to_s3_and_comes_back() {
    let site = Site::new();
    let server = S3Server::start().unwrap();
    let url = "s3://backups/monday";
    server.create_bucket("backups").unwrap();
    let run = |node: &Node, args: &[&str]| {
        let mut program = Command::new(WALTZ);
        program.envs(server.variables()).env("WALTZ_SERVER", &node.address);
        program.current_dir(site.path("")).args(args).output().unwrap()
    };
    let old = site.plain("old");
    let new = site.plain("new");
    append(&old, 0, 10);
    done(run(&old, &["backup", "create", "--to", url]));
    assert!(!site.path("s3:").exists());
    assert_fails(&run(&old, &["backup", "create", "--to", url]), 1, "is not empty");
    done(run(&old, &["backup", "verify", url]));
    done(run(&new, &["restore", url]));
    assert_eq!(log(&new, 0), log(&old, 0));
}
