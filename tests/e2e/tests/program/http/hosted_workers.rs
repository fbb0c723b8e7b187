//! Tests how a node hosts workers: one for each log and name, independent of callers' connections, and within bounds.

use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::access::printed_token;
use super::asking::{Answer, ask, get, post};
use super::workers::{complete, send};
use crate::metadata_copy::{run, run_soon, start};
use crate::support::{Node, json_lines, wait_until, waltz};

const TAKE: &str = "workers/charge/take?event=placed&start=beginning";
const ORDER: &str = r#"{"event": "placed", "data": "order"}"#;

fn place_order(address: &str, partition: u32) {
    send(address, &format!("partitions/{partition}/transactions"), ORDER).of_status(201);
}

/// Asks until it gets a job. While a worker is being replaced, the answer is 503 or has no job.
#[track_caller]
fn job_from(mut take: impl FnMut() -> Answer) -> Value {
    let mut job = Value::Null;
    let has_job = || {
        let answer = take();
        if answer.status != 503 {
            job = answer.of_status(200)["jobs"].get(0).cloned().unwrap_or_default();
        }
        !job.is_null()
    };
    wait_until(has_job, "a job is handed out");
    job
}

#[track_caller]
fn take(address: &str, options: &str) -> Value {
    job_from(|| send(address, &format!("{TAKE}&{options}"), ""))
}

fn completion(job: &Value) -> String {
    format!("jobs/complete?receipt={}", job["receipt"].as_str().unwrap())
}

fn listed(node: &Node) -> Value {
    json_lines(&node.run(["worker", "list", "--json"])).remove(0)
}

#[test]
fn requests_with_other_starts_and_retry_options_share_one_worker() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    (0..200).for_each(|_| place_order(address, 0));
    for number in 1..=6 {
        let retries = format!("attempts={number}&backoff={number}s&timeout={number}h");
        let path = format!("workers/charge/take?event=placed&start=1h&{retries}");
        job_from(|| send(address, &path, ""));
    }
    assert_eq!(listed(&node)["processes"], 1);
    for invalid in ["attempts=0", "timeout=0s", "timeout=366d", "backoff=366d"] {
        send(address, &format!("{TAKE}&{invalid}"), "").of_status(400);
    }
}

#[test]
fn each_attempt_has_the_options_of_its_request_and_an_expired_one_is_not_stuck() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    send(address, &format!("{TAKE}&attempts=1&backoff=1h&timeout=1h&wait=1ms"), "").of_status(200);
    place_order(address, 0);
    // After two stuck attempts, the node would not hand the job out again.
    let jobs = [(); 4].map(|()| take(address, "attempts=4&backoff=50ms&timeout=100ms"));
    assert_eq!(jobs.each_ref().map(|job| &job["attempt"]), [1, 2, 3, 4]);
    wait_until(|| listed(&node)["parked"] == 1, "the job is parked");
    let error = listed(&node)["parked_jobs"][0]["error"].take();
    assert!(error.as_str().unwrap().contains("did not finish within 100ms"), "{error}");
    assert_eq!(complete(address, &jobs[3], ""), 409);
}

#[test]
fn a_higher_version_changes_the_events_and_receipts_of_the_former_stay_valid() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    place_order(address, 0);
    let earlier = take(address, "timeout=10m");
    let changed = "workers/charge/take?event=paid&wait=100ms";
    send(address, changed, "").of_status(400);
    send(address, &format!("{changed}&version=1"), "").of_status(200);
    assert_eq!(complete(address, &earlier, ""), 204);
    post(address, 0, &json!({"event": "paid", "data": "later"})).of_status(201);
    let later = job_from(|| send(address, &format!("{changed}&version=1"), ""));
    assert_eq!(later["transaction"]["data"], "later");
    let worker = listed(&node);
    assert_eq!([&worker["version"], &worker["events"]], [&json!(1), &json!(["paid"])]);
}

