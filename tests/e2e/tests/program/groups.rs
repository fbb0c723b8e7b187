//! Tests atomic groups, colliding keys and tags with the commands, over HTTP, and through backups and archives.

use serde_json::{Value, json};
use waltz_client::errors::AppendError;
use waltz_client::{
    AppendRequest, Client, ClientConfig, FeedOptions, LockKind, Mark, NoDatabase, PartitionId,
    Query, Tag,
};

use super::backup::unpacked_backup;
use super::http::asking::{ask, get, post};
use super::restore::{Site, done};
use super::support::{Node, assert_fails, json_lines, stdout};

const P: PartitionId = PartitionId(0);
/// Both have the same lock id.
const COLLIDING: [&str; 2] = ["account=grZmANE-wUM2K08uPi1M", "account=grZmNED-9576N8sU9hx7"];

fn rows_of(node: &Node, lock: &str) -> Vec<Value> {
    json_lines(&done(node.run(["feed", "--partition=0", "--json", "--lock", lock])))
}

#[test]
fn colliding_keys_and_request_names_stay_apart() {
    let site = Site::new();
    let node = Node::start(&site.path("data"), &["--http=0"]);
    let address = node.http.clone().unwrap();
    let [ada, bob] = COLLIDING;
    done(node.run(["append", "--partition=0", "--data=", "--tags", "--append-lock", ada]));
    assert!(stdout(&done(node.run(["feed", "--partition=0"]))).contains(&format!("[#{ada}]")));
    for (lock, count) in [(ada, 1), (bob, 0)] {
        assert_eq!(rows_of(&node, lock).len(), count);
        for route in ["transactions", "search"] {
            let page =
                get(&address, &format!("/v1/partitions/0/{route}?lock={lock}")).of_status(200);
            assert_eq!(page["transactions"].as_array().unwrap().len(), count, "{route}");
        }
    }
    assert_eq!(
        get(&address, "/v1/partitions/0/transactions/0").of_status(200)["locks"][0]["name"],
        ada
    );
    for repeated in [Value::Null, json!(true)] {
        for (id, name) in [(1, "none.EouLlUW-E3qcKLsh39t2"), (2, "none.EouLh0hW20Z--xWRo0o5")] {
            let appended = post(&address, 0, &json!({"request": name, "data": ""})).of_status(201);
            assert_eq!((&appended["id"], &appended["repeated"]), (&json!(id), &repeated));
        }
    }
    done(node.run([
        "append",
        "--partition=0",
        "--data=",
        "--tags",
        "--append-lock",
        ada,
        "--append-lock",
        bob,
    ]));
    let locks = &get(&address, "/v1/partitions/0/transactions/3").of_status(200)["locks"];
    assert_eq!([&locks[0]["name"], &locks[1]["name"]], [ada, bob]);
}

#[test]
fn an_atomic_request_appends_all_of_its_transactions_or_none() {
    let site = Site::new();
    let node = Node::start(&site.path("data"), &["--http=0"]);
    let address = node.http.clone().unwrap();
    let send = |name: &str, partition: u32| {
        let first = json!({"partition": 0, "request": name, "data": "placed"});
        let second = json!({"partition": partition, "at": "none", "write": ["order=17"], "tags": true, "data": "paid"});
        let body = json!({"atomic": true, "transactions": [first, second]}).to_string();
        ask(
            &address,
            "POST /v1/transactions",
            &[("Content-Type", "application/json")],
            body.as_bytes(),
        )
    };
    let fields = |name, field: &str| {
        let answer = send(name, 0).of_status(200);
        [0, 1].map(|index| answer["results"][index][field].clone())
    };
    assert_eq!(fields("a", "id"), [0, 1]);
    assert_eq!(fields("a", "repeated"), [true, true]);
    assert_eq!(fields("b", "status"), [409, 409]);
    send("c", 1).of_status(400);
    let page = get(&address, "/v1/partitions/0/transactions").of_status(200);
    let last = &page["transactions"][1];
    assert_eq!(
        [&page["newest"], &last["group"], &last["tags"]],
        [&json!("1"), &json!([0, 1]), &json!(["order=17"])]
    );
}

