//! Tests that entities, timers and erasures survive recoveries and restores.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use waltz_client::erasure::{KeyStore, VaultError};
use waltz_client::workers::{Timer, WorkerOptions};
use waltz_client::{CallbackError, Client, ClientConfig, FeedError, NoDatabase, PartitionId};

use super::archive_follow::{append, bounds, wait_until};
use super::entities::Counter;
use super::restore::{Site, done};
use super::support::{Node, assert_fails, json_lines};

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Clone, Default)]
struct Keys(Arc<Mutex<BTreeMap<String, String>>>);

impl Keys {
    fn backup(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().unwrap().clone())))
    }
}

impl KeyStore for Keys {
    async fn get(&self, name: &str) -> Result<Option<String>, CallbackError> {
        Ok(self.0.lock().unwrap().get(name).cloned())
    }

    async fn insert(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.0.lock().unwrap().entry(name.to_owned()).or_insert_with(|| value.to_owned());
        Ok(())
    }

    async fn update(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.0.lock().unwrap().insert(name.to_owned(), value.to_owned());
        Ok(())
    }
}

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
    let (old, new, backup) = (site.plain("old"), site.plain("new"), site.path("backup"));
    let (client, keys) = (connect(&old, "default").await, Keys::default());
    let vault = client.vault(keys.clone());
    let erased = vault.encrypt("c17", "17@example.com").await.unwrap();
    let kept = vault.encrypt("c18", "18@example.com").await.unwrap();
    let stale = keys.backup();
    vault.erase("c17").await.unwrap();
    append(&old, 0, 5);
    assert_eq!(vault.replay().await.unwrap().count(), 6);
    done(old.run(["admin", "partition", "trim", "--partition=0", "--to=3", "--yes"]));
    wait_until(|| bounds(&old, 0).0 == 4, "the erasure is trimmed");
    done(old.run(["backup", "create", "--to", backup.to_str().unwrap()]));
    done(new.run(["restore", backup.to_str().unwrap()]));
    // This store's position is beyond the point at which the restored log forks.
    vault.erase("c19").await.unwrap();
    vault.replay().await.unwrap();

    let restored = connect(&new, "default").await;
    for client in [&client, &restored] {
        let refused = client.vault(stale.clone()).decrypt(&erased).await;
        assert!(
            matches!(refused, Err(VaultError::Replay(FeedError::Trimmed { .. }))),
            "{refused:?}"
        );
    }
    let vault = restored.vault(keys);
    assert_eq!(vault.decrypt(&erased).await.unwrap(), None);
    assert_eq!(vault.decrypt(&kept).await.unwrap().unwrap(), b"18@example.com");
}
