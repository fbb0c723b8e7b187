//! Tests HTTP feeds: they survive failovers, and a reader can resume at another node without gaps or duplicates.

use std::time::Duration;

use serde_json::{Value, json};
use waltz_bench::cluster::{ClusterPlan, LocalCluster};

use super::asking::{Events, ask, begin, get, insist, post};
use crate::health::{self, HEALTH, total, wait_for};
use crate::support::{Node, WALTZ};

const FEED: &str = "/v1/partitions/0/feed";

#[test]
fn a_reader_goes_on_after_its_last_event() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0"]);
    let address = node.http.as_deref().unwrap();
    for (header, data) in [(1, "a"), (2, "b"), (1, "c")] {
        post(address, 0, &json!({"header": header, "data": data})).of_status(201);
    }
    let mut events = Events::open(address, FEED, "").unwrap();
    let first = events.next().unwrap();
    assert_eq!((first.id.as_str(), &first.data["data"]), ("0", &json!("a")));
    assert_eq!(first.data["partition"], 0);
    drop(events);
    // A browser comes back to the same address, with this header.
    let mut events = Events::open(address, &format!("{FEED}?after=none"), &first.id).unwrap();
    assert_eq!(events.next().unwrap().data["data"], "b");

    let mut ones = Events::open(address, &format!("{FEED}?header=1&data=none"), "").unwrap();
    let ids: Vec<_> = ones.by_ref().take(2).map(|event| event.data["id"].clone()).collect();
    assert_eq!(ids, [0, 2]);

    // Where a feed of what is new begins is known before anything new comes.
    let mut newest = Events::open(address, &format!("{FEED}?after=newest"), "").unwrap();
    post(address, 0, &json!({"data": "d"})).of_status(201);
    assert_eq!(newest.next().unwrap().data["data"], "d");
    assert_eq!(get(address, "/v1/partitions/99/feed").status, 404);
    assert_eq!(get(address, &format!("{FEED}?after=x")).status, 400);
}

#[test]
fn a_reader_that_stands_still_holds_no_feed_and_misses_nothing() {
    const RECORDS: u64 = 40;
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", HEALTH]);
    let address = node.http.as_deref().unwrap();
    // More than sockets hold.
    let bare = [("Content-Type", "application/octet-stream")];
    let long = vec![b'x'; 500_000];
    for _ in 0..RECORDS {
        ask(address, "POST /v1/partitions/0/transactions", &bare, &long).of_status(201);
    }
    let mounts = |metrics: &str| total(metrics, "waltz_mounts");
    let without = mounts(&health::get(&node, "/metrics").1);
    let mut ids = Events::open(address, FEED, "").unwrap().map(|event| event.id);
    assert_eq!(ids.next().as_deref(), Some("0"));
    wait_for(&node, "/metrics", |_, metrics| mounts(metrics) <= without);
    for id in 1..RECORDS {
        assert_eq!(ids.next(), Some(id.to_string()));
    }
}

#[test]
fn a_feed_that_matches_nothing_tells_how_far_it_is() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0"]);
    let address = node.http.as_deref().unwrap();
    for _ in 0..3 {
        post(address, 0, &json!({"data": "x"})).of_status(201);
    }
    let feeds = ["event=sold", "event=sold&progress=true", "header=9&progress=true"].map(|query| {
        let request = format!("GET /v1/partitions/0/feed?{query}");
        begin(address, &request, &[("Accept", "application/x-ndjson")], b"").unwrap().2
    });
    let first = feeds.map(|feed| std::io::BufRead::lines(feed).next().unwrap().unwrap());
    assert_eq!(first, ["", r#"{"mark":"2"}"#, r#"{"mark":"2"}"#]);
}

#[test]
fn a_feed_of_lines_says_the_same() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=2"]);
    let address = node.http.as_deref().unwrap();
    for partition in [0, 1, 1] {
        post(address, partition, &json!({"data": "x"})).of_status(201);
    }
    let read = |after: &str, count| {
        let request = format!("GET /v1/feed?partition=0,1&after={after}");
        let accept = [("Accept", "application/x-ndjson")];
        let (status, headers, lines) = begin(address, &request, &accept, b"").unwrap();
        assert_eq!(
            (status, headers["content-type"].as_str()),
            (200, "application/x-ndjson; charset=utf-8")
        );
        let lines = std::io::BufRead::lines(lines).map(|line| line.unwrap());
        let lines = lines.filter(|line| !line.is_empty()).take(count);
        lines.map(|line| serde_json::from_str(&line).unwrap()).collect::<Vec<Value>>()
    };
    let all = read("0:none", 3);
    let partitions: Vec<_> = all.iter().map(|line| line["partition"].as_u64().unwrap()).collect();
    assert_eq!(partitions.iter().sum::<u64>(), 2, "{all:?}");
    assert_eq!(all[2]["mark"], "0:0,1:1");
    // From each place, what follows is what is left.
    for at in 0..2 {
        let rest = read(all[at]["mark"].as_str().unwrap(), 2 - at);
        let name = |line: &Value| (line["partition"].as_u64(), line["id"].as_u64());
        let mut rest: Vec<_> = rest.iter().map(name).collect();
        let mut left: Vec<_> = all[at + 1..].iter().map(name).collect();
        rest.sort_unstable();
        left.sort_unstable();
        assert_eq!(rest, left);
    }
}

