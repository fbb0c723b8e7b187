//! Tests appends over HTTP: locks and conflicts, binary data, and retried requests.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use waltz_bench::cluster::{ClusterPlan, LocalCluster};

use super::asking::{ask, get, insist, post};
use crate::support::{Node, WALTZ};

fn node(data: &tempfile::TempDir, flags: &[&str]) -> (Node, String) {
    let node = Node::start(data.path(), &[&["--http=0", "--partitions=2"], flags].concat());
    let address = node.http.clone().expect("it has the interface");
    (node, address)
}

#[test]
fn a_transaction_is_appended_unless_a_lock_was_changed() {
    let data = tempfile::tempdir().unwrap();
    let (node, address) = node(&data, &[]);
    let deposit = |at: Value, data| json!({"at": at, "write": ["account:7"], "data": data});
    let append = |at, data| post(&address, 1, &deposit(at, data));

    let opened = append(json!("none"), "open account 7");
    let told = opened.of_status(201);
    assert_eq!((&told["partition"], &told["id"]), (&json!(1), &json!(0)));
    assert_eq!(opened.headers["location"], "/v1/partitions/1/transactions/0");
    assert_eq!(append(json!(0), "deposit 100").of_status(201)["id"], 1);
    let refused = append(json!("0"), "deposit 50").of_status(409);
    assert_eq!(refused["conflict"], json!({"id": 1, "lock": "account:7", "exact": true}));
    let error = "account:7 was changed by transaction 1; apply that first, and compute again";
    assert_eq!(refused["error"], error);

    // Commands and other clients know the same locks.
    let late =
        node.run(["append", "--partition=1", "--data=x", "--write-lock=account:7", "--at=0"]);
    assert_eq!(late.status.code(), Some(3));
    assert_eq!(post(&address, 7, &json!({"data": "x"})).status, 404);
    let ahead = append(json!(99), "from elsewhere").of_status(422);
    assert!(ahead["error"].as_str().unwrap().contains("another cluster"), "{ahead}");
}

#[test]
fn a_number_and_its_text_conflict_in_either_order() {
    let data = tempfile::tempdir().unwrap();
    let (_node, address) = node(&data, &[]);
    let create = |lock| post(&address, 0, &json!({"at": "none", "write": [lock], "data": "x"}));
    for (first, second) in [("account:7", "account=7"), ("account=8", "account:8")] {
        let id = &create(first).of_status(201)["id"];
        assert_eq!(
            create(second).of_status(409)["conflict"],
            json!({"id": id, "lock": second, "exact": true})
        );
    }
}

#[test]
fn a_key_is_created_once_at_any_length_of_the_log() {
    let data = tempfile::tempdir().unwrap();
    let (node, address) = node(&data, &[]);
    let create = |lock| json!({"at": "none", "write": [lock], "data": "x"});
    post(&address, 0, &create("user=ada")).of_status(201);
    let grown = node.run_with_input(["append", "--partition=0", "-"], "x\n".repeat(40_000));
    assert!(grown.status.success());

    assert_eq!(post(&address, 0, &create("user=bob")).of_status(201)["id"], 40_001);
    let refused = post(&address, 0, &create("user=ada")).of_status(409);
    assert_eq!(refused["conflict"], json!({"id": 0, "lock": "user=ada", "exact": true}));

    let mut all = [create("user=eve"), json!({"data": "x"})];
    all.iter_mut().for_each(|one| one["partition"] = json!(0));
    let body = json!({"transactions": all}).to_string();
    let kind = [("Content-Type", "application/json")];
    let answer = ask(&address, "POST /v1/transactions", &kind, body.as_bytes()).of_status(200);
    assert_eq!([0, 1].map(|index| answer["results"][index]["id"].clone()), [40_002, 40_003]);

    let run =
        |lock| node.run(["append", "--partition=0", "--data=x", "--at=none", "--write-lock", lock]);
    assert_eq!(run("user=tom").status.code(), Some(0));
    assert_eq!(run("user=ada").status.code(), Some(3));
}

