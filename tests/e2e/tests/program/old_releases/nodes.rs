//! Tests the data directories: transactions, locks, consumers, request names and retention holds.

use serde_json::{Value, json};
use waltz_client::{AppendRequest, PartitionId, RequestName, TransactionId};

use super::sample::{
    OLDEST, Sample, append, client_of, feed, finish_upgrade, for_each_sample, until,
};
use crate::http::asking::{ask, get, post};
use crate::restore::{assert_refuses_appends, done};
use crate::support::{Node, json_lines, waltz};

/// The positions of all consumers but the archive, which moves by itself.
fn positions(listed: Vec<Value>) -> Vec<[Value; 3]> {
    let others = listed.into_iter().filter(|it| it["name"] != "archive");
    others.map(|it| ["partition", "name", "applied"].map(|field| it[field].clone())).collect()
}

fn assert_is_unchanged(sample: &Sample, node: &Node) {
    sample.assert_served_by(node);
    for log in ["default", "jobs", "people", "accounts"] {
        let listed = json_lines(&done(node.run(["consumer", "list", "--log", log, "--json"])));
        assert_eq!(positions(listed), positions(sample.json(&format!("consumers/{log}"))));
    }
    let described = done(node.run(["admin", "partition", "describe", "--partition=0", "--json"]));
    assert_eq!(json_lines(&described)[0]["start"], 9, "the archive has served what was trimmed");
}

#[test]
fn a_node_has_its_transactions_before_and_after_the_upgrade_and_takes_appends() {
    for_each_sample(OLDEST, async |sample| {
        let mut node = sample.start(&[]);
        assert_is_unchanged(sample, &node);
        finish_upgrade(&node);
        node.kill();

        let mut node = sample.start(&[]);
        assert_is_unchanged(sample, &node);
        let deposit = |at| {
            node.run(["append", "--partition=0", "--write-lock=account:3", at, "--data=today"])
        };
        assert_eq!(deposit("--at=19").status.code(), Some(3), "transaction 20 has this lock");
        done(deposit("--at=20"));
        let today = feed(&node, "default", 0).pop().unwrap();
        assert_eq!((&today["id"], &today["data"]), (&json!(23), &json!("today")));
        assert_eq!(node.stop(), Some(0));
        done(waltz(["disk", "verify", &sample.argument("node")]));
    });
}

#[test]
fn a_killed_cluster_repairs_its_lagging_replica() {
    for_each_sample(OLDEST, async |sample| {
        let first = Node::start(&sample.path("cluster/node-1"), &[]);
        let [_second, third] = ["2", "3"].map(|number| {
            let flags = ["--node", number, "--coordinator", &first.address];
            Node::start(&sample.path(&format!("cluster/node-{number}")), &flags)
        });
        append(&third, "default");
        finish_upgrade(&first);
        let mut transactions = feed(&third, "default", 0);
        assert_eq!(transactions.pop().unwrap()["data"], "today");
        assert_eq!(transactions, sample.json("cluster/feed"));
        until(async || {
            let status = json_lines(&first.run(["status", "--json"])).pop().unwrap_or_default();
            let replicas = status["partitions"][0]["replicas"].as_array();
            replicas.is_some_and(|all| all.iter().filter(|it| it["last"] == 20).count() == 3)
        })
        .await;
    });
}

#[test]
fn named_requests_are_not_appended_again() {
    for_each_sample(OLDEST, async |sample| {
        let node = sample.start(&["--http=127.0.0.1:0"]);
        let http = node.http.as_deref().unwrap();
        let stored = sample.json("feeds/default.1");
        let id_of = |data: &str| {
            stored.iter().find(|it| it["data"] == data).unwrap()["id"].as_u64().unwrap()
        };
        let assert_repeated = |answer: Value, data: &str| {
            assert_eq!((&answer["repeated"], &answer["id"]), (&json!(true), &json!(id_of(data))));
        };

        let client = client_of(&node, "default").await;
        let (request, name) = (AppendRequest::new("named in Rust"), RequestName::new("order-17"));
        let once = client.append_once(PartitionId(1), request, name, None).await.unwrap();
        assert_eq!((once.is_repeated, once.id), (true, TransactionId(id_of("named in Rust"))));

        // The releases up to 0.1.5 read this name as a mark and a key.
        let with_mark = json!({ "request": "0.9f3c2ab1", "data": "named with a mark" });
        assert_repeated(post(http, 1, &with_mark).json(), "named with a mark");
        let found = get(http, "/v1/partitions/1/requests?name=0.9f3c2ab1").of_status(200);
        assert_eq!(found["id"], id_of("named with a mark"));

        if sample.release >= [0, 1, 4] {
            let headers = [("Content-Type", "application/json"), ("Idempotency-Key", "payment-7")];
            let body = br#"{"data": "named in a header"}"#;
            let answer = ask(http, "POST /v1/partitions/1/transactions", &headers, body);
            assert_repeated(answer.json(), "named in a header");
        }
        assert_eq!(feed(&node, "default", 1), stored);
    });
}

#[test]
fn an_interrupted_deletion_stops_appends_until_it_is_cancelled() {
    for_each_sample([0, 1, 4], async |sample| {
        let mut node = sample.start(&[]);
        assert_refuses_appends(&node, "doomed", "delet");
        finish_upgrade(&node);
        node.kill();

        let node = sample.start(&[]);
        assert_refuses_appends(&node, "doomed", "delet");
        assert_eq!(feed(&node, "doomed", 0), sample.json("doomed-feed"));
        done(node.run(["admin", "log", "delete", "doomed", "--cancel"]));
        let append = ["append", "--log=doomed", "--partition=0", "--data=today"];
        until(async || node.run(append).status.success()).await;
    });
}

#[test]
fn an_interrupted_deletion_can_be_finished() {
    for_each_sample([0, 1, 4], async |sample| {
        let node = sample.start(&[]);
        done(node.run(["admin", "log", "delete", "doomed", "--yes"]));
        done(node.run(["restore", &sample.argument("archive"), "--log=doomed", "--as=again"]));
        assert_eq!(feed(&node, "again", 0), sample.json("doomed-feed"));
    });
}
