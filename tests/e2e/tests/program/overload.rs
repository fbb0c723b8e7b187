//! Tests a node with more clients than its connection limit allows.

use std::time::Duration;

use tokio::task::JoinSet;
use waltz_client::{AppendRequest, Client, ClientConfig, NoDatabase, PartitionId};

use crate::support::Node;

#[tokio::test]
async fn clients_take_no_file_descriptor_from_the_journal() {
    let data = tempfile::tempdir().unwrap();
    let mut node = Node::start_with_files(75, data.path(), &["--partitions=1"]);
    let connect = || {
        let config = ClientConfig::new([node.address.clone()]);
        Client::connect(config.connect_timeout(Duration::from_secs(2)), NoDatabase::newest())
    };
    let client = connect().await.unwrap();
    let mut connected = Vec::new();
    let mut refused = Vec::new();
    let mut connecting = JoinSet::new();
    (0..40).for_each(|_| drop(connecting.spawn(connect())));
    while let Some(outcome) = connecting.join_next().await {
        match outcome.unwrap() {
            Ok(client) => connected.push(client),
            Err(error) => refused.push(error.to_string()),
        }
    }
    assert!((1..=23).contains(&connected.len()), "{} are connected", connected.len());
    assert!(refused.iter().any(|reason| reason.contains("has 24 clients")), "{refused:?}");
    // So much that the journal needs new segments.
    for _ in 0..48 {
        let record = AppendRequest::new(vec![7; 900_000]);
        client.append(PartitionId(0), record).await.unwrap();
    }
    drop(connected);
    assert_eq!(node.stop(), Some(0));
}