#[test]
fn many_transactions_of_a_request_keep_their_order_and_end_one_by_one() {
    let data = tempfile::tempdir().unwrap();
    let (_node, address) = node(&data, &[]);
    let many = |all: &[Value]| {
        let body = json!({"transactions": all}).to_string();
        let kind = [("Content-Type", "application/json")];
        ask(&address, "POST /v1/transactions", &kind, body.as_bytes())
    };
    let named = |n| json!({"partition": n % 2, "request": format!("request-{n}"), "data": "x"});
    let all: Vec<_> = (0..1000).map(named).collect();
    for repeated in [Value::Null, json!(true)] {
        let told = many(&all).of_status(200);
        assert_eq!(told["results"].as_array().unwrap().len(), all.len());
        for (n, result) in told["results"].as_array().unwrap().iter().enumerate() {
            let told = ["status", "partition", "id", "repeated"].map(|name| result[name].clone());
            assert_eq!(told, [json!(201), json!(n % 2), json!(n / 2), repeated.clone()]);
        }
    }

    let locked = json!({"partition": 0, "at": 499, "write": ["account:7"], "data": "x"});
    let told = many(&[locked.clone(), json!({"partition": 7, "data": "x"}), locked]).of_status(200);
    let statuses = [0, 1, 2].map(|index| told["results"][index]["status"].clone());
    assert_eq!(statuses, [201, 404, 409]);
    assert_eq!(told["results"][2]["conflict"]["id"], 500);

    // A transaction over a limit is refused by itself.
    let crowded = json!({"partition": 1, "append": vec!["a:1"; 1025], "data": "x"});
    let told = many(&[crowded, json!({"partition": 1, "data": "x"})]).of_status(200);
    assert_eq!([0, 1].map(|index| told["results"][index]["status"].clone()), [413, 201]);

    // A request that is wrong appends nothing.
    let wrong = many(&[named(2000), json!({"data": "x"})]).of_status(400);
    assert_eq!(wrong["error"], "transactions[1]: `partition` is missing");
    assert_eq!(many(&vec![named(2000); 1001]).status, 400);
    assert_eq!(post(&address, 0, &json!({"data": "x"})).of_status(201)["id"], 501);
}

#[test]
fn events_and_labels_stand_beside_the_data() {
    let data = tempfile::tempdir().unwrap();
    let (_node, address) = node(&data, &[]);
    let labels = json!({"currency": "EUR", "note": "a=b"});
    let deposit = json!({"event": "deposited", "labels": labels, "data": "ten"});
    post(&address, 0, &deposit).of_status(201);
    let bare = |query: &str| {
        let request = format!("POST /v1/partitions/0/transactions?{query}");
        ask(&address, &request, &[("Content-Type", "application/octet-stream")], b"ten")
    };
    bare("event=withdrawn&label=currency=EUR&label=note=a=b").of_status(201);
    assert!(bare("label=currency").of_status(400)["error"].as_str().unwrap().contains("NAME=TEXT"));
    for (id, event) in [(0, "deposited"), (1, "withdrawn")] {
        let one = get(&address, &format!("/v1/partitions/0/transactions/{id}")).of_status(200);
        assert_eq!((&one["event"], &one["labels"]), (&json!(event), &labels));
        let found = get(&address, &format!("/v1/partitions/0/search?event={event}")).of_status(200);
        assert_eq!(found["transactions"][0]["id"], id);
        assert_eq!(found["transactions"].as_array().map(Vec::len), Some(1));
    }
}