#[test]
fn a_mark_that_was_trimmed_away_gets_an_event_that_says_so() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0"]);
    let address = node.http.as_deref().unwrap();
    for _ in 0..10 {
        post(address, 0, &json!({"data": "x"})).of_status(201);
    }
    let trim = ["admin", "partition", "trim", "--partition=0", "--to=6", "--yes"];
    assert!(node.run(trim).status.success());
    let event = Events::open(address, FEED, "2").unwrap().next().unwrap();
    assert_eq!((event.name.as_str(), event.id.as_str()), ("trimmed", "2"));
    assert_eq!((&event.data["after"], &event.data["start"]), (&json!(2), &json!(6)));
    assert_eq!(Events::open(address, FEED, "6").unwrap().next().unwrap().id, "7");
    let page = get(address, "/v1/partitions/0/transactions?after=2").of_status(410);
    assert_eq!(page["start"], 6);
}

#[test]
fn trims_wait_for_a_consumer_whatever_it_is_called() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0"]);
    let address = node.http.as_deref().unwrap();
    post(address, 0, &json!({"data": "x"})).of_status(201);
    let path = "/v1/partitions/0/consumers/%3Cb%3E%20a%2Fb";
    let put = |applied| ask(address, &format!("PUT {path}?applied={applied}"), &[], b"").status;
    assert_eq!((put("0"), put("7"), put("x")), (204, 422, 400));
    let status = get(address, "/v1/status").of_status(200);
    let consumer = &status["partitions"][0]["consumers"][0];
    assert_eq!((&consumer["name"], &consumer["applied"]), (&json!("<b> a/b"), &json!(0)));
    let remove = || ask(address, &format!("DELETE {path}"), &[], b"").status;
    assert_eq!((remove(), remove()), (204, 404));
    let hold = "/v1/partitions/0/consumers/__waltz.entities";
    for request in [format!("PUT {hold}?applied=0"), format!("DELETE {hold}")] {
        assert_eq!(ask(address, &request, &[], b"").status, 400);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_outlives_servers_and_goes_on_elsewhere_when_its_own_node_dies() {
    const COUNT: u64 = 2000;
    let directory = tempfile::tempdir().unwrap();
    let plan =
        ClusterPlan { partitions: 1, http: true, ..ClusterPlan::new(WALTZ, directory.path()) };
    let mut cluster = LocalCluster::start(&plan).await.unwrap();
    let appending = std::thread::spawn({
        let nodes = cluster.http();
        move || {
            for number in 0..COUNT {
                let transaction =
                    json!({"request": format!("request-{number}"), "data": number.to_string()});
                insist(&nodes, 0, &transaction).of_status(201);
            }
        }
    });
    let reading = std::thread::spawn({
        let nodes = cluster.http();
        move || {
            let mut read = Vec::new();
            let mut last_id = String::new();
            let mut opened = 0;
            while read.len() < COUNT as usize {
                let node = &nodes[opened % nodes.len()];
                opened += 1;
                let Ok(mut events) = Events::open(node, FEED, &last_id) else { continue };
                for event in events.by_ref() {
                    assert_eq!(event.name, "", "{event:?}");
                    read.push((event.data["id"].as_u64(), event.data["data"].clone()));
                    if read.len() == COUNT as usize {
                        break;
                    }
                }
                last_id = events.last_id;
            }
            (read, opened)
        }
    });
    let mut victim = 0;
    while !reading.is_finished() {
        tokio::time::sleep(Duration::from_millis(500)).await;
        cluster.kill(victim).await.unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.restart(victim).await.unwrap();
        victim = (victim + 1) % cluster.len();
    }
    appending.join().unwrap();
    let (read, opened) = reading.join().unwrap();
    let expected: Vec<_> = (0..COUNT).map(|id| (Some(id), json!(id.to_string()))).collect();
    assert_eq!(read, expected, "no gap and no double");
    assert!(opened > 1, "the feed's own node was killed");
}
