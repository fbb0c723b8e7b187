//! Tests the start positions and output of `waltz feed`, for one partition and for all.

use std::process::Command;

use serde_json::{Value, json};

use super::support::{Node, WALTZ, assert_fails, json_lines, stdout};

/// A node whose partitions have 30, none and 5 transactions; every third changes account 7.
fn node(data: &std::path::Path) -> Node {
    let node = Node::start(data, &["--partitions=3"]);
    for (partition, count) in [(0, 30), (2, 5)] {
        for n in 0..count {
            let partition = format!("--partition={partition}");
            let lock = format!("--append-lock=account:{}", 7 + n % 3);
            let data = format!("--data={n}");
            assert!(node.run(["append", &partition, &lock, &data]).status.success());
        }
    }
    node
}

fn ids(lines: &[Value]) -> Vec<u64> {
    lines.iter().filter_map(|line| line["id"].as_u64()).collect()
}

#[test]
fn the_last_transactions_are_shown_and_those_with_a_lock() {
    let data = tempfile::tempdir().unwrap();
    let node = node(data.path());
    let read = |[one, other]: [&str; 2]| {
        ids(&json_lines(&node.run(["feed", "--partition=0", "--json", one, other])))
    };
    assert_eq!(read(["--last=3", "--data"]), [27, 28, 29]);
    assert_eq!(read(["--last=3", "--lock=account:7"]), [21, 24, 27]);
    assert_eq!(read(["--lock=account:8", "--after=20"]), [22, 25, 28]);
    assert_eq!(read(["--lock=account:99", "--data"]), [] as [u64; 0]);
    assert_eq!(read(["--after=end", "--data"]), [] as [u64; 0]);
    let data = node.run(["feed", "--partition=0", "--last=1", "--data"]);
    assert!(stdout(&data).ends_with("29           0  29\n"), "{data:?}");
    let neither = node.run(["feed", "--partition=0", "--last=1", "--after=3"]);
    assert_fails(&neither, 2, "cannot be used with");
    assert_fails(&node.run(["feed", "--partition=0", "--after=x"]), 2, "`none`, or `end`");
}

#[test]
fn all_partitions_are_read_and_go_on_from_the_marks_that_were_shown() {
    let data = tempfile::tempdir().unwrap();
    let node = node(data.path());
    let mut marks = "{}".to_owned();
    let mut seen = Vec::new();
    for count in ["--count=7", "--count=1", "--count=1000", "--count=1000"] {
        let given = format!("--marks={marks}");
        let mut lines = json_lines(&node.run(["feed", "--all", "--json", count, &given]));
        marks = lines.pop().expect("the last line has the marks").to_string();
        seen.push(lines.len());
        for line in lines {
            assert!(line["partition"] == 0 || line["partition"] == 2, "{line}");
        }
    }
    assert_eq!(seen, [7, 1, 27, 0], "each of the 35 is shown once");
    let marks: Value = serde_json::from_str(&marks).unwrap();
    let next = ["0", "1", "2"].map(|partition| marks["marks"][partition]["next"].clone());
    assert_eq!(next, [json!(30), json!(0), json!(5)]);

    let table = stdout(&node.run(["feed", "--all", "--after=end"]));
    let (_, shown) = table.split_once("marks: ").expect("it ends with them");
    assert_eq!(serde_json::from_str::<Value>(shown).unwrap(), marks["marks"]);
    assert_fails(&node.run(["feed", "--all", "--after=3"]), 1, "applies to one partition only");
    assert_fails(&node.run(["feed", "--all", "--marks=7"]), 2, "in single quotes");
    assert_fails(&node.run(["feed"]), 2, "--partition <P>");
}

#[test]
fn events_and_labels_are_shown_and_tell_transactions_apart() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    for event in ["deposited", "withdrawn", "deposited"] {
        let event = format!("--event={event}");
        let labels = ["--label=currency=EUR", "--label=traceparent=00-1-2-01"];
        let append = ["append", "--partition=0", &event, labels[0], labels[1], "--data=ten"];
        assert!(node.run(append).status.success());
    }
    assert!(node.run(["append", "--partition=0", "--header=3", "--data=other"]).status.success());
    let read = |filter: &str| json_lines(&node.run(["feed", "--partition=0", "--json", filter]));
    let deposited = read("--event=deposited");
    assert_eq!(ids(&deposited), [0, 2]);
    assert_eq!(deposited[0]["event"], "deposited");
    let labels = json!({"currency": "EUR", "traceparent": "00-1-2-01"});
    assert_eq!(deposited[0]["labels"], labels);
    assert_eq!(ids(&read("--header=3")), [3]);
    let last = stdout(&node.run(["feed", "--partition=0", "--event=withdrawn", "--data"]));
    assert!(last.ends_with("[withdrawn currency=EUR traceparent=00-1-2-01]  ten\n"), "{last}");
    let wrong = node.run(["append", "--partition=0", "--label=currency", "--data=ten"]);
    assert_fails(&wrong, 2, "write a label as NAME=TEXT");
}

#[test]
fn a_reader_may_be_slow() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    let line = "x".repeat(64 << 10);
    let lines = format!("{line}\n").repeat(500);
    let appended = node.run_with_input(["append", "--partition=0", "-"], lines);
    assert!(appended.status.success(), "{}", String::from_utf8_lossy(&appended.stderr));
    let feed = r#""$0" feed --partition 0 --data --timeout 2s --server "$1" | (head -c 1; sleep 5; wc -l)"#;
    let read = Command::new("sh").args(["-c", feed, WALTZ, &node.address]).output().unwrap();
    assert_eq!(stdout(&read).trim_start_matches(|first: char| !first.is_ascii_digit()), "501\n");
    assert_eq!(String::from_utf8_lossy(&read.stderr), "");
}