#[test]
fn bytes_stay_bytes() {
    let data = tempfile::tempdir().unwrap();
    let (_node, address) = node(&data, &[]);
    let bytes: Vec<u8> = (0..=255).collect();
    let bare = |query: &str, data: &[u8]| {
        let request = format!("POST /v1/partitions/0/transactions?{query}");
        ask(&address, &request, &[("Content-Type", "application/octet-stream")], data)
    };
    assert_eq!(bare("header=9&append=a:1", &bytes).of_status(201)["id"], 0);
    let text = "<script>alert('ö\n\u{2028}')</script>";
    post(&address, 0, &json!({"data": text})).of_status(201);
    let records = json!([{"header": 1, "data": "a"}, {"header": 0, "data_base64": "/w=="}]);
    post(&address, 0, &json!({"records": records})).of_status(201);

    let raw = get(&address, "/v1/partitions/0/transactions/0/data");
    assert_eq!((raw.status, &raw.body), (200, &bytes));
    assert_eq!(raw.headers["x-content-type-options"], "nosniff");
    let one = get(&address, "/v1/partitions/0/transactions/0").of_status(200);
    assert_eq!((&one["header"], &one["at"]), (&json!(9), &Value::Null));
    assert_eq!(one["locks"][0]["kind"], "append");
    assert!(one["data_base64"].as_str().unwrap().starts_with("AAECAwQF"), "{one}");

    let page = get(&address, "/v1/partitions/0/transactions?after=0").of_status(200);
    assert_eq!((&page["mark"], &page["newest"]), (&json!("2"), &json!("2")));
    assert_eq!(page["transactions"][0]["data"], text);
    assert_eq!(page["transactions"][1]["records"], records);
    let encoded = get(&address, "/v1/partitions/0/transactions?after=0&limit=1&data=base64");
    let encoded = encoded.of_status(200);
    assert!(encoded["transactions"][0]["data_base64"].is_string(), "{encoded}");
    assert_eq!(encoded["mark"], "1");
    assert_eq!(get(&address, "/v1/partitions/0/transactions/3").status, 404);

    let too_long = bare("", &vec![b'x'; 1_200_000]);
    assert!(too_long.of_status(413)["error"].as_str().unwrap().contains("1048576"));
}

#[test]
fn who_waits_for_a_transaction_gets_it_when_it_comes() {
    let data = tempfile::tempdir().unwrap();
    let (node, address) = node(&data, &[]);
    let page = |query: &str| get(&address, &format!("/v1/partitions/0/transactions?{query}"));
    let nothing = page("wait=100ms").of_status(200);
    let log = &nothing["log"];
    let empty = json!({"transactions": [], "mark": "none", "newest": "none", "log": log});
    assert_eq!(nothing, empty);
    std::thread::scope(|scope| {
        let began = Instant::now();
        let waiting = scope.spawn(|| page("wait=30s").of_status(200));
        assert!(node.run(["append", "--partition=0", "--data=a"]).status.success());
        let came = waiting.join().unwrap();
        assert_eq!(came["transactions"][0]["data"], "a");
        assert!(began.elapsed() < Duration::from_secs(20), "it did not wait to the end");
    });
    // What is committed is there at once, by whomever.
    assert!(node.run(["append", "--partition=0", "--data=b"]).status.success());
    assert_eq!(page("after=0").of_status(200)["transactions"][0]["data"], "b");
}

