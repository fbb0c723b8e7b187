//! Tests that a client without a limit of its own follows the nodes' limit for records.

use waltz_client::errors::{AppendError, RecordError, RefusedAppend};
use waltz_client::{AppendRequest, Client, ClientConfig, NoDatabase, PartitionId};

use super::support::Node;

const P: PartitionId = PartitionId(0);

#[tokio::test(flavor = "multi_thread")]
async fn records_and_groups_may_be_as_long_as_the_nodes_allow() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--partitions=1", "--max-record=3M"]);
    let config = ClientConfig::new([node.address.clone()]);
    let client = Client::connect(config, NoDatabase::newest()).await.unwrap();
    let record = |bytes| AppendRequest::new(vec![7; bytes]);

    let id = client.append(P, record(2_000_000)).await.unwrap();
    assert_eq!(client.fetch(P, id).await.unwrap().bytes().await.unwrap().len(), 2_000_000);
    client.append(P, record(1_200_000).followed_by(record(1_200_000))).await.unwrap();

    let refused = client.append(P, record(4_000_000)).await.unwrap_err();
    let too_long = RecordError::TooLong { length: 4_000_064, limit: 3 << 20 };
    assert_eq!(refused, AppendError::Refused(RefusedAppend::Record(too_long)));
    assert!(refused.to_string().contains("`limits.record` of the nodes"), "{refused}");
    client.append(P, record(9_000_000)).await.unwrap_err();
    client.append(P, record(10)).await.unwrap();
}
