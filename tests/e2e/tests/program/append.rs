//! Tests `waltz append` with lines from standard input, and how commands react to a closed standard output.

use std::io::{BufRead, BufReader, Seek, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;
use serde_json::json;

use super::support::{Node, WALTZ, assert_fails, fed, json_lines, signal};

/// Starts `waltz append -`, with everything piped.
fn appending(node: &Node, flags: &[&str]) -> Child {
    Command::new(WALTZ)
        .args(["append", "--partition=0", "-", &format!("--server={}", node.address)])
        .args(flags)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts")
}

#[test]
fn lines_are_data_however_they_were_saved() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--partitions=2"]);
    let from_windows = b"\xef\xbb\xbfone\r\nK\xf6ln\r\n\r\nlast";
    let output = node.run_with_input(["append", "--partition=0", "-"], from_windows);
    assert_eq!((output.status.code(), &output.stderr[..]), (Some(0), &b""[..]));
    let feed = node.run(["feed", "--partition=0", "--data", "--json"]);
    let expected = [
        json!({"id": 0, "header": 0, "data": "one"}),
        json!({"id": 1, "header": 0, "data_base64": "S/Zsbg=="}),
        json!({"id": 2, "header": 0, "data": ""}),
        json!({"id": 3, "header": 0, "data": "last"}),
    ];
    assert_eq!(fed(&feed), expected);

    let negative = node.run(["append", "--partition=1", "--data", "-5 EUR"]);
    assert_eq!(negative.status.code(), Some(0));
    let feed = node.run(["feed", "--partition=1", "--data", "--json"]);
    assert_eq!(fed(&feed), [json!({"id": 0, "header": 0, "data": "-5 EUR"})]);
}

#[test]
fn long_lines_from_a_file_are_not_sent_faster_than_the_node_commits_them() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    let mut lines = tempfile::tempfile().unwrap();
    lines.write_all(("x".repeat(512 << 10) + "\n").repeat(300).as_bytes()).unwrap();
    lines.rewind().unwrap();
    let mut append = Command::new(WALTZ);
    append.args(["append", "--partition=0", "-", &format!("--server={}", node.address)]);
    let output = append.stdin(lines).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    assert_eq!(fed(&node.run(["feed", "--partition=0", "--json"])).len(), 300);
}

#[test]
fn a_closed_output_stops_no_writer() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    let mut append = appending(&node, &[]);
    let mut answers = BufReader::new(append.stdout.take().unwrap());
    let mut input = append.stdin.take().unwrap();
    writeln!(input, "first").unwrap();
    answers.read_line(&mut String::new()).unwrap();
    drop(answers);
    input.write_all("line\n".repeat(4_999).as_bytes()).unwrap();
    drop(input);
    let output = append.wait_with_output().unwrap();
    assert_eq!((output.status.code(), &output.stderr[..]), (Some(0), &b""[..]));
    let feed = node.run(["feed", "--partition=0", "--after=4997", "--json"]);
    let expected = [json!({"id": 4998, "header": 0}), json!({"id": 4999, "header": 0})];
    assert_eq!(fed(&feed), expected);
}

#[test]
fn a_closed_output_ends_a_reader_that_waits() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    assert_eq!(node.run(["append", "--partition=0", "--data=a"]).status.code(), Some(0));
    let mut feed = Command::new(WALTZ)
        .args(["feed", "--partition=0", "--follow", &format!("--server={}", node.address)])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the program starts");
    drop(feed.stdout.take());
    assert_eq!(feed.wait().unwrap().code(), Some(0));
}

#[test]
fn the_first_line_that_is_not_committed_is_named() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    let input = format!("a\n{}\nb\n", "x".repeat(200));
    let output = node.run_with_input(["append", "--partition=0", "--max-record=100", "-"], &input);
    let expected = "line 2 is not committed: refused: record of 264 bytes is over the limit of 100; \
        send less, or raise `limits.record` of the nodes (8M at most) and any lower limit that this client \
        sets\nlines read: 3, committed: 2, not committed: 1 (2)";
    assert_fails(&output, 1, expected);
}

