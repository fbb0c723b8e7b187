//! Tests a node whose standard error is not read, and the watchdog that restarts a node that hangs.

use std::io::{self, PipeReader, Write};
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;
use std::time::Duration;

use rustix::fs::{OFlags, fcntl_setfl};

use super::health::{HEALTH, get, total};
use super::support::{Node, bounded_command};

/// A pipe that takes no more bytes as long as its reader is kept.
fn full_pipe() -> (PipeReader, Stdio) {
    let (reader, mut writer) = io::pipe().unwrap();
    fcntl_setfl(&writer, OFlags::NONBLOCK).unwrap();
    while writer.write(b"\n").is_ok() {}
    fcntl_setfl(&writer, OFlags::empty()).unwrap();
    (reader, writer.into())
}

#[test]
fn a_node_whose_log_is_not_read_serves_and_stops() {
    for format in ["text", "json"] {
        let data = tempfile::tempdir().unwrap();
        let (_unread, log) = full_pipe();
        let variables = [("WALTZ_LOG__FORMAT".to_owned(), format.to_owned())];
        let mut node = Node::start_in(&variables, data.path(), &[HEALTH], log);
        let appended = node.run(["append", "--partition=0", "--data=x", "--timeout=60s"]);
        assert!(appended.status.success(), "{appended:?}");
        assert_eq!(total(&get(&node, "/metrics").1, "waltz_log_lines_dropped_total"), 0.0);
        assert_eq!(node.stop(), Some(0));
    }
}

#[test]
fn a_node_whose_log_is_not_read_exits_after_an_error() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (_unread, log) = full_pipe();
    let mut node = bounded_command();
    node.args(["serve", "--listen=127.0.0.1:0", "--data"]).arg(file.path());
    assert_eq!(node.stderr(log).status().unwrap().code(), Some(1));
}

#[test]
fn a_running_node_feeds_the_watchdog_of_its_unit() {
    assert!(include_str!("../../../../deploy/systemd/waltz.service").contains("\nWatchdogSec="));
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let variables = [("NOTIFY_SOCKET", path.to_str().unwrap()), ("WATCHDOG_USEC", "200000")];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let node = Node::start_in(&variables, &directory.path().join("data"), &[], Stdio::null());
    assert!(node.run(["append", "--partition=0", "--data=x"]).status.success());

    let mut message = [0; 64];
    manager.set_nonblocking(true).unwrap();
    while manager.recv(&mut message).is_ok() {}
    manager.set_nonblocking(false).unwrap();
    for _ in 0..3 {
        let length = manager.recv(&mut message).unwrap();
        assert_eq!(&message[..length], b"WATCHDOG=1");
    }
}
