//! Tests that two clusters with the same name accept nothing from each other when their nodes connect.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::load;
use crate::support::{Node, WALTZ, fed, waltz};

const TIMEOUT: Duration = Duration::from_secs(60);

fn append(address: &str, data: &str) {
    let output = waltz(["append", "--partition=0", &format!("--data={data}"), "--server", address]);
    assert!(output.status.success(), "{output:?}");
}

fn read(address: &str) -> Vec<String> {
    let lines = fed(&waltz(["feed", "--partition=0", "--data", "--json", "--server", address]));
    lines.iter().map(|line| line["data"].as_str().expect("text").to_owned()).collect()
}

/// Starts a node that is to end by itself.
fn serve(data: &Path, coordinator: &str) -> Child {
    let mut program = Command::new(WALTZ);
    program.args(["serve", "--listen=127.0.0.1:0", "--node=7", "--coordinator", coordinator]);
    program.arg(format!("--data={}", data.display())).kill_on_drop(true);
    program.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
}

/// What a node says until it ends.
async fn last_words(node: &mut Child) -> String {
    let mut text = String::new();
    let mut said = node.stderr.take().unwrap();
    timeout(TIMEOUT, said.read_to_string(&mut text)).await.expect("it ends").unwrap();
    assert!(!timeout(TIMEOUT, node.wait()).await.unwrap().unwrap().success());
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_goes_on_when_an_emptied_node_has_founded_a_cluster_before_it_came() {
    let directory = tempfile::tempdir().unwrap();
    let data = |node: u32| directory.path().join(format!("node-{node}"));
    let start = |node: u32, arg: &str, listen: &str| {
        let log = directory.path().join(format!("node-{node}.log"));
        let log = File::options().create(true).append(true).open(log).unwrap();
        let number = format!("--node={node}");
        let listen = format!("--listen={listen}");
        Node::start_logging(&data(node), &[&number, &listen, arg], log.into())
    };
    let founder = start(1, "--partitions=1", "127.0.0.1:0");
    let first = founder.address.clone();
    let join = format!("--coordinator={first}");
    let others = [2, 3].map(|node| start(node, &join, "127.0.0.1:0"));
    load::until_said(directory.path(), 1, "the metadata voters are now nodes 1, 2 and 3").await;
    let assign = ["admin", "partition", "assign", "--partition=0", "--auto", "--replicas=3"];
    assert!(founder.run(assign).status.success());
    append(&first, "before");
    let addresses = others.each_ref().map(|node| node.address.clone());
    drop((founder, others));

    std::fs::remove_dir_all(data(1)).unwrap();
    std::fs::remove_file(directory.path().join("node-1.log")).unwrap();
    let _emptied = start(1, "--partitions=1", &first);
    load::until_said(directory.path(), 1, "is open at none").await;
    let _others = [(2, &addresses[0]), (3, &addresses[1])].map(|(n, at)| start(n, &join, at));
    load::until_said(directory.path(), 1, "has created a new cluster").await;
    append(&addresses[0], "after");
    assert_eq!(read(&addresses[1]), ["before", "after"]);
}

#[test]
fn a_node_restarts_although_another_cluster_has_taken_its_former_address() {
    let directory = tempfile::tempdir().unwrap();
    let [own, other] = ["own", "other"].map(|name| directory.path().join(name));
    let mut first = Node::start(&own, &["--partitions=1"]);
    append(&first.address, "before");
    first.kill();
    let other = Node::start(&other, &["--partitions=1", &format!("--listen={}", first.address)]);
    append(&other.address, "theirs");

    let moved = Node::start(&own, &[]);
    append(&moved.address, "after");
    assert_eq!(read(&moved.address), ["before", "after"]);
    assert_eq!(read(&other.address), ["theirs"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_cluster_of_its_own_joins_no_other() {
    let directory = tempfile::tempdir().unwrap();
    let [own, other] = ["own", "other"].map(|name| directory.path().join(name));
    let mut alone = Node::start(&own, &["--node=7", "--partitions=1"]);
    append(&alone.address, "mine");
    alone.stop();
    let mut founder = Node::start(&other, &["--partitions=1"]);
    append(&founder.address, "theirs");
    let said = last_words(&mut serve(&own, &founder.address)).await;
    assert!(said.contains("the data directory belongs to cluster"), "{said}");
    assert_eq!(read(&founder.address), ["theirs"]);

    // It comes up by itself while the others are away, and hears of them later.
    founder.stop();
    let mut node = serve(&own, &founder.address);
    let listen = format!("--listen={}", founder.address);
    let again = Node::start(&other, &["--partitions=1", &listen]);
    let said = last_words(&mut node).await;
    assert!(said.contains("the data directory belongs to cluster"), "{said}");
    assert_eq!(read(&again.address), ["theirs"]);
}
