//! Tests that consecutive pages, which share a feed, are those that any other reader would get.

use super::asking::get;
use crate::support::Node;

const LENGTH: u64 = 1000;

fn node_with_numbers(data: &tempfile::TempDir) -> Node {
    let node = Node::start(data.path(), &["--http=0"]);
    let lines = String::from_iter((0..LENGTH).map(|id| format!("{id}\n")));
    let output = node.run_with_input(["append", "--partition=0", "-"], lines.as_bytes());
    assert!(output.status.success(), "{output:?}");
    node
}

fn path(first: u64, limit: u64) -> String {
    let after = first.checked_sub(1).map_or("none".to_owned(), |id| id.to_string());
    format!("/v1/partitions/0/transactions?after={after}&limit={limit}")
}

/// Checks a page, and returns the first id of the next one.
#[track_caller]
fn read(node: &Node, first: u64, limit: u64) -> u64 {
    let page = get(node.http.as_ref().unwrap(), &path(first, limit)).of_status(200);
    let end = LENGTH.min(first + limit);
    let data = page["transactions"].as_array().unwrap().iter().map(|one| one["data"].as_str());
    assert!(data.map(|text| text.unwrap().parse::<u64>().unwrap()).eq(first..end), "{page}");
    assert_eq!([&page["mark"], &page["newest"]], [&(end - 1).to_string(), "999"]);
    end
}

#[test]
fn pages_of_any_length_follow_each_other_and_can_be_repeated() {
    let data = tempfile::tempdir().unwrap();
    let node = node_with_numbers(&data);
    let mut first = 0;
    for limit in [3, 1, 100, 7, 65, 200].into_iter().cycle() {
        read(&node, first, limit);
        first = read(&node, first, limit + 1);
        if first == LENGTH {
            break;
        }
    }
}