#[test]
fn a_request_is_appended_once_however_often_and_late_it_is_sent() {
    let data = tempfile::tempdir().unwrap();
    let (node, address) = node(&data, &[]);
    let send = |request: &str, at: u64, data: &str| {
        let locks = ["account:7"];
        let deposit = json!({"request": request, "at": at, "write": locks, "data": data});
        post(&address, 0, &deposit)
    };
    post(&address, 0, &json!({"data": "open"})).of_status(201);
    let sent = send("a", 0, "deposit").of_status(201);
    assert_eq!(sent, json!({"partition": 0, "id": 1, "log": sent["log"]}));
    let repeated = json!({"partition": 0, "id": 1, "log": sent["log"], "repeated": true});
    assert_eq!(send("a", 0, "deposit").of_status(201), repeated);
    // Computed again on what was seen since, as by who never got the answer.
    assert_eq!(send("a", 1, "another deposit").of_status(201), repeated);
    // Another one's change is newer than the request, and no reason to send it once more.
    assert_eq!(send("b", 1, "deposit").of_status(201)["id"], 2);
    assert_eq!(send("a", 0, "deposit").of_status(201), repeated);
    assert_eq!(send("c", 0, "deposit").of_status(409)["conflict"]["id"], 2);
    assert_eq!(send("c", 2, "deposit").of_status(201)["id"], 3);

    // The lock table has forgotten all that; the log has not.
    let lines = "x\n".repeat(40_000);
    let grown = node.run_with_input(["append", "--partition=0", "--append-lock=x:1", "-"], lines);
    assert!(grown.status.success());
    assert_eq!(send("a", 0, "deposit").of_status(201), repeated);
    assert_eq!(send("b", 3, "deposit").of_status(201)["id"], 2);
    let exact = json!({"id": 3, "lock": "account:7", "exact": true});
    assert_eq!(send("d", 0, "deposit").of_status(409)["conflict"], exact);
    assert_eq!(send("e", 3, "deposit").of_status(201)["id"], 40_004, "nothing stands against it");
    assert_eq!(send("e", 40_004, "deposit").of_status(201)["id"], 40_004);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_appended_once_while_nodes_are_killed() {
    const REQUESTS: u64 = 400;
    let directory = tempfile::tempdir().unwrap();
    let plan =
        ClusterPlan { partitions: 1, http: true, ..ClusterPlan::new(WALTZ, directory.path()) };
    let mut cluster = LocalCluster::start(&plan).await.unwrap();
    let nodes = cluster.http();
    let appending = std::thread::spawn({
        let nodes = nodes.clone();
        move || {
            let mut ids = Vec::new();
            for number in 0..REQUESTS {
                let request = format!("request-{number}");
                let transaction = json!({"request": request, "data": number.to_string()});
                // Every one is sent twice, at different nodes and as if the first answer was lost.
                let first = insist(&nodes, number as usize, &transaction).of_status(201);
                let again = insist(&nodes, number as usize + 1, &transaction).of_status(201);
                assert_eq!((&first["id"], &again["repeated"]), (&again["id"], &json!(true)));
                ids.push(first["id"].as_u64().unwrap());
            }
            ids
        }
    });
    let mut victim = 0;
    while !appending.is_finished() {
        cluster.kill(victim).await.unwrap();
        tokio::time::sleep(Duration::from_millis(300)).await;
        cluster.restart(victim).await.unwrap();
        tokio::time::sleep(Duration::from_millis(700)).await;
        victim = (victim + 1) % cluster.len();
    }
    let ids = appending.join().unwrap();
    let mut read = Vec::new();
    let mut mark = "none".to_owned();
    while read.len() < REQUESTS as usize {
        let path = format!("/v1/partitions/0/transactions?limit=1000&wait=5s&after={mark}");
        let page = get(&nodes[0], &path).of_status(200);
        mark = page["mark"].as_str().unwrap().to_owned();
        let found = page["transactions"].as_array().unwrap();
        read.extend(found.iter().map(|one| (one["id"].as_u64(), one["data"].clone())));
    }
    let expected = ids.iter().enumerate();
    let expected: Vec<_> = expected.map(|(at, id)| (Some(*id), json!(at.to_string()))).collect();
    assert_eq!(read, expected, "each request is in the log once, in order");
}

/// Who sends on although the answer is there still gets to read it.
#[test]
fn a_refusal_before_the_whole_body_has_come_is_heard() {
    let data = tempfile::tempdir().unwrap();
    let (_node, address) = node(&data, &[]);
    let form = [("Content-Type", "text/plain")];
    let append = "POST /v1/partitions/0/transactions";
    assert_eq!(ask(&address, append, &form, &vec![b'a'; 8 << 20]).status, 415);
}
