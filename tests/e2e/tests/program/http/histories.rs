//! Tests HTTP queries by lock and event, and conditional appends, across retries, restarts and trims.

use serde_json::{Value, json};

use super::asking::{Events, get, post};
use crate::support::Node;

fn ids(page: &Value) -> Vec<u64> {
    page["transactions"].as_array().unwrap().iter().map(|one| one["id"].as_u64().unwrap()).collect()
}

#[test]
fn a_history_is_found_however_far_back_it_is() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0"]);
    let address = node.http.clone().unwrap();
    for (event, kind) in [("opened", "append"), ("looked", "read"), ("deposited", "append")] {
        let transaction = json!({"at": "none", "event": event, kind: ["account:7"], "data": event});
        let transaction =
            if kind == "read" { with(transaction, "at", json!(0)) } else { transaction };
        post(&address, 0, &with(transaction, "labels", json!({"by": event}))).of_status(201);
    }
    let lines = "x\n".repeat(40_000);
    let grown = node.run_with_input(["append", "--partition=0", "--append-lock=x:1", "-"], lines);
    assert!(grown.status.success());
    // The index is built from the journal.
    drop(node);
    let node = Node::start(data.path(), &["--http=0"]);
    let address = node.http.clone().unwrap();
    let ask = |rest: &str| get(&address, &format!("/v1/partitions/0/{rest}"));

    let page = ask("transactions?lock=account:7").of_status(200);
    assert_eq!((ids(&page), &page["mark"]), (vec![0, 1, 2], &json!("40002")), "readers, too");
    let changes = "transactions?query=[%7B%22locks%22:[%22account:7%22]%7D]";
    assert_eq!(ids(&ask(changes).of_status(200)), [0, 2]);
    assert_eq!(ids(&ask("transactions?lock=account:7&event=deposited").of_status(200)), [2]);
    let first = ask("transactions?lock=x:1&limit=2").of_status(200);
    assert_eq!(
        (ids(&first), &first["mark"], &first["newest"]),
        (vec![3, 4], &json!("4"), &json!("40002"))
    );
    assert_eq!(ids(&ask("search?lock=account:7").of_status(200)), [2, 1, 0], "readers, too");
    assert_eq!(ids(&ask("search?lock=account:7&label=by=looked").of_status(200)), [1]);
    assert_eq!(ids(&ask("search?lock=account:7&text=posit").of_status(200)), [2]);
    assert_eq!(ask("transactions?query=[]").status, 400);
    let shown = node.run(["feed", "--partition=0", "--lock=account:7", "--last=2", "--json"]);
    assert_eq!(String::from_utf8_lossy(&shown.stdout).lines().count(), 2);

    // The lock table has forgotten all that.
    let unless = |event| json!([{"events": [event], "locks": ["account:7"]}]);
    let close =
        |event| json!({"at": 0, "unless": unless(event), "append": ["account:7"], "data": "x"});
    let refused = post(&address, 0, &close("deposited")).of_status(409);
    assert_eq!(refused["conflict"], json!({"id": 2, "lock": "account:7", "exact": true}));
    assert_eq!(post(&address, 0, &with(close("deposited"), "request", json!("a"))).status, 409);
    let mut feed = Events::open(&address, "/v1/partitions/0/feed?lock=account:7", "").unwrap();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| ask("transactions?lock=account:7&after=2&wait=30s"));
        let once = with(close("withdrawn"), "request", json!("b"));
        assert_eq!(post(&address, 0, &once).of_status(201)["id"], 40_003);
        assert_eq!(post(&address, 0, &once).of_status(201)["repeated"], true);
        assert_eq!(ids(&waiting.join().unwrap().of_status(200)), [40_003]);
    });
    let fed: Vec<_> = feed.by_ref().take(4).map(|event| event.id).collect();
    assert_eq!(fed, ["0", "1", "2", "40003"]);
    assert_eq!(post(&address, 0, &json!({"unless": [{}], "data": "x"})).status, 400, "no mark");

    let trim = json!({"operation": "trim", "partitions": "0", "to": 1}).to_string();
    let json = [("Content-Type", "application/json")];
    super::asking::ask(&address, "POST /v1/operations", &json, trim.as_bytes()).of_status(200);
    assert_eq!(ask("transactions?lock=account:7").of_status(410)["start"], 1);
    assert_eq!(ids(&ask("transactions?lock=account:7&after=1").of_status(200)), [2, 40_003]);
    assert_eq!(ids(&ask("search?lock=account:7").of_status(200)), [40_003, 2]);
}

fn with(mut transaction: Value, field: &str, value: Value) -> Value {
    transaction[field] = value;
    transaction
}