#[test]
fn idle_workers_make_room_and_one_with_a_receipt_stays() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    place_order(address, 0);
    let long_job = take(address, "version=100&timeout=1h");
    let open = |version| send(address, &format!("{TAKE}&version={version}&wait=1ms"), "").status;
    // On a busy machine, a worker may become idle before the last one is open.
    let mut refused = Vec::new();
    let is_full = || {
        refused = std::thread::scope(|scope| {
            let opening = (1..=64).map(|version| scope.spawn(move || (version, open(version))));
            let statuses = Vec::from_iter(opening).into_iter().map(|it| it.join().unwrap());
            statuses.filter(|(_, status)| *status == 429).collect()
        });
        !refused.is_empty()
    };
    wait_until(is_full, "the log has its limit of workers");
    let [(version, _)] = refused[..] else { panic!("64 workers fit, but {refused:?} do not") };
    wait_until(|| open(version) == 200, "an idle worker is closed");
    assert_eq!(complete(address, &long_job, ""), 204);
}

#[test]
fn the_jobs_that_are_handed_out_are_bounded_for_each_log() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    let lines = format!("{}\n", "x".repeat(1_000_000)).repeat(69);
    let appended = node.run_with_input(["append", "--partition=0", "--event=placed", "-"], lines);
    assert!(appended.status.success(), "{appended:?}");
    let held: Vec<_> =
        (0..68).map(|_| json!({"receipt": take(address, "timeout=1h")["receipt"]})).collect();
    send(address, TAKE, "").of_status(429);
    run(&node, ["admin", "log", "create", "other", "--partitions=1"]);
    send(address, &format!("logs/other/{TAKE}&wait=1ms"), "").of_status(200);
    assert_eq!(complete(address, &held[0], ""), 204);
    take(address, "timeout=1h");
}

#[test]
fn tokens_share_a_worker_and_each_request_needs_the_role_writer() {
    let data = tempfile::tempdir().unwrap();
    let [first, second, third] =
        [(); 3].map(|()| printed_token(&waltz(["token", "writer", "--json"])));
    let admin = printed_token(&waltz(["token", "admin", "--json"]));
    let elsewhere = printed_token(&waltz(["token", "writer", "--json", "--log=other"]));
    let [tokens, admin_file] = ["tokens", "admin"].map(|name| data.path().join(name));
    let write_tokens = |lines: &[&str]| {
        let always = [third.1.as_str(), &admin.1, &elsewhere.1];
        std::fs::write(&tokens, [lines, &always].concat().join("\n")).unwrap();
    };
    write_tokens(&[&first.1, &second.1]);
    std::fs::write(&admin_file, admin.0.strip_prefix("Bearer ").unwrap()).unwrap();
    let flag = format!("--tokens={}", tokens.display());
    let node = Node::start(&data.path().join("node"), &["--http=0", "--partitions=1", &flag]);
    let as_admin = format!("--token-file={}", admin_file.display());
    run(&node, ["admin", "log", "create", "other", "--partitions=1", &as_admin]);
    let address = node.http.as_deref().unwrap();
    let send = |(token, _): &(String, String), path: &str, body: &str| {
        let headers = [("Authorization", token.as_str()), ("Content-Type", "application/json")];
        ask(address, &format!("POST /v1/{path}"), &headers, body.as_bytes())
    };
    let new_job = |token| {
        send(token, "partitions/0/transactions", ORDER).of_status(201);
        job_from(|| send(token, &format!("{TAKE}&timeout=1h"), ""))
    };

    let jobs = [&first, &second].map(new_job);
    assert_eq!(json_lines(&node.run(["worker", "list", "--json", &as_admin]))[0]["processes"], 1);
    assert_eq!(send(&elsewhere, &completion(&jobs[0]), "").status, 403);
    assert_eq!(send(&elsewhere, &format!("logs/other/{}", completion(&jobs[0])), "").status, 409);
    for job in &jobs {
        assert_eq!(send(&second, &completion(job), "").status, 204);
    }

    // The node's client has the first token, which stays connected as a reader.
    write_tokens(&[&first.1.replace("writer", "reader"), &second.1]);
    node.signal(Signal::HUP);
    let status = |token| send(token, &format!("{TAKE}&wait=1ms"), "").status;
    wait_until(|| status(&first) == 403, "the first token is only a reader's");
    let job = new_job(&second);
    assert_eq!(send(&first, &completion(&job), "").status, 403);
    assert_eq!(send(&second, &completion(&job), "").status, 204);

    // Now the client has the second token, which is revoked.
    write_tokens(&[&first.1]);
    node.signal(Signal::HUP);
    wait_until(|| status(&second) == 401, "the second token is revoked");
    assert_eq!(send(&third, &completion(&new_job(&third)), "").status, 204);

    // The client has the third token. A request that waits with another one ends when that is revoked.
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| send(&first, "workers/other/take?wait=30s", "").status);
        let has_joined = || {
            let workers = json_lines(&node.run(["worker", "list", "--json", &as_admin]));
            workers.get(1).is_some_and(|other| other["processes"] == 1)
        };
        wait_until(has_joined, "the request waits");
        write_tokens(&[]);
        node.signal(Signal::HUP);
        assert_eq!(waiting.join().unwrap(), 503);
    });
}

