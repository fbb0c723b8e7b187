//! Tests plain request names, their lookup, and a log's window for names through trims and a restore.

use serde_json::{Value, json};

use super::asking::{Answer, ask, get, post};
use crate::backup::stored_backup;
use crate::restore::done;
use crate::support::{Node, assert_fails, json_lines, wait_until};

const APPEND: &str = "POST /v1/partitions/0/transactions";

fn send(node: &Node, request: &str, key: &str, body: &Value) -> Answer {
    let headers = [("Content-Type", "application/json"), ("Idempotency-Key", key)];
    ask(node.http.as_ref().unwrap(), request, &headers, body.to_string().as_bytes())
}

fn pay(node: &Node, key: &str) -> Answer {
    send(node, APPEND, key, &json!({"data": "25"}))
}

/// Runs `waltz admin log names`, and returns the line of the last partition.
fn names(node: &Node, flag: &str) -> Value {
    let output = node.run(["admin", "log", "names", "default", "--json", "--yes", flag]);
    assert!(output.status.success(), "{output:?}");
    json_lines(&output).pop().unwrap()
}

#[test]
fn a_stateless_service_appends_once_with_its_callers_key() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_ref().unwrap();
    // Each attempt is computed anew, at a newer mark.
    for (at, key) in [("none", "7.a"), ("0", "7.a"), ("0", "\"7.a\"")] {
        let debit = json!({"at": at, "write": ["account:7"], "data": "25"});
        assert_eq!(send(&node, APPEND, key, &debit).of_status(201)["id"], 0);
    }
    assert_eq!(post(address, 0, &json!({"request": "b", "data": "25"})).of_status(201)["id"], 1);
    assert_eq!(pay(&node, "b").of_status(201)["repeated"], true);
    post(address, 0, &json!({"request": "c", "write": ["a:1"], "data": "no mark"})).of_status(400);
    pay(&node, "\"\"").of_status(400);

    let find = |query: &str| get(address, &format!("/v1/partitions/0/requests?{query}"));
    assert_eq!(find("name=7.a").of_status(200)["id"], 0);
    assert_eq!(find("name=c").of_status(200)["committed"], false);
    assert_eq!(find("name=b").of_status(200)["id"], 1);
    find("name=b&since=1").of_status(400);
    find("").of_status(400);

    let one = json!({"partition": 0, "data": "x"});
    for (key, atomic, first) in [("d", true, 2), ("e", false, 4), ("d", true, 2), ("e", false, 4)] {
        let body = json!({"atomic": atomic, "transactions": [one, one]});
        let answer = send(&node, "POST /v1/transactions", key, &body).of_status(200);
        assert_eq!([0, 1].map(|index| answer["results"][index]["id"].clone()), [first, first + 1]);
    }
}

#[test]
fn a_list_of_names_beyond_the_lock_window_commits_once_and_in_its_order() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0"]);
    assert_eq!(pay(&node, "old").of_status(201)["id"], 0);
    let others = node.run_with_input(["append", "--partition=0", "-"], [b'\n'; 39_999]);
    assert!(others.status.success(), "{others:?}");
    let append = |names: &[String]| {
        let one = |name| json!({"partition": 0, "request": name, "data": "25"});
        let list = json!({"transactions": Vec::from_iter(names.iter().map(one))});
        let answer = send(&node, "POST /v1/transactions", "unused", &list).of_status(200);
        let results = answer["results"].as_array().unwrap().iter();
        Vec::from_iter(results.map(|result| result["id"].as_u64().expect("it is committed")))
    };
    // The first list is refused by the server, and sent again. The second one is searched before it is sent.
    for first in [40_000, 40_200] {
        let mut names = Vec::from_iter((first..first + 200).map(|id| format!("request-{id}")));
        names.extend(["old".to_owned(), names[7].clone()]);
        let expected = Vec::from_iter((first..first + 200).chain([0, first + 7]));
        assert_eq!(append(&names), expected);
        assert_eq!(append(&names), expected);
    }
}

