//! Tests that entities, timers and erasures survive recoveries and restores.

use std::path::Path;
use std::time::Duration;

use futures_util::future::try_join_all;
use waltz_client::workers::{Timer, WorkerOptions};
use waltz_client::{AppendRequest, Client, ClientConfig, NoDatabase, PartitionId};

use super::archive_follow::{append, bounds};
use super::entities::Counter;
use super::keys::Keys;
use super::restore::{Site, done, now};
use super::support::{Node, assert_fails, json_lines, wait_until, waltz};

const HOUR: Duration = Duration::from_secs(3600);

async fn connect(node: &Node, log: &str) -> Client {
    let config = ClientConfig::new([node.address.as_str()]).log(log);
    Client::connect(config, NoDatabase::newest()).await.unwrap()
}

/// The partition and name of each consumer of a log.
fn consumers(node: &Node, log: &str) -> Vec<String> {
    let lines = json_lines(&done(node.run(["consumer", "list", "--log", log, "--json"])));
    let named = |line: &serde_json::Value| {
        format!("{} {}", line["partition"], line["name"].as_str().unwrap())
    };
    lines.iter().map(named).collect()
}

fn lose_the_metadata(node: &Node) {
    done(node.run(["admin", "cluster", "delete", "--yes"]));
    done(node.run(["recover", "--apply", "--yes"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn holds_come_back_from_the_log_although_no_service_runs() {
    let site = Site::new();
    let node = site.plain("node");
    done(node.run(["admin", "log", "create", "shop", "--partitions=3"]));
    let client = connect(&node, "shop").await;
    client.entities::<Counter>(2).decide("a", |_| Ok::<_, ()>((vec![5], ()))).await.unwrap();
    client.worker(WorkerOptions::new("mail").event("ordered")).await.unwrap().close().await;
    client.append(PartitionId(2), Timer::new("expire", "17").after(HOUR, "")).await.unwrap();
    client.vault(Keys::default()).erase("c17").await.unwrap();
    client.close().await;

    lose_the_metadata(&node);
    assert_eq!(consumers(&node, "shop"), [""; 0]);
    done(node.run(["admin", "log", "confirm", "shop"]));
    let expected = [
        "0 __waltz.entities",
        "0 erasures",
        "0 worker-state.mail",
        "1 __waltz.entities",
        "1 worker-state.mail",
        "2 worker-state.expire",
        "2 worker-state.mail",
    ];
    assert_eq!(consumers(&node, "shop"), expected);
    done(node.run(["admin", "log", "confirm", "default"]));
    assert_eq!(consumers(&node, "default"), [""; 0]);

    lose_the_metadata(&node);
    let trim = ["admin", "partition", "trim", "--log=shop", "--partition=0", "--to=1", "--yes"];
    assert_fails(&node.run(trim), 1, "stores entities");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_log_refuses_a_key_store_that_has_missed_a_trimmed_erasure() {
    let site = Site::new();
    let old = site.plain("old");
    let new = site.plain("new");
    let backup = site.path("backup");
    let client = connect(&old, "default").await;
    let keys = Keys::default();
    let vault = client.vault(keys.clone());
    let erased = vault.encrypt("c17", "17@example.com").await.unwrap();
    let kept = vault.encrypt("c18", "18@example.com").await.unwrap();
    let stale = keys.backup();
    vault.erase("c17").await.unwrap();
    append(&old, 0, 5);
    assert_eq!(vault.replay().await.unwrap().count(), 6);
    done(old.run(["admin", "partition", "trim", "--partition=0", "--to=3", "--yes", "--force"]));
    wait_until(|| bounds(&old, 0).0 == 4, "the erasure is trimmed");
    done(old.run(["backup", "create", "--to", backup.to_str().unwrap()]));
    done(new.run(["restore", backup.to_str().unwrap()]));
    // This store's position is beyond the point at which the restored log forks.
    vault.erase("c19").await.unwrap();
    vault.replay().await.unwrap();

    let restored = connect(&new, "default").await;
    for client in [&client, &restored] {
        let refused = client.vault(stale.clone()).decrypt(&erased).await;
        assert!(refused.unwrap_err().to_string().contains("trimmed"));
    }
    let vault = restored.vault(keys);
    assert_eq!(vault.decrypt(&erased).await.unwrap(), None);
    assert_eq!(vault.decrypt(&kept).await.unwrap().unwrap(), b"18@example.com");
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_logs_keep_their_scopes_and_one_that_has_lost_its_origin_is_refused() {
    let site = Site::new();
    let old = site.plain("old");
    let new = site.plain("new");
    let backup = site.path("backup");
    done(old.run(["admin", "log", "create", "shop", "--partitions=1"]));
    let keys = Keys::default();
    let vault = async |node: &Node, log: &str| connect(node, log).await.vault(keys.clone());
    let of_first = vault(&old, "shop").await.encrypt("17", "first").await.unwrap();
    let of_second = vault(&old, "default").await.encrypt("17", "second").await.unwrap();
    done(old.run(["backup", "create", "--to", backup.to_str().unwrap()]));
    done(new.run(["restore", backup.to_str().unwrap()]));
    let unused_since_the_restore = keys.backup();
    vault(&new, "default").await.replay().await.unwrap();
    assert_eq!(vault(&new, "shop").await.decrypt(&of_first).await.unwrap().unwrap(), b"first");
    vault(&new, "shop").await.erase("17").await.unwrap();

    lose_the_metadata(&new);
    let client = connect(&new, "default").await;
    // In a new scope, this erasure would return without destroying the key.
    let unsure = client.vault(unused_since_the_restore.clone());
    let advice = unsure.erase("17").await.unwrap_err().to_string();
    assert!(advice.contains("can't tell whether this log is a copy"), "{advice}");
    let entry = advice.split('`').find(|part| part.starts_with("log.")).unwrap();
    let scope = of_second.split('.').nth(1).unwrap();
    unused_since_the_restore.0.lock().unwrap().insert(entry.to_owned(), scope.to_owned());
    for keys in [unused_since_the_restore, keys.clone()] {
        assert_eq!(client.vault(keys).decrypt(&of_second).await.unwrap().unwrap(), b"second");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_store_without_its_position_is_refused_if_it_may_have_missed_an_erasure() {
    let site = Site::new();
    let node = site.plain("node");
    let trim = |to: u64| {
        done(node.run([
            "admin",
            "partition",
            "trim",
            "--partition=0",
            &format!("--to={to}"),
            "--yes",
            "--force",
        ]));
        wait_until(|| bounds(&node, 0).0 == to + 1, "it is trimmed");
    };
    let client = connect(&node, "default").await;
    let keys = Keys::default();
    let vault = client.vault(keys.clone());
    append(&node, 0, 2);
    trim(0);
    // A store that has only blinded has no position yet, and no key that could be erased.
    vault.blind("17@example.com").await.unwrap();
    let erased = vault.encrypt("c17", "17@example.com").await.unwrap();
    let stale = keys.backup();
    vault.erase("c17").await.unwrap();
    let changed = |keys: &Keys, removed: &[&str], position: Option<&str>| {
        let keys = keys.backup();
        let mut entries = keys.0.lock().unwrap();
        entries.retain(|name, _| !removed.contains(&name.as_str()));
        entries.extend(position.map(|text| ("replayed".to_owned(), text.to_owned())));
        drop(entries);
        client.vault(keys)
    };
    append(&node, 0, 2);
    trim(3);

    let refusals = [
        changed(&stale, &[], Some("garbage")).decrypt(&erased).await.map(drop),
        changed(&stale, &["replayed"], None).encrypt("c18", "").await.map(drop),
        changed(&stale, &["replayed"], None).replay().await.map(drop),
        // Version 0.1.2 has written this store.
        changed(&stale, &["replayed", "in-use"], None).decrypt(&erased).await.map(drop),
    ];
    for refusal in refusals {
        assert!(refusal.unwrap_err().to_string().contains("missing or unreadable"));
    }
    assert_eq!(changed(&keys, &[], Some("trusted")).decrypt(&erased).await.unwrap(), None);
}

async fn add_five(client: &Client) {
    client.entities::<Counter>(1).decide("a", |_| Ok::<_, ()>((vec![5], ()))).await.unwrap();
}

async fn count(node: &Node, log: &str) -> i64 {
    connect(node, log).await.entities::<Counter>(1).read("a", |counter| counter.0).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_points_of_an_unconfirmed_log_have_its_holds() {
    let site = Site::new();
    let node = site.archiving_with("node", &["--archive-batch-for=0s"]);
    let archive = site.archive("node");
    add_five(&connect(&node, "default").await).await;
    site.until_whole("node", 2);
    append(&node, 0, 200);
    wait_until(|| bounds(&node, 0).0 >= 2, "the entity is only in the archive");

    lose_the_metadata(&node);
    append(&node, 0, 1);
    site.until_whole("node", 203);
    done(waltz([
        "archive",
        "expire",
        &archive,
        &now().replace("--at", "--before"),
        "--log=default",
        "--yes",
    ]));
    let new = site.archiving("new");
    site.until_whole("new", 0);
    done(new.run(["restore", &archive]));
    assert!(consumers(&new, "default").contains(&"0 __waltz.entities".to_owned()));
    assert_eq!((count(&node, "default").await, count(&new, "default").await), (5, 5));
}

/// Starts a node that only reads its archive. A command has put an entity of the log `shop` there, and more
/// transactions than a server searches without an index.
async fn node_with_archived_entity(site: &Site) -> Node {
    let archive = site.archive("node");
    let node = Node::start(&site.path("node"), &["--partitions=1", "--archive", &archive]);
    done(node.run(["admin", "log", "create", "shop", "--partitions=1"]));
    let client = connect(&node, "shop").await;
    add_five(&client).await;
    try_join_all((0..5000).map(|_| client.append(PartitionId(0), AppendRequest::new(""))))
        .await
        .unwrap();
    client.close().await;
    done(node.run(["archive", "follow", &archive, "--log=shop", "--once"]));
    let trim = ["admin", "partition", "trim", "--log=shop", "--partition=0", "--to=5000", "--yes"];
    wait_until(|| node.run(trim).status.success(), "the server knows what is archived");
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_an_unconfirmed_log_has_the_holds_that_only_its_archive_shows() {
    let site = Site::new();
    let node = node_with_archived_entity(&site).await;
    let new = site.plain("new");
    let backup = site.path("backup");
    lose_the_metadata(&node);
    done(node.run(["backup", "create", "--to", backup.to_str().unwrap()]));
    done(new.run(["restore", backup.to_str().unwrap()]));
    assert_eq!(consumers(&new, "shop"), ["0 __waltz.entities"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_indexes_the_archive_of_a_command_once_it_has_had_to_scan_it() {
    let site = Site::new();
    let node = node_with_archived_entity(&site).await;
    let archive = site.archive("node");
    assert_eq!(count(&node, "shop").await, 5);
    wait_until(|| Path::new(&archive).join("index").exists(), "the archive gets an index");
    assert_eq!(count(&node, "shop").await, 5);
    done(waltz(["archive", "verify", &archive]));
}
