//! Tests named logs over HTTP, and the routes for the cluster, the most contended locks and searches.

use serde_json::{Value, json};

use super::asking::{Answer, Events, ask, get, post};
use crate::support::Node;

fn append(address: &str, log: &str, transaction: &Value) -> Answer {
    let request = format!("POST /v1/logs/{log}/partitions/0/transactions");
    let headers = [("Content-Type", "application/json")];
    ask(address, &request, &headers, transaction.to_string().as_bytes())
}

#[test]
fn a_named_log_has_transactions_of_its_own() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=4"]);
    let address = node.http.as_deref().unwrap();
    let made = node.run(["admin", "log", "create", "orders", "--partitions=1"]);
    assert!(made.status.success(), "{made:?}");
    let order = append(address, "orders", &json!({"data": "order 1"}));
    order.of_status(201);
    assert_eq!(order.headers["location"], "/v1/logs/orders/partitions/0/transactions/0");
    let place = order.headers["location"].clone();
    assert_eq!(get(address, &place).of_status(200)["data"], "order 1");
    let mut feed = Events::open(address, "/v1/logs/orders/partitions/0/feed", "").unwrap();
    assert_eq!(feed.next().unwrap().data["data"], "order 1");
    assert_eq!(get(address, "/v1/partitions/0/transactions").of_status(200)["newest"], "none");
    // The log `default` has its paths twice.
    post(address, 0, &json!({"data": "x"})).of_status(201);
    let same = get(address, "/v1/logs/default/partitions/0/transactions/0");
    assert_eq!(same.of_status(200)["data"], "x");
    let unknown = append(address, "payments", &json!({"data": "x"})).of_status(404);
    assert!(unknown["error"].as_str().unwrap().contains("no log \"payments\""), "{unknown}");
    append(address, "*", &json!({"data": "x"})).of_status(400);

    let logs = get(address, "/v1/logs").of_status(200);
    let names: Vec<_> = logs.as_array().unwrap().iter().map(|log| &log["log"]).collect();
    assert_eq!(names, ["default", "orders"]);
    let cluster = get(address, "/v1/cluster").of_status(200);
    assert_eq!(cluster["wrong"], json!([]));
    assert_eq!(cluster["nodes"][0]["live"], true);
    let partitions = cluster["partitions"].as_array().unwrap();
    let orders = partitions.iter().find(|partition| partition["log"] == "orders").unwrap();
    assert_eq!((&orders["partition"], &orders["hwm"]), (&json!(0), &json!(0)));
    assert_eq!(partitions.len(), 5);
}

#[test]
fn the_lock_that_refuses_most_is_found_and_called_by_its_name() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=4"]);
    let address = node.http.as_deref().unwrap();
    let write = |lock: &str| json!({"at": "none", "write": [lock], "data": "x"});
    for (lock, refused) in [("account:7", 3), ("account:8", 1)] {
        post(address, 2, &write(lock)).of_status(201);
        for _ in 0..refused {
            post(address, 2, &write(lock)).of_status(409);
        }
    }
    let hot = get(address, "/v1/hot-locks?name=user&name=account").of_status(200);
    let told = |at: usize, field: &str| hot[at][field].clone();
    assert_eq!((told(0, "name"), told(0, "conflicts")), (json!("account:7"), json!(3)), "{hot}");
    assert_eq!((told(0, "partition"), told(0, "id")), (json!(2), json!(0)));
    assert_eq!((told(1, "name"), told(1, "conflicts")), (json!("account:8"), json!(1)));
    assert_eq!(get(address, "/v1/hot-locks").of_status(200)[0]["name"], Value::Null);
}