/// Sends a name in each way that takes one, and returns the id that all answers agree on.
#[track_caller]
fn id_on_every_route(node: &Node, name: &str) -> Value {
    let address = node.http.as_ref().unwrap();
    let id = post(address, 0, &json!({"request": name, "data": "25"})).of_status(201)["id"].take();
    let raw = [("Content-Type", "application/octet-stream")];
    let list = json!({"transactions": [{"partition": 0, "request": name, "data": "25"}]});
    for (route, answer) in [
        ("query", ask(address, &format!("{APPEND}?request={name}"), &raw, b"25").of_status(201)),
        ("header", pay(node, name).of_status(201)),
        (
            "list",
            send(node, "POST /v1/transactions", "k", &list).of_status(200)["results"][0].take(),
        ),
    ] {
        assert_eq!((&answer["id"], &answer["repeated"]), (&id, &json!(true)), "{name}: {route}");
    }
    let found = get(address, &format!("/v1/partitions/0/requests?name={name}")).of_status(200);
    assert_eq!(found["id"], id, "{name}");
    id
}

#[test]
fn a_name_that_looks_like_a_mark_and_a_key_is_ordinary_text() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let names = ["2031.0001", "2032.0001", "0001", "17.", "none.0001", "0@00000000000000c5.0001"];
    for (id, name) in names.into_iter().enumerate() {
        assert_eq!(id_on_every_route(&node, name), id);
    }
    // The name neither stands in for `at`, nor restricts it.
    let address = node.http.as_ref().unwrap();
    let mut debit = json!({"request": "5.a", "write": ["account:7"], "data": "25"});
    post(address, 0, &debit).of_status(400);
    debit["at"] = json!(0);
    assert_eq!(post(address, 0, &debit).of_status(201)["id"], 6);
}

#[test]
fn a_retry_is_recognized_after_the_log_has_passed_the_number_in_its_name() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    assert_eq!(pay(&node, "2.a").of_status(201)["id"], 0);
    for _ in 0..3 {
        post(node.http.as_ref().unwrap(), 0, &json!({"data": "x"})).of_status(201);
    }
    assert_eq!(id_on_every_route(&node, "2.a"), 0);
}

#[test]
fn requests_that_0_1_5_stored_with_a_mark_in_their_name_are_found() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    done(node.run(["backup", "restore", "--partition=0", "--from", &stored_backup("requests")]));
    // The first three names are stored. The same keys after another mark, or without one, are new requests.
    for (name, id) in [("1.b", 2), ("0.a", 1), ("none.a", 0), ("1.a", 3), ("b", 4)] {
        assert_eq!(id_on_every_route(&node, name), id);
    }
}

#[test]
fn a_window_repairs_the_names_of_a_trimmed_log_and_survives_a_restore() {
    let directory = tempfile::tempdir().unwrap();
    let [old, new, backup] = ["old", "new", "backup"].map(|it| directory.path().join(it));
    let flags = ["--http=0", "--partitions=1", "--retain-bytes=1"];
    let node = Node::start(&old, &flags);
    let refusal = pay(&node, "first").of_status(422);
    assert!(refusal["error"].as_str().unwrap().contains("no window for names"), "{refusal}");
    for _ in 0..2 {
        post(node.http.as_ref().unwrap(), 0, &json!({"data": "x"})).of_status(201);
    }
    wait_until(|| names(&node, "--dry-run")["trimmed"] == 0, "no name is trimmed");

    assert_fails(&node.run(["admin", "log", "names", "default", "--window=0"]), 1, "between 1s");
    names(&node, "--window=1h");
    let refusal = pay(&node, "first").of_status(410);
    assert!(refusal["error"].as_str().unwrap().contains("waltz admin log names"), "{refusal}");
    names(&node, "--forget-trimmed");
    let window = json!({"partition": 0, "window_seconds": 7200.0, "expired": 0, "trimmed": 0});
    assert_eq!(names(&node, "--window=2h"), window);
    for (key, id) in [("second", 2), ("third", 3), ("second", 2)] {
        assert_eq!(pay(&node, key).of_status(201)["id"], id);
    }

    let backup = backup.to_str().unwrap();
    let restored = Node::start(&new, &flags);
    for output in
        [node.run(["backup", "create", "--to", backup]), restored.run(["restore", backup])]
    {
        assert!(output.status.success(), "{output:?}");
    }
    assert_eq!(names(&restored, "--dry-run"), window);
    for (key, id) in [("second", 2), ("fourth", 4)] {
        assert_eq!(pay(&restored, key).of_status(201)["id"], id);
    }
    names(&restored, "--window=1s");
    wait_until(|| names(&restored, "--dry-run")["expired"] == 4, "the names expire");
    assert_eq!(names(&restored, "--off")["window_seconds"], Value::Null);
}

