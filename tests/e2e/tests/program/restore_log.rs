//! Tests the restore of one log into a running cluster.

use waltz_client::operator::{CopyStep, OperatorRequest};
use waltz_client::{Client, ClientConfig, NoDatabase};

use super::archive_follow::{append, log};
use super::restore::{Site, assert_refuses_appends, done, identity, now, order, orders};
use super::support::{assert_fails, json_lines, stdout, wait_until, waltz};

#[test]
fn a_deleted_log_comes_back_with_its_settings_and_consumers_and_old_marks_stay_valid() {
    let site = Site::new();
    let node = site.archiving("node");
    let archive = site.archive("node");
    done(node.run(["admin", "log", "create", "orders", "--partitions=2", "--retain-age=30d"]));
    order(&node, "orders", "first");
    done(node.run([
        "consumer",
        "set",
        "--log=orders",
        "--partition=1",
        "--name=audit",
        "--applied=0",
    ]));
    order(&node, "orders", "second");
    site.until_whole("node", 2);
    let restore = ["restore", &archive, "--log=orders"];
    let original = identity(&archive);
    assert_fails(&node.run(restore), 1, "the cluster has a log orders");
    assert_fails(&node.run(["restore", &archive, "--log=order"]), 1, "has no log order;");

    order(&node, "orders", "the last one");
    let deleted = orders(&node, "orders");
    done(node.run(["admin", "log", "delete", "orders", "--yes"]));
    assert!(
        stdout(&done(node.run(restore)))
            .contains("3 transactions copied: log orders takes appends")
    );
    assert_eq!(orders(&node, "orders"), deleted, "with ids and times");
    let described = json_lines(&node.run(["admin", "log", "describe", "orders", "--json"]));
    assert_eq!(described[0]["retain_seconds"].as_f64(), Some(30.0 * 86_400.0));
    let consumers = json_lines(&node.run(["consumer", "list", "--log=orders", "--json"]));
    assert!(
        consumers.iter().any(|one| one["name"] == "audit" && one["applied"] == 0),
        "{consumers:?}"
    );

    let append_at = |mark: u64| {
        node.run([
            "append",
            "--log=orders",
            "--partition=1",
            "--write-lock=order:7",
            "--data=x",
            &format!("--at={mark}@{original}"),
        ])
    };
    assert_eq!(append_at(1).status.code(), Some(3), "the lock was changed after that mark");
    done(append_at(2));
    assert_fails(&append_at(3), 1, &format!("log {original} forked after 2"));
    let read =
        node.run(["feed", "--log=orders", "--partition=1", &format!("--after=3@{original}")]);
    assert_fails(&read, 1, "The mark is beyond the fork");

    // The restored log does not depend on the objects of the deleted one.
    site.until_whole("node", 4);
    assert!(
        stdout(&done(waltz(["archive", "prune", &archive, "--grace=0s", "--yes"])))
            .contains("removed")
    );
    done(waltz(["archive", "verify", &archive]));
    let other = site.plain("other");
    done(other.run(["restore", &archive]));
    assert_eq!(orders(&other, "orders"), orders(&node, "orders"));
}

#[test]
fn an_earlier_state_stands_beside_its_log_and_pruning_it_spares_that_log() {
    let site = Site::new();
    let node = site.archiving("node");
    let archive = site.archive("node");
    append(&node, 0, 10);
    site.until_whole("node", 10);
    let before = now();
    let good = log(&node, 0);
    append(&node, 0, 5);
    site.until_whole("node", 15);
    assert_fails(&node.run(["restore", &archive, "--log=default"]), 1, "under another name");
    done(node.run(["restore", &archive, "--log=default", "--as=good", &before]));
    assert_eq!(
        json_lines(&node.run(["feed", "--log=good", "--partition=0", "--data", "--json"])),
        good
    );
    site.until_whole("node", 25);
    done(node.run(["admin", "log", "delete", "good", "--yes"]));
    site.until_whole("node", 15);
    assert!(
        stdout(&done(waltz(["archive", "prune", &archive, "--grace=0s", "--yes"])))
            .contains("log good")
    );
    done(waltz(["archive", "verify", &archive]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partly_restored_log_takes_no_appends_and_can_only_be_deleted() {
    let site = Site::new();
    let node = site.archiving("node");
    let name = "restoring~x";
    append(&node, 0, 1);
    let client =
        Client::connect(ClientConfig::new([&node.address]), NoDatabase::newest()).await.unwrap();
    let step = CopyStep::Stage { name: name.to_owned(), partitions: 1 };
    client.operate(OperatorRequest::Copy { step }).await.unwrap();
    wait_until(
        || node.run(["feed", "--log", name, "--partition=0"]).status.success(),
        "it is served",
    );
    assert_refuses_appends(&node, name, "takes no appends");
    assert_fails(
        &node.run(["admin", "log", "alter", name, "--rename=orders"]),
        1,
        "only partly restored",
    );
    append(&node, 0, 1);
    site.until_whole("node", 2);
    assert_eq!(
        json_lines(&waltz(["backup", "verify", &site.archive("node"), "--json"]))[0]["logs"],
        1
    );
    done(node.run(["admin", "log", "delete", name, "--yes"]));
}
