//! Tests that a log name or a mark never resolves to the wrong log after a rename or deletion.

use serde_json::{Value, json};
use waltz_bench::cluster::{ClusterPlan, LocalCluster};

use super::asking::{Answer, Event, Events, ask, get};
use crate::support::{Node, WALTZ, assert_fails, waltz};

const JSON: [(&str, &str); 1] = [("Content-Type", "application/json")];

fn append(address: &str, log: &str, transaction: &Value) -> Answer {
    let request = format!("POST /v1/logs/{log}/partitions/0/transactions");
    ask(address, &request, &JSON, transaction.to_string().as_bytes())
}

/// The data of what a log holds, and the answer that has it.
fn read(address: &str, log: &str) -> (Vec<String>, Value) {
    let page = get(address, &format!("/v1/logs/{log}/partitions/0/transactions")).of_status(200);
    let data = page["transactions"].as_array().unwrap().iter();
    (data.map(|one| one["data"].as_str().unwrap().to_owned()).collect(), page)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_leads_to_the_log_that_has_it_now_at_every_node() {
    let directory = tempfile::tempdir().unwrap();
    let plan = ClusterPlan {
        nodes: 2,
        replicas: 1,
        partitions: 1,
        http: true,
        ..ClusterPlan::new(WALTZ, directory.path())
    };
    let cluster = LocalCluster::start(&plan).await.unwrap();
    let nodes = cluster.http();
    let server = format!("--server={}", cluster.addresses()[0]);
    let admin = |args: [&str; 5]| {
        let done = waltz::<6>([&args[..], &[&server]].concat().try_into().unwrap());
        assert!(done.status.success(), "{done:?}");
    };
    admin(["admin", "log", "create", "orders", "--partitions=1"]);
    let mut feeds = Vec::new();
    for node in &nodes {
        append(node, "orders", &json!({"data": "former"})).of_status(201);
        let feed = "/v1/logs/orders/partitions/0/feed?after=newest";
        feeds.push(Events::open(node, feed, "").unwrap());
    }
    admin(["admin", "log", "alter", "orders", "--rename=archived"]);
    // It waits until no node can take the name for the former log's.
    admin(["admin", "log", "create", "orders", "--partitions=1"]);
    for node in &nodes {
        append(node, "orders", &json!({"data": "new"})).of_status(201);
    }
    for node in &nodes {
        assert_eq!(read(node, "orders").0, ["new"; 2]);
        assert_eq!(read(node, "archived").0, ["former"; 2]);
    }
    for feed in feeds {
        let end = feed.last().expect("it says why it ends");
        assert_eq!(end.name, "failed", "{end:?}");
        assert!(end.data["error"].as_str().unwrap().contains("was renamed"), "{end:?}");
    }
}

/// The event that a feed begins with.
fn first(address: &str, path: &str, last_id: &str) -> Event {
    Events::open(address, path, last_id).unwrap().next().unwrap()
}

#[test]
fn a_mark_of_a_deleted_log_is_refused_by_the_next_one_of_its_name() {
    const PAGE: &str = "/v1/logs/orders/partitions/0/transactions";
    const FEED: &str = "/v1/logs/orders/partitions/0/feed";
    const CONSUMER: &str = "/v1/logs/orders/partitions/0/consumers/audit";
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0"]);
    let address = node.http.as_deref().unwrap();
    let create = || {
        let made = node.run(["admin", "log", "create", "orders", "--partitions=1"]);
        assert!(made.status.success(), "{made:?}");
    };
    create();
    for _ in 0..3 {
        append(address, "orders", &json!({"data": "former"})).of_status(201);
    }
    // The first log of a name has marks as ever, and others for who wants them.
    let (_, page) = read(address, "orders");
    let former = page["log"].as_str().unwrap().to_owned();
    assert_eq!((&page["mark"], &page["newest"]), (&json!("2"), &json!("2")));
    let named = get(address, &format!("{PAGE}?marks=log")).of_status(200);
    let mark = format!("2@{former}");
    assert_eq!((&named["mark"], &named["newest"]), (&json!(mark), &json!(mark)));
    assert_eq!(first(address, FEED, "").id, "0");
    assert_eq!(first(address, FEED, &format!("0@{former}")).id, format!("1@{former}"));

    assert!(node.run(["admin", "log", "delete", "orders", "--yes"]).status.success());
    create();
    for _ in 0..5 {
        append(address, "orders", &json!({"data": "new"})).of_status(201);
    }
    for mark in ["2", &mark] {
        get(address, &format!("{PAGE}?after={mark}")).of_status(422);
        get(address, &format!("{PAGE}?after={mark}&wait=20s")).of_status(422);
        assert_eq!(ask(address, &format!("PUT {CONSUMER}?applied={mark}"), &[], b"").status, 422);
        append(address, "orders", &json!({"at": mark, "data": "x"})).of_status(422);
        for (path, last_id) in [(FEED, mark), (&format!("{FEED}?after={mark}"), "")] {
            let end = first(address, path, last_id);
            assert_eq!((end.name.as_str(), &end.data["after"]), ("other-log", &json!(2)));
        }
        let reason =
            if mark == "2" { "another log was called \"orders\"" } else { "belongs to log" };
        let of_log = ["--log=orders", "--partition=0"];
        let run = |args: &[&str]| node.run::<5>([args, &of_log].concat().try_into().unwrap());
        assert_fails(&run(&["feed", "--json", &format!("--after={mark}")]), 1, reason);
        assert_fails(&run(&["append", "--data=x", &format!("--at={mark}")]), 1, reason);
        let applied = format!("--applied={mark}");
        let set = node.run(["consumer", "set", "--name=a", &applied, of_log[0], of_log[1]]);
        assert_fails(&set, 1, if mark == "2" { reason } else { "log" });
    }
    get(address, &format!("/v1/logs/orders/partitions/0/search?upto={mark}")).of_status(422);

    // Its own marks say which log they are of, so that readers and writers go on.
    let (all, page) = read(address, "orders");
    let log = page["log"].as_str().unwrap();
    assert_eq!((all.len(), &page["mark"]), (5, &json!(format!("4@{log}"))));
    assert_ne!(log, former);
    let third = first(address, &format!("{FEED}?after=none"), &format!("1@{log}"));
    assert_eq!((third.id, &third.data["data"]), (format!("2@{log}"), &json!("new")));
    let again = json!({"request": "a", "at": format!("4@{log}"), "data": "x"});
    let appended = append(address, "orders", &again).of_status(201);
    assert_eq!((&appended["id"], &appended["log"]), (&json!(5), &json!(log)));
    assert_eq!(append(address, "orders", &again).of_status(201)["repeated"], true);
    let applied = format!("PUT {CONSUMER}?applied=5@{log}");
    assert_eq!(ask(address, &applied, &[], b"").status, 204);
    let after = format!("--after=4@{log}");
    let fed = node.run(["feed", "--log=orders", "--partition=0", "--json", &after]);
    assert_eq!(crate::support::json_lines(&fed).len(), 1, "{fed:?}");
}

#[test]
fn a_mark_beyond_the_end_is_another_logs() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0"]);
    let address = node.http.as_deref().unwrap();
    let page = |query: &str| get(address, &format!("/v1/partitions/0/transactions?{query}"));
    for query in ["after=17", "after=17&wait=20s"] {
        let refused = page(query).of_status(422);
        assert!(refused["error"].as_str().unwrap().contains("ends at none"), "{refused}");
    }
    page("after=none&wait=10ms").of_status(200);
}

#[test]
fn no_log_gets_a_name_that_a_path_can_not_carry() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    let made = node.run(["admin", "log", "create", "orders", "--partitions=1"]);
    assert!(made.status.success(), "{made:?}");
    for name in [".", ".."] {
        assert_fails(
            &node.run(["admin", "log", "create", name]),
            1,
            r#"must not be "default", "." or "..""#,
        );
        let rename = format!("--rename={name}");
        assert_fails(
            &node.run(["admin", "log", "alter", "orders", &rename]),
            1,
            r#"must not be "default", "." or "..""#,
        );
    }
}
