//! Tests commands and log lines while nodes are missing, or while two have the same node id.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use waltz_bench::cluster::LocalCluster;
use waltz_databases::Held;

use super::load;
use super::support::{Node, POLL_INTERVAL, WALTZ, assert_fails, json_lines, stdout, waltz};

const TIMEOUT: Duration = Duration::from_secs(60);
/// What no command may take that could tell at once what is known. A busy machine is slow.
const LONG: Duration = Duration::from_secs(8);

/// Runs a command that must not take long.
#[track_caller]
fn soon<const N: usize>(args: [&str; N]) -> Output {
    let begun = Instant::now();
    let output = waltz(args);
    assert!(begun.elapsed() < LONG, "{args:?} took {:?}", begun.elapsed());
    output
}

/// Which nodes are live, as one of them says.
fn live(address: &str) -> Vec<bool> {
    let status = json_lines(&soon(["status", "--json", "--server", address])).remove(0);
    let nodes = status["nodes"].as_array().unwrap();
    nodes.iter().map(|node| node["live"] == true).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_tell_what_is_known_and_what_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = load::start(directory.path(), 3, 2).await;
    let addresses = cluster.addresses();
    for partition in ["0", "1"] {
        let appended =
            waltz(["append", "--data=a", "--partition", partition, "--server", &addresses[0]]);
        assert!(appended.status.success());
    }

    // One that hangs holds nobody up.
    cluster.signal(2, Signal::STOP).unwrap();
    assert_eq!(live(&addresses[1]), [true, true, false]);
    cluster.kill(2).await.unwrap();
    cluster.kill(0).await.unwrap();
    while live(&addresses[1]) != [false, true, false] {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let replace = soon(["admin", "storage", "replace", "1", "--yes", "--server", &addresses[1]]);
    assert!(!stdout(&replace).contains("nothing has to be moved"));
    assert_fails(&replace, 1, "too few nodes are up and not drained");

    // Who was started again has not heard of the cluster, and is alone.
    cluster.kill(1).await.unwrap();
    cluster.restart(0).await.unwrap();
    for command in [["status", "--json"], ["admin", "connectivity"]] {
        let [first, second] = command;
        let told = soon([first, second, "--server", &addresses[0]]);
        assert_fails(&told, 1, "does not know the cluster yet");
    }
    let append =
        waltz(["append", "--partition=0", "--data=b", "--timeout=2s", "--server", &addresses[0]]);
    assert_fails(&append, 1, "does not know the cluster yet");
    let list = waltz(["admin", "log", "list", "--timeout=1s", "--server", &addresses[0]]);
    assert_fails(&list, 1, "reaches no coordinator");
    assert_fails(&soon(["status", "--server", &addresses[1]]), 1, "is a node running there?");
    cluster.stop(TIMEOUT).await.unwrap();
}

#[test]
fn workers_and_consumers_are_not_listed_as_none_while_a_partition_has_no_server() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--roles=coordinator,storage"]);
    for noun in ["worker", "consumer"] {
        assert_fails(&node.run([noun, "list", "--timeout=2s"]), 1, "no server");
    }
}

/// Starts one more process with the number of a node.
fn again(directory: &Path, cluster: &LocalCluster, number: u32) -> Command {
    let mut command = Command::new(WALTZ);
    command
        .args(["serve", "--listen=127.0.0.1:0", "--json", "--while-stdin-open"])
        .arg(format!("--node={number}"))
        .arg(format!("--coordinator={}", cluster.addresses()[0]))
        .arg(format!("--data={}", directory.join("again").display()))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_with_the_number_of_a_node_ends_unless_that_one_is_dead() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = load::start(directory.path(), 3, 2).await;
    while live(&cluster.addresses()[0]) != [true; 3] {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let address = cluster.addresses()[1].clone();
    let mut second = again(directory.path(), &cluster, 2).spawn().unwrap();
    // It would end with its standard input, too.
    let _open = second.stdin.take();
    let refused = second.wait_with_output().unwrap();
    assert_fails(
        &refused,
        1,
        &format!("node 2 is already running at {address}, and this process, at 127."),
    );
    assert_eq!(live(&cluster.addresses()[0]), [true; 3]);

    cluster.kill(1).await.unwrap();
    let mut second = again(directory.path(), &cluster, 2).spawn().unwrap();
    let is_back = || {
        let status = waltz(["status", "--json", "--server", &cluster.addresses()[0]]);
        let node = json_lines(&status).remove(0)["nodes"][1].clone();
        node["live"] == true && node["address"] != address.as_str()
    };
    while !is_back() {
        assert!(second.try_wait().unwrap().is_none(), "it comes up at another address");
    }
    second.kill().unwrap();
    second.wait().unwrap();
    cluster.stop(TIMEOUT).await.unwrap();
}

#[test]
fn a_coordinator_that_is_not_reached_is_not_met_with_silence() {
    let directory = tempfile::tempdir().unwrap();
    let port = Held::new([127, 0, 0, 1].into()).unwrap();
    let address = format!("127.0.0.1:{}", port.number());
    let log = directory.path().join("log");
    let coordinator = format!("--coordinator={address}");
    let node = Node::start_logging(
        &directory.path().join("data"),
        &["--node=2", &coordinator],
        File::create(&log).unwrap().into(),
    );
    let told = |text: &str| std::fs::read_to_string(&log).unwrap().matches(text).count();
    while told("found no node that knows the cluster") == 0 {
        std::thread::sleep(POLL_INTERVAL);
    }
    let reason = format!("the coordinator is unreachable: connecting to {address} failed");
    assert_eq!(told(&reason), 1, "{}", std::fs::read_to_string(&log).unwrap());
    drop(node);
}