#[test]
fn a_search_finds_the_newest_with_a_header_or_a_lock() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0"]);
    let address = node.http.as_deref().unwrap();
    for n in 0..10 {
        let lock = format!("account:{}", n % 3);
        post(address, 0, &json!({"header": n % 2, "append": [lock], "data": n.to_string()}))
            .of_status(201);
    }
    let search = |query: &str| {
        let found = get(address, &format!("/v1/partitions/0/search?{query}")).of_status(200);
        let ids = found["transactions"].as_array().unwrap().iter();
        let ids: Vec<_> = ids.map(|one| one["id"].as_u64().unwrap()).collect();
        (ids, found["searched"].as_str().unwrap().to_owned())
    };
    let all = |ids: &[u64]| (ids.to_vec(), "none".to_owned());
    assert_eq!(search("lock=account:1"), all(&[7, 4, 1]));
    assert_eq!(search("lock=account:1&lock=account:2&header=0"), all(&[8, 4, 2]));
    assert_eq!(search("upto=3"), all(&[3, 2, 1, 0]));
    assert_eq!(search("upto=90min"), all(&[]));
    // The clock time of an hour from now is an hour ago in the zone +02.
    let in_an_hour = std::time::SystemTime::now() + std::time::Duration::from_secs(3600);
    let clock = humantime::format_rfc3339_micros(in_an_hour).to_string().replace('Z', "");
    assert_eq!(search(&format!("upto={clock}%2B02")), all(&[]));
    let unencoded = get(address, &format!("/v1/partitions/0/search?upto={clock}+02"));
    assert!(unencoded.of_status(400)["error"].as_str().unwrap().contains("%2B"));
    assert_eq!(search("limit=2&header=1"), (vec![9, 7], "6".to_owned()));
    assert_eq!(search("limit=2&header=1&upto=6"), (vec![5, 3], "2".to_owned()));
    let one = get(address, "/v1/partitions/0/transactions/4").of_status(200);
    let hash = one["locks"][0]["id"].as_str().unwrap();
    assert_eq!(search(&format!("lock={hash}")), all(&[7, 4, 1]));
    // What was trimmed is not searched.
    let trimmed = node.run(["admin", "partition", "trim", "--partition=0", "--to=3", "--yes"]);
    assert!(trimmed.status.success(), "{trimmed:?}");
    assert_eq!(search("lock=account:1"), all(&[7, 4]));
    assert_eq!(get(address, "/v1/partitions/0/search?upto=soon").status, 400);
}

#[test]
fn operations_are_done_as_by_command() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=4"]);
    let address = node.http.as_deref().unwrap();
    for n in 0..3 {
        post(address, 1, &json!({"data": n.to_string()})).of_status(201);
    }
    let operate = |query: &str, operation: &Value| {
        let headers = [("Content-Type", "application/json")];
        let request = format!("POST /v1/operations{query}");
        ask(address, &request, &headers, operation.to_string().as_bytes())
    };
    let trim = json!({"operation": "trim", "partitions": "1", "to": 1});
    let first = || get(address, "/v1/partitions/1/transactions/0").status;
    let planned = operate("?dry_run=true", &trim).of_status(200);
    assert_eq!(planned["lines"], json!(["planned: trim partition 1 up to 1"]));
    assert_eq!(first(), 200);
    let done = operate("", &trim).of_status(200);
    assert_eq!(done["lines"], json!(["accepted: trim partition 1 up to 1"]));
    assert_eq!(first(), 410);
    let beyond = json!({"operation": "trim", "partitions": "1", "to": 17});
    let refused = operate("", &beyond).of_status(200);
    assert_eq!(refused["done"], false);
    assert!(
        refused["lines"][0].as_str().unwrap().starts_with("could not trim partition 1"),
        "{refused}"
    );
    operate("", &json!({"operation": "trim", "partitions": "1", "to": u64::MAX})).of_status(400);
    let alone = json!({"operation": "drain-storage", "node": 1});
    let hindered = operate("?dry_run=true", &alone).of_status(200);
    assert_eq!(hindered["command"], json!(["waltz", "admin", "storage", "drain", "1", "--detach"]));
    assert_eq!(hindered["done"], false);
    assert!(hindered["lines"][0].as_str().unwrap().starts_with("too few nodes"), "{hindered}");
    assert_eq!(operate("", &json!({"operation": "delete-cluster"})).status, 400);
}