#[test]
fn a_server_that_hangs_is_given_up_in_time() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    let mut append = appending(&node, &["--timeout=400ms"]);
    let mut answers = BufReader::new(append.stdout.take().unwrap());
    let mut input = append.stdin.take().unwrap();
    writeln!(input, "first").unwrap();
    answers.read_line(&mut String::new()).unwrap();
    node.signal(Signal::STOP);
    writeln!(input, "second").unwrap();
    // The input is still open.
    let status = append.wait().unwrap();
    let output = std::process::Output {
        status,
        stdout: Vec::new(),
        stderr: std::io::read_to_string(append.stderr.take().unwrap()).unwrap().into(),
    };
    assert_fails(
        &output,
        1,
        "line 2 may or may not be committed: node 1, which serves partition 0, did not",
    );
    assert_fails(&output, 1, "lines read: 2, committed: 1, in doubt: 1 (2); no later lines");
}

#[test]
fn a_partition_without_a_server_is_said_to_have_none() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--roles=coordinator,storage"]);
    let output = node.run(["append", "--partition=0", "--json", "--timeout=2s", "--data=a"]);
    assert_eq!(output.status.code(), Some(1));
    let error = json_lines(&output)[0]["error"].to_string();
    assert!(error.contains("partition 0 has no server, and got none within 2s"), "{error}");
    let lines = ["append", "--partition=0", "--timeout=2s", "-"];
    let output = node.run_with_input(lines, "a\n");
    assert_fails(&output, 1, "line 1 is not committed: partition 0 has no server");
}

#[test]
fn an_interrupted_append_prints_every_committed_line_and_says_where_to_resume() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--partitions=1"]);
    let mut append = appending(&node, &["--timeout=60s"]);
    let mut input = append.stdin.take().unwrap();
    let writer =
        std::thread::spawn(move || while input.write_all(&b"line\n".repeat(100)).is_ok() {});
    let mut answers = BufReader::new(append.stdout.take().unwrap()).lines();
    assert_eq!(answers.by_ref().take(2000).count(), 2000);
    signal(&append, Signal::INT);
    let printed = 2000 + answers.count();
    let output = append.wait_with_output().unwrap();
    writer.join().unwrap();
    let next = node.run(["append", "--partition=0", "--data=next", "--json"]);
    assert_eq!(json_lines(&next)[0]["id"], printed);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains(&format!("resume with line {} ", printed + 1)), "{said}");
    assert_eq!(output.status.signal(), Some(Signal::INT.as_raw()));
}

#[test]
fn a_line_that_an_interruption_has_cut_off_is_not_appended() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--partitions=1"]);
    let mut append = appending(&node, &[]);
    let mut input = append.stdin.take().unwrap();
    input.write_all(b"whole\nhal").unwrap();
    BufReader::new(append.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    signal(&append, Signal::INT);
    drop(input);
    let said = append.wait_with_output().unwrap().stderr;
    assert!(String::from_utf8_lossy(&said).contains("resume with line 2 "), "{said:?}");
    assert_eq!(fed(&node.run(["feed", "--partition=0", "--json"])).len(), 1);
}

#[test]
fn an_interrupted_change_says_how_to_go_on() {
    for (command, advice) in [
        ("admin log create orders", "run the command again"),
        ("consumer remove --partition=0 --name=audit", "run the command again"),
        ("worker remove mail", "run the command again"),
        ("schedule trigger nightly", "may have been appended"),
    ] {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap();
        let child = Command::new(WALTZ)
            .args(command.split(' '))
            .args([format!("--server={address}"), "--timeout=60s".to_owned()])
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program starts");
        silent.set_nonblocking(true).unwrap();
        crate::support::wait_until(|| silent.accept().is_ok(), command);
        signal(&child, Signal::TERM);
        let output = child.wait_with_output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(advice), "{command}: {output:?}");
        assert_eq!(output.status.signal(), Some(Signal::TERM.as_raw()));
    }
}
