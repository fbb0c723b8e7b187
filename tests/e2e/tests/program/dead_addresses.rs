//! Tests that an address which never answers does not keep a command or a node from using the next one.

use std::io::ErrorKind;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use crate::support::{Node, waltz};

/// A loopback listener that never answers.
struct DeadAddress {
    listener: TcpListener,
    /// The connections that fill its backlog.
    _queued: Vec<TcpStream>,
}

impl DeadAddress {
    /// Completes connects and then stays silent, like a process that hangs.
    fn silent() -> Self {
        Self { listener: TcpListener::bind("127.0.0.1:0").unwrap(), _queued: Vec::new() }
    }

    /// Never completes a connect, like a machine that is switched off: its backlog is full.
    fn switched_off() -> Self {
        let Self { listener, .. } = Self::silent();
        rustix::net::listen(&listener, 0).unwrap();
        let address = listener.local_addr().unwrap();
        let mut queued = Vec::new();
        while queued.len() < 16 {
            match TcpStream::connect_timeout(&address, Duration::from_millis(100)) {
                Ok(stream) => queued.push(stream),
                Err(error) if error.kind() == ErrorKind::TimedOut => break,
                Err(error) => panic!("could not fill the backlog: {error}"),
            }
        }
        assert!(queued.len() < 16, "the backlog does not fill");
        Self { listener, _queued: queued }
    }

    fn address(&self) -> String {
        self.listener.local_addr().unwrap().to_string()
    }
}

#[test]
fn commands_and_joining_nodes_get_past_addresses_that_never_answer() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(&directory.path().join("first"), &["--partitions=1", "--replicas=1"]);
    assert!(node.run(["append", "--partition=0", "--data=text", "--timeout=60s"]).status.success());
    let dead = [DeadAddress::switched_off(), DeadAddress::silent()];
    let [off, silent] = dead.each_ref().map(DeadAddress::address);

    // These commands give up after 3 s, which is also how long a client waits for one address.
    for address in [&off, &silent] {
        let server = format!("--server={address},{}", node.address);
        for output in [waltz(["status", &server]), waltz(["admin", "server", "list", &server])] {
            assert!(output.status.success(), "{output:?}");
        }
    }

    let seeds = format!("--coordinator={off},{silent},{}", node.address);
    let second = Node::start(&directory.path().join("second"), &["--node=2", &seeds]);
    // The second node can name the partition's server only after it has found the first.
    let appended = second.run(["append", "--partition=0", "--data=text", "--timeout=60s"]);
    assert!(appended.status.success(), "{appended:?}");
}