#[test]
fn a_group_that_is_repeated_with_other_members_gets_the_ids_of_its_first_attempt() {
    let site = Site::new();
    let node = Node::start(&site.path("data"), &["--http=0"]);
    let address = node.http.clone().unwrap();
    let ids_of = |name: &str, members: usize| {
        let mut transactions = vec![json!({"partition": 0, "data": "x"}); members];
        transactions[0]["request"] = json!(name);
        let body = json!({"atomic": true, "transactions": transactions}).to_string();
        let headers = [("Content-Type", "application/json")];
        let answer = ask(&address, "POST /v1/transactions", &headers, body.as_bytes());
        let results = answer.of_status(200)["results"].as_array().unwrap().clone();
        results.iter().map(|result| result["id"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(ids_of("three", 3), [0, 1, 2]);
    assert_eq!(ids_of("two", 2), [3, 4]);
    assert_eq!(ids_of("one", 1), [5]);
    assert_eq!(ids_of("two", 4), [3, 4]);
    assert_eq!(ids_of("three", 2), [0, 1, 2]);
    assert_eq!(ids_of("one", 2), [5]);
}

/// Each group is larger than a block of the archive, and two are larger than a batch of a restore.
#[tokio::test(flavor = "multi_thread")]
async fn backups_and_archives_keep_groups_whole() {
    let site = Site::new();
    let [archive, whole] = ["archive", "whole"].map(|name| site.path(name).display().to_string());
    std::fs::create_dir(&archive).unwrap();
    let old = Node::start(&site.path("old"), &["--partitions=1", "--archive", &archive]);
    let client = Client::connect(ClientConfig::new([old.address.as_str()]), NoDatabase::newest())
        .await
        .unwrap();
    let [ada, bob]: [Tag; 2] = COLLIDING.map(|text| text.parse().unwrap());
    let member = AppendRequest::new(vec![7; 70_000]).tag(LockKind::Write, &ada);
    let group = vec![member; 10].into_iter().reduce(AppendRequest::followed_by).unwrap();
    for _ in 0..4 {
        client.append(P, group.clone().at(client.end_of(P).await.unwrap())).await.unwrap();
    }

    let restored = site.plain("restored");
    let appended = site.plain("appended");
    done(old.run(["backup", "create", "--to", &whole]));
    done(restored.run(["restore", &whole]));
    let file = unpacked_backup("groups", &site.path(""));
    done(appended.run(["backup", "restore", "--partition=0", "--from", &file]));
    let trim = |to| {
        old.run(["admin", "partition", "trim", "--partition=0", "--yes", "--archive", &archive, to])
    };
    assert_fails(&trim("--to=35"), 1, "atomic group");
    done(trim("--to=39"));
    for node in [&old, &restored, &appended] {
        let rows = rows_of(node, ada.as_str());
        assert_eq!(
            (rows.len(), &rows[25]["group"], &rows[25]["tags"][0]),
            (40, &json!([20, 29]), &json!(ada.as_str()))
        );
        assert!(rows_of(node, bob.as_str()).is_empty());
    }

    let mut feed =
        client.feed_with(P, Mark::NONE, FeedOptions::new().credit_bytes(1000).until_now());
    let mut count = 0;
    while let Some(runs) = feed.next_runs().await.transpose().unwrap() {
        assert!(!runs.last().unwrap().ends_inside_group());
        count += runs.iter().map(|run| run.count).sum::<u32>();
    }
    assert_eq!(count, 40);
    let unless = async |tag: &Tag| {
        client
            .append_unless(P, AppendRequest::new(""), &Query::new().lock(tag.lock()), Mark::NONE)
            .await
    };
    assert!(matches!(unless(&ada).await, Err(AppendError::Conflict { exact: true, .. })));
    assert_eq!(unless(&bob).await.unwrap().0, 40);
}
