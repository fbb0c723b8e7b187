//! Tests what the commands do with a log of entities.

use serde_json::json;
use waltz_client::{Client, ClientConfig, Entity, NoDatabase};

use super::restore::{Site, done};
use super::support::{Node, assert_fails, json_lines, stdout};

#[derive(Clone, Default)]
pub(crate) struct Counter(pub(crate) i64);

impl Entity for Counter {
    const KIND: &str = "counter";
    type Change = i64;

    fn apply(&mut self, change: &i64) {
        self.0 += change;
    }
}

/// Starts a node whose transaction 1 has two changes.
async fn node_with_entity(site: &Site) -> Node {
    let node = Node::start(&site.path("old"), &["--partitions=1"]);
    let config = ClientConfig::new([node.address.as_str()]);
    let client = Client::connect(config, NoDatabase::newest()).await.unwrap();
    client.entities::<Counter>(1).decide("a", |_| Ok::<_, ()>((vec![5, -2], ()))).await.unwrap();
    client.close().await;
    node
}

#[tokio::test]
async fn a_feed_shows_the_records_of_a_batch() {
    let site = Site::new();
    let node = node_with_entity(&site).await;
    let text = stdout(&done(node.run(["feed", "--partition=0", "--data"])));
    assert!(
        text.contains("[counter key.0=a]  batch of 2 | counter=a: 5 | counter=a: -2\n"),
        "{text}"
    );
    let row = json_lines(&done(node.run(["feed", "--partition=0", "--data", "--json"]))).remove(1);
    let entity = json!({ "kind": "counter", "key": "a" });
    assert_eq!(
        row["records"],
        json!([
            { "header": 0, "data": "5", "entity": entity },
            { "header": 0, "data": "-2", "entity": entity },
        ])
    );
    assert!(row["data"].as_str().unwrap().starts_with("WBAT"), "{row}");
}

#[tokio::test]
async fn entities_are_trimmed_only_by_force_even_after_a_restore() {
    let site = Site::new();
    let old = node_with_entity(&site).await;
    let new = site.plain("new");
    let backup = site.path("backup");
    done(old.run(["backup", "create", "--to", backup.to_str().unwrap()]));
    done(new.run(["restore", backup.to_str().unwrap()]));
    for node in [old, new] {
        let refused = node.run(["admin", "partition", "trim", "--partition=0", "--to=1", "--yes"]);
        assert_fails(&refused, 1, "stores entities");
        done(node.run([
            "admin",
            "partition",
            "trim",
            "--partition=0",
            "--to=1",
            "--yes",
            "--force",
        ]));
    }
}
