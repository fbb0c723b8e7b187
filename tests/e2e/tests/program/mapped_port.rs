//! Tests clients that reach a single node through a mapped port, and can't reach the address that it advertises.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::timeout;
use waltz_client::{AppendRequest, Client, ClientConfig, Mark, NoDatabase, PartitionId};
use waltz_databases::Held;
use waltz_test_proxy::{Connection, Proxy};

use crate::hello::read_hello;
use crate::support::{Node, fed, waltz};

const TIMEOUT: Duration = Duration::from_secs(60);
const PARTITIONS: u32 = 2;

/// An advertised address that only works inside the node's container. It forwards the connections between shards, and
/// closes those of clients.
struct Advertised {
    proxy: Proxy,
    /// How many clients have dialled it. On a real machine, they might have reached another cluster.
    clients: Arc<AtomicUsize>,
}

impl Advertised {
    fn start(node: String) -> Self {
        let clients = Arc::<AtomicUsize>::default();
        let counter = clients.clone();
        let handler = move |connection| forward_nodes(connection, node.clone(), counter.clone());
        Self { proxy: Proxy::start_with(handler), clients }
    }
}

async fn forward_nodes(
    mut connection: Connection,
    node: String,
    clients: Arc<AtomicUsize>,
) -> io::Result<()> {
    let (hello, is_client) = read_hello(connection.client()).await?;
    if is_client {
        clients.fetch_add(1, Ordering::SeqCst);
        return Ok(());
    }
    connection.unread(&hello);
    connection.forward(node).await
}

async fn append_to_each_partition(client: &Client) {
    for partition in (0..PARTITIONS).map(PartitionId) {
        let append = client.append(partition, AppendRequest::new("text"));
        timeout(TIMEOUT, append).await.expect("the partition's server is reached").unwrap();
    }
}

async fn use_a_node_through_a_mapped_port(shards: u32) {
    let directory = tempfile::tempdir().unwrap();
    let port = Held::new(Ipv4Addr::LOCALHOST.into()).unwrap();
    let listen = format!("127.0.0.1:{}", port.number());
    let advertised = Advertised::start(listen.clone());
    let mapped = Proxy::start(listen.clone());
    let flags = [
        format!("--listen={listen}"),
        format!("--advertise={}", advertised.proxy.address()),
        format!("--shards={shards}"),
        format!("--partitions={PARTITIONS}"),
    ];
    let start = || Node::start(directory.path(), &flags.each_ref().map(String::as_str));
    let mut node = start();

    let config = ClientConfig::new([mapped.address()]);
    let client = Client::connect(config, NoDatabase::newest()).await.unwrap();
    let mut feed = client.feed(PartitionId(1), Mark::NONE);
    let mut next_id =
        async || timeout(TIMEOUT, feed.next()).await.unwrap().unwrap().unwrap().id().0;
    append_to_each_partition(&client).await;
    assert_eq!(next_id().await, 0);

    // The container restarts, and its port is closed meanwhile.
    mapped.cut(true);
    node.kill();
    let _restarted = start();
    mapped.cut(false);
    append_to_each_partition(&client).await;
    assert_eq!(next_id().await, 1);

    let server = format!("--server={}", mapped.address());
    let outputs = [
        waltz(["append", "--partition=1", "--data=text", &server]),
        waltz(["status", &server]),
        waltz(["admin", "log", "create", "orders", "--partitions=1", &server]),
        waltz(["admin", "connectivity", &server]),
        waltz(["recover", &server]),
    ];
    for output in outputs {
        assert!(output.status.success(), "{output:?}");
    }
    assert_eq!(fed(&waltz(["feed", "--partition=1", "--json", &server])).len(), 3);
    assert_eq!(advertised.clients.load(Ordering::SeqCst), 0, "dials of the advertised address");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_a_single_node_use_only_the_mapped_port() {
    use_a_node_through_a_mapped_port(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_reach_every_shard_through_the_mapped_port() {
    use_a_node_through_a_mapped_port(2).await;
}
