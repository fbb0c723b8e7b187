//! Tests workers over HTTP, and the commands and routes that show and change their jobs.

use std::io::{Read, Write};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use super::asking::{Answer, ask, get, post};
use crate::support::{Node, WALTZ, assert_fails, json_lines, stdout, wait_until};

pub(super) fn send(address: &str, path: &str, body: &str) -> Answer {
    ask(
        address,
        &format!("POST /v1/{path}"),
        &[("Content-Type", "application/json")],
        body.as_bytes(),
    )
}

fn take(address: &str) -> Value {
    take_with(address, "attempts=1")
}

/// Takes the only job that is ready.
fn take_with(address: &str, options: &str) -> Value {
    let path = format!(
        "workers/charge/take?event=placed&key=customer&start=beginning&wait=30s&limit=5&{options}"
    );
    let jobs = send(address, &path, "").of_status(200)["jobs"].take();
    assert_eq!(jobs.as_array().unwrap().len(), 1, "{jobs}");
    jobs[0].clone()
}

pub(super) fn complete(address: &str, job: &Value, body: &str) -> u16 {
    send(address, &format!("jobs/complete?receipt={}", job["receipt"].as_str().unwrap()), body)
        .status
}

pub(crate) fn place_order(address: &str, data: &str) {
    place_order_of(address, "ada", data);
}

fn place_order_of(address: &str, customer: &str, data: &str) {
    post(address, 0, &json!({"event": "placed", "labels": {"customer": customer}, "data": data}))
        .of_status(201);
}

/// Appends a timer with the key `t`, and without the label `worker`.
pub(crate) fn schedule(address: &str, worker: &str, microseconds: &str) {
    let locks = [format!("waltz-worker={worker}"), format!("waltz-timer={worker}/t")];
    let labels = json!({"key": "t", "after": microseconds});
    post(
        address,
        0,
        &json!({"event": "waltz-timer", "labels": labels, "append": locks, "data": ""}),
    )
    .of_status(201);
}

fn fail(address: &str, job: &Value, error: &str) {
    let path = format!("jobs/fail?receipt={}&error={error}", job["receipt"].as_str().unwrap());
    assert_eq!(send(address, &path, "").status, 204);
}

/// Takes the next job, and has it retried in an hour.
pub(crate) fn fail_once(address: &str) {
    fail(address, &take_with(address, "backoff=1h"), "busy%1B");
}

/// Takes the next job, and parks it with a percent-encoded error.
pub(crate) fn park(address: &str, error: &str) -> Value {
    let job = take(address);
    fail(address, &job, error);
    job
}

