//! Tests that answers stay true while a partition changes its server.

use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::Signal;
use serde_json::{Value, json};
use waltz_bench::cluster::LocalCluster;

use super::asking::{ask, get, post};
use super::freshness::start;
use crate::restore::done;
use crate::support::{json_lines, waltz};

/// The index of the node that serves the partition.
fn server_of(cluster: &LocalCluster) -> usize {
    let status = waltz(["status", "--json", "--server", &cluster.addresses().join(",")]);
    json_lines(&status)[0]["partitions"][0]["owner"].as_u64().expect("it is served") as usize - 1
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_keep_their_order_while_servers_are_drained() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(&directory).await;
    let servers = cluster.addresses().join(",");
    let is_over = AtomicBool::new(false);
    let batch = json!({"transactions": vec![json!({"partition": 0, "data": "x"}); 5]}).to_string();
    let append_batches = |node: String| {
        while !is_over.load(Ordering::Relaxed) {
            let headers = [("Content-Type", "application/json")];
            let answer = ask(&node, "POST /v1/transactions", &headers, batch.as_bytes());
            let results = answer.of_status(200)["results"].as_array().unwrap().clone();
            let ids: Vec<_> = results.iter().map(|result| result["id"].as_u64()).collect();
            assert!(ids[0].is_some() && ids.is_sorted(), "{results:?}");
        }
    };
    let drain = || {
        for _ in 0..7 {
            let node = (server_of(&cluster) + 1).to_string();
            done(waltz(["admin", "server", "drain", &node, "--server", &servers]));
            done(waltz(["admin", "server", "drain", &node, "--undo", "--server", &servers]));
        }
    };
    std::thread::scope(|scope| {
        cluster.http().into_iter().for_each(|node| _ = scope.spawn(|| append_batches(node)));
        let drained = scope.spawn(drain).join();
        is_over.store(true, Ordering::Relaxed);
        drained.unwrap();
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_was_paused_does_not_deny_what_its_successor_has_committed() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(&directory).await;
    let nodes = cluster.http();
    for _ in 0..3 {
        let paused = server_of(&cluster);
        let old = &nodes[paused];
        let other = &nodes[(paused + 1) % 3];
        post(old, 0, &json!({"data": "before"})).of_status(201);
        cluster.signal(paused, Signal::STOP).unwrap();
        let id: Value = post(other, 0, &json!({"data": "missed"})).of_status(201)["id"].take();
        let answers = std::thread::scope(|scope| {
            let append = scope.spawn(|| post(old, 0, &json!({"at": id, "data": "after"})));
            let fetch = scope.spawn(|| get(old, &format!("/v1/partitions/0/transactions/{id}")));
            // Both requests get time to reach the paused node's socket.
            post(other, 0, &json!({"data": "meanwhile"})).of_status(201);
            cluster.signal(paused, Signal::CONT).unwrap();
            [append, fetch].map(|request| request.join().unwrap())
        });
        for answer in answers {
            assert!([200, 201, 503].contains(&answer.status), "{}", answer.json());
        }
    }
}