#[test]
fn a_log_that_is_replaced_gets_a_new_worker() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0"]);
    let address = node.http.as_deref().unwrap();
    let create_and_take = |data: &str| {
        run(&node, ["admin", "log", "create", "orders", "--partitions=1"]);
        run(&node, ["append", "--log=orders", "--partition=0", "--event=placed", "--data", data]);
        job_from(|| send(address, &format!("logs/orders/{TAKE}&timeout=1h"), ""))
    };
    let former = create_and_take("former");
    run(&node, ["admin", "log", "delete", "orders", "--yes"]);
    let current = create_and_take("current");
    assert_eq!(current["transaction"]["data"], "current");
    let status = |job| send(address, &format!("logs/orders/{}", completion(job)), "").status;
    assert_eq!([&former, &current].map(status), [409, 204]);
}

/// Node 1 has the HTTP interface and the only replica of partition 0. Node 2 has the only replica of partition 1.
fn two_nodes(directory: &Path) -> (Node, Node) {
    let first = start(directory, 1, &["--http=0", "--partitions=2", "--replicas=1"]);
    let second = start(directory, 2, &["--coordinator", &first.address]);
    run_soon(&first, ["admin", "partition", "assign", "--partition=1", "--set=2"]);
    (first, second)
}

#[test]
fn receipts_and_healthy_partitions_outlive_an_outage_and_a_fork() {
    let directory = tempfile::tempdir().unwrap();
    let (node, lost_node) = two_nodes(directory.path());
    let address = node.http.as_deref().unwrap();
    place_order(address, 1);
    assert_eq!(complete(address, &take(address, "timeout=1h"), ""), 204);
    let [before_outage, before_fork] = [(); 2].map(|()| {
        place_order(address, 0);
        take(address, "timeout=1h")
    });
    drop(lost_node);

    get(address, "/v1/partitions/1/transactions").of_status(503);
    assert_eq!(complete(address, &before_outage, ""), 204);
    place_order(address, 0);
    assert_eq!(complete(address, &take(address, "timeout=1h"), ""), 204);
    let answer = send(address, &format!("{TAKE}&wait=1ms"), "").of_status(200);
    let problems = answer["problems"].as_array().unwrap();
    assert!(problems.iter().map(|problem| &problem["partition"]).eq([1]), "{answer}");
    let opened = send(address, "workers/audit/take?event=placed&start=beginning&wait=30s", "")
        .of_status(200);
    assert_eq!(opened["jobs"][0]["transaction"]["partition"], 0, "{opened}");
    assert_eq!(opened["problems"][0]["partition"], 1, "{opened}");

    run(&node, ["admin", "partition", "recover", "--partition=1", "--survivors=1", "--yes"]);
    run(&node, ["append", "--partition=1", "--event=placed", "--data=forked"]);
    let forked = take(address, "timeout=1h");
    assert_eq!(forked["transaction"]["data"], "forked");
    assert_eq!([&forked, &before_fork].map(|job| complete(address, job, "")), [204, 204]);
}

#[test]
fn jobs_do_not_wait_for_a_lost_coordinator() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--roles=coordinator", "--partitions=1", "--replicas=1"];
    let coordinator = start(directory.path(), 1, &flags);
    let node = start(directory.path(), 2, &["--http=0", "--coordinator", &coordinator.address]);
    let address = node.http.as_deref().unwrap();
    run(&node, ["append", "--partition=0", "--data=first"]);
    let run_job = || {
        place_order(address, 0);
        assert_eq!(complete(address, &take(address, "timeout=1h"), ""), 204);
    };
    // The second job is the first that checks the role of the node's own client.
    (0..2).for_each(|_| run_job());
    drop(coordinator);
    let began = Instant::now();
    (0..10).for_each(|_| run_job());
    // A request that waits for the coordinator takes 3 s, so 20 of them would take a minute.
    assert!(began.elapsed() < Duration::from_secs(30), "{:?}", began.elapsed());
}
