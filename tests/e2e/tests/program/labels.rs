//! Tests that labels cannot use the names reserved for the event and the condition, over HTTP or in commands.

use serde_json::json;

use crate::backup::stored_backup;
use crate::http::asking::{ask, get, post};
use crate::support::{Node, assert_fails, json_lines};

#[test]
fn reserved_names_are_refused_in_appends_and_filters() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(&directory.path().join("data"), &["--http=0", "--partitions=2"]);
    let address = node.http.as_deref().unwrap();
    for (name, encoded) in [("", ""), ("\0unless", "%00unless")] {
        let transaction = json!({"event": "sold", "labels": {name: "web"}, "data": "a"});
        let request = format!("POST /v1/partitions/0/transactions?event=sold&label={encoded}=web");
        let bare = ask(address, &request, &[("Content-Type", "application/octet-stream")], b"a");
        let mut among_others = transaction.clone();
        among_others["partition"] = 0.into();
        let list = json!({"transactions": [among_others]}).to_string();
        let kind = ("Content-Type", "application/json");
        let many = ask(address, "POST /v1/transactions", &[kind], list.as_bytes());
        for answer in [post(address, 0, &transaction), bare, many] {
            let error = answer.of_status(400).to_string();
            assert!(error.contains("is reserved"), "{error}");
        }
    }
    let refused = node.run(["append", "--partition=0", "--label==web", "--data=a"]);
    assert_fails(&refused, 2, "the label name \"\" is reserved for the transaction's event");

    // Names that only resemble the reserved ones are ordinary labels.
    let labels = json!({"\0": "a", "\0unless ": "b", "event": "web", "unless": "c"});
    let unless = json!([{"events": ["sold"]}]);
    let sold =
        json!({"at": "none", "event": "sold", "labels": labels, "unless": unless, "data": "a"});
    assert_eq!(post(address, 0, &sold).of_status(201)["id"], 0, "nothing was stored before");
    post(address, 0, &sold).of_status(409);
    let found = |filter: &str| {
        let answer = get(address, &format!("/v1/partitions/0/search?{filter}")).of_status(200);
        answer["transactions"].as_array().unwrap().len()
    };
    let filters = ["event=sold", "label=event=web", "event=web"];
    assert_eq!(filters.map(found), [1, 1, 0]);
    get(address, "/v1/partitions/0/search?label==sold").of_status(400);

    // The restore of a partition's backup file appends the same labels once more.
    let file = stored_backup("labels");
    let restored = node.run(["backup", "restore", "--partition=1", "--from", &file]);
    assert!(restored.status.success(), "{restored:?}");
    let fed = json_lines(&node.run(["feed", "--partition=1", "--json"]));
    assert_eq!((&fed[0]["event"], &fed[0]["labels"]), (&json!("sold"), &labels));
}
