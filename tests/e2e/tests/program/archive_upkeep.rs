//! Tests expiring and moving an archive, and the confirmation prompt and checks before a takeover.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use super::archive_follow::{append, bounds, log};
use super::restore::{Follower, Site, assert_refuses_appends, done, identity, now};
use super::support::{Node, WALTZ, assert_fails, json_lines, stdout, wait_until, waltz};

#[test]
fn old_restore_points_expire_and_only_named_logs_lose_what_nobody_needs() {
    let site = Site::new();
    let node = site.archiving_with("node", &["--archive-batch-for=0s"]);
    let archive = site.archive("node");
    let times = [1, 2, 3, 4].map(|round| {
        append(&node, 0, 10);
        site.until_whole("node", 10 * round);
        now()
    });
    done(node.run(["consumer", "set", "--partition=0", "--name=audit", "--applied=9"]));
    // A Kafka group without a hold delays neither the trim nor the expiry.
    done(node.run(["consumer", "set", "--partition=0", "--name=__waltz.kafka.g", "--applied=2"]));
    done(node.run(["admin", "partition", "trim", "--partition=0", "--to=19", "--yes"]));
    wait_until(|| bounds(&node, 0).0 >= 20, "it is trimmed");
    append(&node, 0, 1);
    site.until_whole("node", 41);
    let before = times[2].replace("--at", "--before");
    let all = log(&node, 0);
    let first =
        || json_lines(&done(waltz(["archive", "verify", &archive, "--json"])))[0]["first"].clone();

    assert_fails(
        &waltz(["archive", "expire", &archive, &before, "--log=typo", "--yes"]),
        1,
        "has no log typo",
    );
    done(waltz(["archive", "expire", &archive, &before, "--log=*"]));
    done(waltz(["archive", "expire", &archive, &before, "--yes"]));
    assert_eq!(first(), 0);
    done(waltz(["archive", "expire", &archive, &before, "--log=default", "--yes"]));
    assert_eq!(first(), 10, "the consumer has applied no more");

    let new = site.plain("new");
    assert_fails(&new.run(["restore", &archive, &times[1]]), 1, "has nothing that old");
    assert_fails(
        &new.run(["restore", &archive, &times[3]]),
        0,
        "without its first 10 transactions",
    );
    assert_eq!(
        json_lines(&new.run(["feed", "--partition=0", "--after=9", "--data", "--json"])),
        all[10..40]
    );

    let folder = format!("{archive}/partition-0/creation-{}", identity(&archive));
    fs::remove_file(fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).min().unwrap())
        .unwrap();
    assert_fails(&waltz(["archive", "verify", &archive]), 1, "transactions 10 to");
}

#[test]
fn an_archive_moves_while_its_cluster_runs_and_the_old_place_is_refused() {
    let site = Site::new();
    let node = site.archiving("node");
    let old = site.archive("node");
    let new = site.archive("new");
    append(&node, 0, 200);
    site.until_whole("node", 200);
    assert_fails(&waltz(["archive", "move", &old, "--to", &old]), 1, "is not empty");
    let inside = format!("{old}/inside");
    fs::create_dir(&inside).unwrap();
    assert_fails(&waltz(["archive", "move", &old, "--to", &inside]), 1, "is inside");
    for _ in 0..2 {
        done(waltz(["archive", "move", &old, "--to", &new]));
    }
    assert_fails(&waltz(["archive", "expire", &old, "--before=1s", "--yes"]), 1, "has moved to");
    assert_fails(&waltz(["archive", "prune", &old, "--yes"]), 1, "has moved to");
    let verify = |node: &Node| node.run(["admin", "cluster", "verify", "--archive", &new]);
    let early = verify(&node);
    assert!(!early.status.success() && stdout(&early).contains("restart the nodes"), "{early:?}");
    append(&node, 0, 100);
    wait_until(
        || fs::read_to_string(site.path("node.log")).unwrap().contains("has moved to"),
        "the node says why",
    );
    let other = site.plain("other");
    assert_fails(&other.run(["restore", &old]), 1, "has moved to");
    assert_fails(
        &node.run([
            "admin",
            "partition",
            "trim",
            "--partition=0",
            "--to=299",
            "--archive",
            &old,
            "--yes",
        ]),
        1,
        "has moved to",
    );

    drop(node);
    fs::remove_dir_all(old).unwrap();
    let node = Node::start(
        &site.path("node"),
        &["--archive", &new, "--archive-keep=1K", "--archive-lag=200ms"],
    );
    site.until_whole("new", 300);
    done(waltz(["archive", "verify", &new]));
    done(verify(&node));
    done(other.run(["restore", &new]));
    assert_eq!(log(&other, 0), log(&node, 0));
}

