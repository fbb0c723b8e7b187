//! Detects that a partition's server is missing or unresponsive, and builds the error message for commands.

use std::time::Duration;

use futures_util::future::join;

use super::survey::names;
use crate::operator::NodeId;
use crate::{Client, PartitionId};

/// Waits until the partition has no server, or its server does not answer within `timeout`, and returns a message that
/// says which. A server that is only slow to deliver data still counts as answering.
pub async fn silence(client: &Client, partition: PartitionId, timeout: Duration) -> String {
    let clock = client.clock();
    let half = timeout / 2;
    loop {
        clock.sleep(half).await;
        let answer = async {
            match owner(client, partition).await {
                Some(node) => client.status(Some(node)).await.is_ok(),
                None => false,
            }
        };
        let (answers, ()) = join(clock.timeout(half, answer), clock.sleep(half)).await;
        if !answers.unwrap_or(false) {
            return unanswered(client, partition, timeout).await;
        }
    }
}

/// The node that serves a partition, as far as this client knows.
async fn owner(client: &Client, partition: PartitionId) -> Option<NodeId> {
    let view = client.cluster().await.ok()?;
    view.partitions.iter().find(|known| known.partition == partition)?.owner
}

/// Why a partition did not answer within this time, as far as this client knows.
pub async fn unanswered(client: &Client, partition: PartitionId, timeout: Duration) -> String {
    let owner = owner(client, partition).await;
    let partition = names(client, &[partition.log()]).await.partition(partition);
    match owner {
        Some(NodeId(node)) => format!(
            "node {node}, which serves partition {partition}, did not answer within {timeout:?}; \
             `waltz status` shows whether it and most replicas are up"
        ),
        None => format!(
            "partition {partition} has no server, and got none within {timeout:?}; `waltz status` \
             shows which nodes are up"
        ),
    }
}
