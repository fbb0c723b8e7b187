//! Tests that pages and feeds with `groups=whole` never end inside an atomic group.

use serde_json::{Value, json};

use super::asking::{Events, ask, get};
use crate::support::Node;

fn ids(item: &Value) -> Vec<u64> {
    let transactions = item["transactions"].as_array().unwrap();
    transactions.iter().map(|one| one["id"].as_u64().unwrap()).collect()
}

#[test]
fn a_reader_gets_a_debit_together_with_its_credit() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
    let address = node.http.as_ref().unwrap();
    // The second group is longer than a page, and than a batch of a feed.
    for events in [&["debit", "credit", "note"][..], &["debit"; 300], &["credit"]] {
        let members =
            events.iter().map(|event| json!({"partition": 0, "event": event, "data": ""}));
        let body = json!({"atomic": true, "transactions": Vec::from_iter(members)}).to_string();
        let headers = [("Content-Type", "application/json")];
        ask(address, "POST /v1/transactions", &headers, body.as_bytes()).of_status(200);
    }
    let page = |query: &str| get(address, &format!("/v1/partitions/0/transactions?{query}"));
    assert_eq!(ids(&page("limit=1").of_status(200)), [0]);
    for (filter, first) in [("", 0..3), ("&event=debit&event=credit", 0..2)] {
        let feed = format!("/v1/partitions/0/feed?groups=whole{filter}");
        let mut feed = Events::open(address, &feed, "none").unwrap();
        let mut after = "none";
        for (expected, mark) in [(first, "2"), (3..303, "302"), (303..304, "303")] {
            let expected = (Vec::from_iter(expected), mark);
            let page = page(&format!("groups=whole&limit=1&after={after}{filter}")).of_status(200);
            assert_eq!((ids(&page), page["mark"].as_str().unwrap()), expected);
            let event = feed.next().unwrap();
            assert_eq!((ids(&event.data), event.id.as_str()), expected);
            after = mark;
        }
    }
}