#[test]
fn a_takeover_asks_at_a_terminal_and_seals_only_the_cluster_that_writes_the_archive() {
    let site = Site::new();
    let old = site.archiving("old");
    let new = site.plain("new");
    let bystander = site.plain("bystander");
    let archive = site.archive("old");
    append(&old, 0, 5);
    site.until_whole("old", 5);
    let take_over = |original: &Node| {
        new.run(["restore", &archive, "--take-over", "--yes", "--stop-original", &original.address])
    };
    assert_fails(&take_over(&bystander), 1, "does not write");
    append(&bystander, 0, 1);

    let command = format!("'{WALTZ}' restore '{archive}' --take-over --server {}", new.address);
    let mut terminal = Command::new("script")
        .args(["-qec", &command, "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut keyboard = terminal.stdin.take().unwrap();
    keyboard.write_all(b"no\n").unwrap();
    let screen = stdout(&terminal.wait_with_output().unwrap());
    assert!(screen.contains("Take over?") && screen.contains("nothing was changed"), "{screen}");

    append(&old, 0, 5);
    done(take_over(&old));
    assert_eq!((log(&new, 0).len(), log(&new, 0)), (10, log(&old, 0)));
    drop(old);
    let old = site.archiving("old");
    assert_refuses_appends(&old, "default", "the cluster is sealed");
    done(old.run(["admin", "cluster", "seal", "--undo", "--yes"]));
    append(&old, 0, 1);
}

#[test]
fn a_planned_takeover_carries_over_the_last_marks_of_consumers_and_kafka_groups() {
    let site = Site::new();
    // Restore points are a second apart, so the last one lacks the last marks.
    let archive = site.archive("old");
    let flags = ["--partitions=1", "--archive", &archive, "--archive-keep=all", "--archive-lag=8s"];
    let old = Node::start(&site.path("old"), &flags);
    let new = site.plain("new");
    let set = |name: &str, applied: &str| {
        done(old.run([
            "consumer",
            "set",
            "--partition=0",
            "--name",
            name,
            "--applied",
            applied,
            "--back",
        ]));
    };
    append(&old, 0, 30);
    for name in ["audit", "search", "rebuilt", "__waltz.kafka.g"] {
        set(name, "9");
    }
    site.until_whole("old", 30);
    set("audit", "29");
    set("search", "4");
    set("rebuilt", "none");
    set("__waltz.kafka.g", "29");
    done(new.run(["restore", &archive, "--take-over", "--yes", "--stop-original", &old.address]));
    let consumers = json_lines(&new.run(["consumer", "list", "--json"]));
    let marks: Vec<_> = consumers
        .iter()
        .map(|one| format!("{} {}", one["name"].as_str().unwrap(), one["applied"]))
        .collect();
    assert_eq!(marks, ["__waltz.kafka.g 29", "audit 29", "rebuilt null", "search 4"]);
}

#[test]
fn a_follower_behind_an_expiry_takes_over_with_what_it_can_continue() {
    let site = Site::new();
    let old = site.archiving_with("old", &["--archive-batch-for=0s"]);
    let archive = site.archive("old");
    done(old.run(["admin", "log", "create", "drafts", "--partitions=1"]));
    let [far_behind, just_behind] = [("far", 10), ("near", 20)].map(|(name, end)| {
        append(&old, 0, 10);
        site.until_whole("old", end);
        let new = site.plain(name);
        let _follower = Follower::start(&new, &archive);
        wait_until(|| log(&new, 0).len() as u64 == end, "it has followed");
        new
    });
    done(old.run(["admin", "log", "delete", "drafts", "--yes"]));
    append(&old, 0, 10);
    site.until_whole("old", 30);
    done(old.run(["admin", "partition", "trim", "--partition=0", "--to=19", "--yes"]));
    wait_until(|| bounds(&old, 0).0 >= 20, "it is trimmed");
    let before = now().replace("--at", "--before");
    append(&old, 0, 1);
    site.until_whole("old", 31);
    let all = log(&old, 0);
    drop(old);
    done(waltz(["archive", "expire", &archive, &before, "--log=*", "--yes"]));
    assert_eq!(json_lines(&waltz(["archive", "list", &archive, "--json"]))[0]["first"], 20);

    assert_fails(
        &far_behind.run(["restore", &archive, "--take-over", "--yes"]),
        1,
        "pass --accept-gap",
    );
    let taken_over = far_behind.run(["restore", &archive, "--take-over", "--yes", "--accept-gap"]);
    assert_fails(&taken_over, 0, "gets no later transactions");
    assert_eq!(log(&far_behind, 0), all[..10]);
    append(&far_behind, 0, 1);

    fs::remove_file(format!("{archive}/archive-successor")).unwrap();
    done(just_behind.run(["restore", &archive, "--take-over", "--yes"]));
    assert_eq!(log(&just_behind, 0), all);
}

#[test]
fn a_deletion_waits_for_the_archive_of_the_nodes_and_for_that_of_a_command() {
    let site = Site::new();
    let of_nodes = site.archive("old");
    let of_command = site.archive("command");
    let old = site.archiving("old");
    let plain = site.plain("plain");
    site.until_whole("old", 0);
    for node in [&old, &plain] {
        done(node.run(["admin", "log", "create", "orders", "--partitions=1"]));
    }
    let follow = ["archive", "follow", &of_command, "--log=orders", "--once"];
    done(plain.run(follow));
    let unmounted = site.path("unmounted");
    fs::rename(&of_nodes, &unmounted).unwrap();
    let delete =
        |timeout| ["admin", "log", "delete", "orders", "--yes", "--archive-timeout", timeout];
    for node in [&old, &plain] {
        done(node.run(["append", "--log=orders", "--partition=0", "--data=paid"]));
        assert_fails(&node.run(delete("200ms")), 1, "the archive lacks 1 transactions");
    }
    fs::rename(&unmounted, &of_nodes).unwrap();
    done(plain.run(follow));
    for node in [&old, &plain] {
        done(node.run(delete("2m")));
    }
}

#[test]
fn a_node_does_not_write_an_archive_whose_owner_another_cluster_has_become_first() {
    let site = Site::new();
    let node = site.archiving("node");
    site.until_whole("node", 0);
    drop(node);
    // If two clusters claim an empty archive at once, both record its id, and only one becomes the owner.
    fs::write(format!("{}/archive-owner", site.archive("node")), "rival\n").unwrap();
    let node = site.archiving("node");
    append(&node, 0, 1);
    let refusal = "belongs to another cluster, which is called \"rival\"";
    wait_until(
        || fs::read_to_string(site.path("node.log")).unwrap().contains(refusal),
        "the node says why",
    );
    assert_eq!(site.newest("node").unwrap().1, 0);
}