#[test]
fn a_key_that_comes_again_with_other_content_is_refused() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    assert_eq!(pay(&node, "k").status, 201);
    for other in [json!({"data": "26"}), json!({"data": "25", "event": "refunded"})] {
        assert_eq!(send(&node, APPEND, "k", &other).status, 400, "{other}");
    }
    assert!(pay(&node, "k").status < 300);
}

#[test]
fn a_key_is_compared_in_every_part_but_the_mark_and_the_trace() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let first = json!({
        "at": "none", "header": 1, "write": ["account:7"], "append": ["a:1", "user=ada"],
        "labels": {"currency": "EUR", "note": "", "traceparent": "one"}, "data": "25",
    });
    let with = |field: &str, value: &Value| {
        let mut body = first.clone();
        body[field] = value.clone();
        body
    };
    send(&node, APPEND, "k", &first).of_status(201);
    for (field, value, part) in [
        ("write", json!(["account:8"]), "other locks"),
        ("write", json!([]), "other locks"),
        ("read", json!(["a:1"]), "other locks"),
        ("header", json!(2), "another header"),
        ("labels", json!({"currency": "USD", "note": ""}), "other labels"),
        ("labels", json!({"currency": "EUR"}), "other labels"),
    ] {
        let refusal = send(&node, APPEND, "k", &with(field, &value)).of_status(400);
        assert!(refusal["error"].as_str().unwrap().contains(part), "{field}: {refusal}");
        let mut named = with(field, &value);
        named["request"] = json!("k");
        assert_eq!(send(&node, APPEND, "k", &named).of_status(201)["repeated"], true);
    }
    for (field, value) in [
        ("at", json!(0)),
        ("append", json!(["user=ada", "a:1"])),
        (
            "labels",
            json!({"currency": "EUR", "note": "", "traceparent": "two", "tracestate": "a=b"}),
        ),
    ] {
        assert_eq!(send(&node, APPEND, "k", &with(field, &value)).of_status(201)["repeated"], true);
    }

    let status_of_group = |members: &[&str]| {
        let members = members.iter().map(|data| json!({"partition": 0, "data": data}));
        let body = json!({"atomic": true, "transactions": Vec::from_iter(members)});
        send(&node, "POST /v1/transactions", "g", &body).of_status(200)["results"][0]["status"]
            .clone()
    };
    let groups = [&["a", "b"][..], &["a", "b"], &["x", "b"], &["b"], &["x", "a", "b"]];
    assert_eq!(groups.map(status_of_group), [201, 201, 400, 400, 400]);
}

#[test]
fn a_lookup_finds_a_key_in_each_partition_where_its_list_has_committed() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=3"]);
    let address = node.http.as_ref().unwrap();
    post(address, 0, &json!({"append": ["a:1"], "data": "earlier"})).of_status(201);
    let list = json!({"transactions": [
        {"partition": 0, "at": "none", "write": ["a:1"], "data": "conflicts"},
        {"partition": 0, "data": "x"},
        {"partition": 1, "data": "y"},
        {"partition": 1, "data": "z"},
    ]});
    for _attempt in 0..2 {
        let answer = send(&node, "POST /v1/transactions", "\"k\"", &list).of_status(200);
        let statuses = [0, 1, 2, 3].map(|index| answer["results"][index]["status"].clone());
        assert_eq!(statuses, [409, 201, 201, 201]);
    }
    for name in ["k", "%22k%22"] {
        let find = |partition| {
            let path = format!("/v1/partitions/{partition}/requests?name={name}");
            get(address, &path).of_status(200)["id"].as_u64()
        };
        assert_eq!([0, 1, 2].map(find), [Some(1), Some(1), None], "{name}");
    }
}