fn stderr(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The key and state of each unfinished job of the worker `charge`.
fn states(node: &Node) -> Vec<String> {
    let jobs = json_lines(&node.run(["worker", "jobs", "charge", "--json"]));
    let state = |job: &Value| ["key", "state"].map(|field| job[field].as_str().unwrap()).join(" ");
    jobs.iter().map(state).collect()
}

/// A command that runs at a terminal.
struct Terminal {
    script: Child,
    screen: String,
}

impl Terminal {
    /// Returns once the command has asked its question or has ended.
    fn run(node: &Node, words: &str) -> Self {
        let command = format!("'{WALTZ}' worker {words} --server {}", node.address);
        let mut script = Command::new("script")
            .args(["-qec", &command, "/dev/null"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut screen = Vec::new();
        let mut byte = [0];
        while !screen.ends_with(b"Type yes: ")
            && script.stdout.as_mut().unwrap().read(&mut byte).unwrap() > 0
        {
            screen.extend(byte);
        }
        Self { script, screen: String::from_utf8(screen).unwrap() }
    }

    /// Returns all that the command has printed.
    fn answer(mut self, answer: &str) -> String {
        assert!(self.screen.ends_with("Type yes: "), "{}", self.screen);
        let mut keyboard = self.script.stdin.take().unwrap();
        writeln!(keyboard, "{answer}").unwrap();
        self.screen + &stdout(&self.script.wait_with_output().unwrap())
    }

    fn assert_succeeds_unasked(mut self) {
        assert!(!self.screen.contains("Type yes"), "{}", self.screen);
        assert!(self.script.wait().unwrap().success(), "{}", self.screen);
    }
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
    assert!(node.run(["worker", "discard", "charge", "0/0", "--yes"]).status.success());

    let second = take(address);
    assert_eq!(second["transaction"]["data"], "second");
    let timer = |partition| {
        let labels = json!({"key": "t", "after": "1000"});
        let locks = ["waltz-worker=charge", "waltz-timer=charge/t"];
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

#[test]
fn every_unfinished_job_is_listed_and_can_be_parked_or_discarded() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    place_order(address, "first");
    place_order(address, "second");
    fail_once(address);
    place_order_of(address, "bo", "third");
    let running = take_with(address, "timeout=10m");
    place_order_of(address, "cy", "fourth");
    schedule(address, "charge", "7200000000");
    let expected = ["bo running", "ada retrying", "cy ready", "ada waiting", "t scheduled"];
    wait_until(|| states(&node) == expected, "each job has its state");

    let jobs = json_lines(&node.run(["worker", "jobs", "charge", "--json"]));
    let page = get(address, "/v1/workers/charge/jobs").of_status(200);
    assert_eq!(page, json!({"jobs": jobs, "has_more": false}));
    let next = jobs[1]["next"].as_str().unwrap();
    let retrying = json!({
        "job": "0/0", "state": "retrying", "event": "placed", "key": "ada", "attempts": 1,
        "next": next, "error": "busy\x1b",
    });
    assert_eq!(jobs[1], retrying);
    assert!(
        humantime::parse_rfc3339(next).unwrap() > SystemTime::now() + Duration::from_secs(3000)
    );
    let table = stdout(&node.run(["worker", "jobs", "charge", "--state=retrying"]));
    let row = ["0/0", "retrying", "placed", "ada", "1", next, r"busy\u{1b}"];
    assert!(table.split_whitespace().skip(7).eq(row), "{table}");
    let page = get(address, "/v1/workers/charge/jobs?state=retrying&limit=1").of_status(200);
    assert_eq!(page, json!({"jobs": [retrying], "has_more": false}));
    assert_eq!(get(address, "/v1/workers/charge/jobs?limit=4").of_status(200)["has_more"], true);
    let limited = node.run(["worker", "jobs", "charge", "--limit=2", "--json"]);
    assert_eq!(json_lines(&limited), jobs[..2]);
    assert!(stderr(&limited).contains("the first 2 jobs"));
    get(address, "/v1/workers/charge/jobs?state=asleep").of_status(400);
    get(address, "/v1/workers/other/jobs").of_status(404);

    let id = |index: usize| jobs[index]["job"].as_str().unwrap();
    assert_eq!(stdout(&node.run(["worker", "park", "charge", id(1)])), "jobs parked: 1\n");
    let change = |action, job| send(address, &format!("workers/charge/{action}?job={job}"), "");
    assert_eq!(change("park", id(2)).of_status(200)["jobs"], 1);
    change("park", "all").of_status(400);
    change("park", "0/999").of_status(404);
    assert_eq!(change("discard", id(4)).of_status(200)["jobs"], 1);
    assert!(stderr(&node.run(["worker", "discard", "charge", id(0), "--yes"])).contains("running"));
    assert_eq!(states(&node), ["ada parked", "cy parked", "ada waiting"]);
    assert_eq!(complete(address, &running, ""), 409);

    assert_eq!(
        stdout(&node.run(["worker", "upgrade", "charge"])),
        "worker charge needs no upgrade\n"
    );
    assert_eq!(send(address, "workers/charge/upgrade", "").of_status(200)["upgraded"], false);
    assert_fails(&node.run(["worker", "upgrade", "other", "--yes"]), 1, "no worker \"other\"");
}

#[test]
fn the_list_shows_workers_that_never_started_and_jobs_without_the_key() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=2"]);
    let address = node.http.as_deref().unwrap();
    for order in [r#"{"customer": {"id": 7}}"#, "{}", "{}"] {
        post(address, 0, &json!({"event": "placed", "data": order})).of_status(201);
    }
    let take = "workers/charge/take?event=placed&key=customer.id&wait=30s";
    let refusal = send(address, take, "").of_status(400).to_string();
    assert!(refusal.contains("set `start`"), "{refusal}");
    let taken = send(address, &format!("{take}&start=beginning"), "");
    let job = taken.of_status(200)["jobs"][0].take();
    assert_eq!(job["key"], "7");
    // Neither the timer nor the message has the label `worker`.
    schedule(address, "exprie", "3600000000");
    let message = json!({
        "partition": 0, "event": "waltz-message", "labels": {"key": "bo", "to": "1"},
        "append": ["waltz-worker=credti"], "data": "25",
    });
    assert_eq!(complete(address, &job, &json!({"transactions": [message]}).to_string()), 204);

    let list = || json_lines(&node.run(["worker", "list", "--json"]));
    wait_until(|| list().len() == 3, "all three workers are listed");
    let fields = ["name", "has_started", "backlog", "timers", "without_key"];
    let listed: Vec<_> =
        list().iter().map(|line| json!(fields.map(|field| &line[field]))).collect();
    let expected =
        json!([["charge", true, 2, 0, 2], ["credti", false, 1, 0, 0], ["exprie", false, 0, 1, 0]]);
    assert_eq!(json!(listed), expected);
    let table = stdout(&node.run(["worker", "list"]));
    for note in ["exprie has never started", r#"charge has jobs that lack the key "customer.id""#] {
        assert!(table.contains(note), "{table}");
    }
    assert!(!table.contains("charge has never") && !table.contains("upgrade"), "{table}");
}

#[test]
fn discard_shows_what_is_lost_and_spares_jobs_that_it_has_not_shown() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    let park_order_of = |customer| {
        place_order_of(address, customer, "order");
        park(address, "declined");
    };
    park_order_of("ada");
    let screen = Terminal::run(&node, "discard charge all").answer("no");
    assert!(screen.contains("declined") && screen.contains("nothing was changed"), "{screen}");
    assert_eq!(states(&node), ["ada parked"]);

    let asking = Terminal::run(&node, "discard charge all");
    park_order_of("bo");
    let screen = asking.answer("yes");
    assert!(screen.contains("are kept: 1") && screen.contains("jobs discarded: 1"), "{screen}");
    assert_eq!(states(&node), ["bo parked"]);
    Terminal::run(&node, "discard charge all --yes").assert_succeeds_unasked();

    park_order_of("cy");
    assert_fails(&node.run(["worker", "discard", "charge", "all"]), 1, "add --yes");
    let discarded = node.run(["worker", "discard", "charge", "all", "--json", "--yes"]);
    assert_eq!(stdout(&discarded), "{\"jobs\":1}\n");
    assert!(stderr(&discarded).split_whitespace().any(|word| word == "cy"), "{discarded:?}");
    assert!(states(&node).is_empty());
}

#[test]
fn discard_all_takes_more_than_a_thousand_jobs() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    let appended =
        node.run_with_input(["append", "--partition=0", "--event=placed", "-"], "x\n".repeat(1001));
    assert!(appended.status.success(), "{appended:?}");
    let take = "workers/charge/take?event=placed&start=beginning&attempts=1&timeout=1ms&limit=100&wait=10ms";
    let all_are_parked = || {
        send(address, take, "").of_status(200);
        json_lines(&node.run(["worker", "list", "--json"]))[0]["parked"] == 1001
    };
    wait_until(all_are_parked, "all jobs have timed out");
    let discarded = node.run(["worker", "discard", "charge", "all", "--yes"]);
    assert_eq!(stdout(&discarded), "jobs discarded: 1001\n");
    assert_eq!(stderr(&discarded).matches(" parked ").count(), 1001);
}

#[test]
fn remove_shows_what_is_lost_and_needs_a_confirmation() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    let workers = || json_lines(&node.run(["worker", "list", "--json"])).len();
    for name in ["first", "second", "third"] {
        schedule(address, name, "3600000000");
    }
    wait_until(|| workers() == 3, "the workers are listed");
    let screen = Terminal::run(&node, "remove first").answer("no");
    assert!(screen.contains("its timers (1)") && screen.contains("scheduled"), "{screen}");
    assert_eq!(workers(), 3);
    Terminal::run(&node, "remove first").answer("yes");
    Terminal::run(&node, "remove second --yes").assert_succeeds_unasked();
    assert_fails(&node.run(["worker", "remove", "third"]), 1, "add --yes");
    let removed = node.run(["worker", "remove", "third", "--yes"]);
    assert!(removed.stdout.is_empty() && stderr(&removed).contains("scheduled"), "{removed:?}");
    assert_eq!(workers(), 0);
    assert_fails(&node.run(["worker", "remove", "other"]), 1, "no worker \"other\"");
}

#[test]
fn a_final_failure_parks_its_job_at_once() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_deref().unwrap();
    place_order(address, "1");
    fail(address, &take_with(address, "attempts=10"), "declined&final=true");
    assert_eq!(states(&node), ["ada parked"]);
}
