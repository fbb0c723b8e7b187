//! Tests workers over HTTP, and the commands for their parked jobs.

use serde_json::{Value, json};

use super::asking::{Answer, ask, get, post};
use crate::support::{Node, assert_fails, json_lines, stdout};

fn send(address: &str, path: &str, body: &str) -> Answer {
    ask(
        address,
        &format!("POST /v1/{path}"),
        &[("Content-Type", "application/json")],
        body.as_bytes(),
    )
}

fn take(address: &str) -> Value {
    let path = "workers/charge/take?event=placed&key=customer&attempts=1&wait=30s&limit=5";
    let jobs = send(address, path, "").of_status(200)["jobs"].take();
    assert_eq!(jobs.as_array().unwrap().len(), 1, "{jobs}");
    jobs[0].clone()
}

fn complete(address: &str, job: &Value, body: &str) -> u16 {
    send(address, &format!("jobs/complete?receipt={}", job["receipt"].as_str().unwrap()), body)
        .status
}

pub(crate) fn place_order(address: &str, data: &str) {
    post(address, 0, &json!({"event": "placed", "labels": {"customer": "ada"}, "data": data}))
        .of_status(201);
}

/// Takes the next job, and parks it with a percent-encoded error.
pub(crate) fn park(address: &str, error: &str) -> Value {
    let job = take(address);
    let path = format!("jobs/fail?receipt={}&error={error}", job["receipt"].as_str().unwrap());
    assert_eq!(send(address, &path, "").status, 204);
    job
}

#[test]
fn jobs_are_taken_parked_retried_and_completed() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=2"]);
    let address = node.http.as_deref().unwrap();
    place_order(address, "first");
    place_order(address, "second");
    let first = park(address, "declined%1B");
    let listed = &json_lines(&node.run(["worker", "list", "--json"]))[0];
    assert_eq!([&listed["backlog"], &listed["parked"]], [2, 1]);
    assert_eq!(
        get(address, "/v1/workers").of_status(200)["workers"][0]["parked_jobs"],
        listed["parked_jobs"]
    );
    let table = stdout(&node.run(["worker", "parked", "charge"]));
    assert!(table.split_whitespace().skip(4).eq(["0/0", "ada", "1", r"declined\u{1b}"]), "{table}");
    assert_fails(&node.run(["worker", "retry", "charge", "0/1"]), 1, "no parked job 0/1");
    assert_fails(&node.run(["worker", "parked", "other"]), 1, "no worker \"other\"");
    assert!(node.run(["worker", "retry", "charge", "all"]).status.success());
    assert_eq!(park(address, "again")["id"], first["id"]);
    assert!(node.run(["worker", "discard", "charge", "0/0"]).status.success());

    let second = take(address);
    assert_eq!(second["transaction"]["data"], "second");
    let timer = |partition| {
        let (labels, locks) =
            (json!({"key": "t", "after": "1000"}), ["waltz-worker=charge", "waltz-timer=charge/t"]);
        json!({"transactions": [{"partition": partition, "event": "waltz-timer", "labels": labels, "append": locks, "data": "due"}]}).to_string()
    };
    assert_eq!(
        [1, 0, 0].map(|partition| complete(address, &second, &timer(partition))),
        [400, 204, 409]
    );
    let fired = take(address);
    assert_eq!([&fired["key"], &fired["transaction"]["data"]], ["t", "due"]);
    assert_eq!(complete(address, &fired, ""), 204);
    send(address, "workers/charge/take?event=other", "").of_status(400);

    post(
        address,
        1,
        &json!({"event": "waltz-timer", "append": ["waltz-worker=charge"], "data": ""}),
    )
    .of_status(201);
    assert!(stdout(&node.run(["worker", "parked", "charge"])).contains("lacks a valid label"));
    assert_eq!(send(address, "workers/charge/discard?job=all", "").of_status(200)["jobs"], 1);
}
