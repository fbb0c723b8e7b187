//! Tests that a stopping node answers the requests that it has taken.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use serde_json::json;

use super::asking::{begin, get, post, try_ask};
use crate::support::{Node, wait_until};

const FLAGS: [&str; 2] = ["--http=0", "--partitions=1"];
const APPEND: &str = "POST /v1/partitions/0/transactions";

#[test]
fn every_append_that_a_stopping_node_commits_is_answered() {
    let data = tempfile::tempdir().unwrap();
    let answered = AtomicUsize::new(0);
    for _round in 0..3 {
        let node = Node::start(data.path(), &FLAGS);
        let address = node.http.clone().unwrap();
        let enough = answered.load(Ordering::Relaxed) + 100;
        let headers = [("Content-Type", "application/octet-stream")];
        thread::scope(|scope| {
            for _caller in 0..12 {
                scope.spawn(|| {
                    while let Ok(answer) = try_ask(&address, APPEND, &headers, b"x") {
                        answered.fetch_add(usize::from(answer.status == 201), Ordering::Relaxed);
                    }
                });
            }
            // A failed wait has to drop the node, which ends the callers.
            let mut node = node;
            wait_until(|| answered.load(Ordering::Relaxed) >= enough, "appends are answered");
            assert_eq!(node.stop(), Some(0));
        });
    }
    let node = Node::start(data.path(), &FLAGS);
    let next = post(node.http.as_ref().unwrap(), 0, &json!({"data": "x"})).of_status(201);
    assert_eq!(next["id"], answered.into_inner());
}

/// Sends a request behind one that is answered at once. After that answer, the node has read both.
fn pipeline(address: &str, request: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
    let rest = format!("HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/octet-stream\r\n");
    let both = format!("GET /v1/nothing {rest}\r\n{request} {rest}Content-Length: 0\r\n\r\n");
    stream.write_all(both.as_bytes()).unwrap();
    let mut answers = BufReader::new(stream);
    answers.read_until(b'}', &mut Vec::new()).unwrap();
    answers
}

#[test]
fn long_polls_and_feeds_end_when_the_node_stops() {
    let data = tempfile::tempdir().unwrap();
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut node = Node::start_logging(data.path(), &FLAGS, log.reopen().unwrap().into());
    let address = node.http.clone().unwrap();
    get(&address, "/v1/partitions/0/transactions").of_status(200);
    let (_, _, mut feed) = begin(&address, "GET /v1/feed", &[], b"").unwrap();
    // A new worker appends its checkpoint, which would answer a poll of the same log.
    assert!(node.run(["admin", "log", "create", "jobs"]).status.success());
    get(&address, "/v1/logs/jobs/partitions/0/transactions").of_status(200);
    let polls = [
        "GET /v1/partitions/0/transactions?wait=60s",
        "POST /v1/logs/jobs/workers/w/take?event=e&wait=60s",
    ];
    let polls = polls.map(|request| pipeline(&address, request));
    // The interface has one thread, which has begun the polls by the time it answers this.
    get(&address, "/v1/status").of_status(200);
    thread::scope(|scope| {
        let stopped = scope.spawn(|| node.stop());
        for poll in polls {
            let answer = std::io::read_to_string(poll).unwrap();
            assert!(answer.contains(" 503 ") && answer.contains("stopping"), "{answer}");
        }
        feed.read_to_end(&mut Vec::new()).unwrap();
        assert_eq!(stopped.join().unwrap(), Some(0));
    });
    let log = std::fs::read_to_string(log.path()).unwrap();
    assert!(!log.contains("still busy"), "{log}");
}

#[test]
fn an_append_without_an_outcome_is_answered_before_the_node_stops() {
    let data = tempfile::tempdir().unwrap();
    let mut node = Node::start(data.path(), &["--http=0", "--roles=coordinator,storage"]);
    let address = node.http.clone().unwrap();
    let append = pipeline(&address, APPEND);
    get(&address, "/v1/logs").of_status(200);
    assert_eq!(node.stop(), Some(0));
    let answer = std::io::read_to_string(append).unwrap();
    assert!(answer.contains(" 504 ") && answer.contains("stopping"), "{answer}");
}
