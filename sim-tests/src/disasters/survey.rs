//! Queries all simulated nodes at once and combines their status.

use std::collections::BTreeMap;

use madsim::task::spawn;
use waltz_client::{
    Client, ClusterView, NodeId, NodeInspection, NodeStatus, PartitionId, PartitionStatus,
};
use waltz_core::cluster::MetadataCopy;

use crate::cluster::Cluster;

/// What live nodes say.
pub(super) struct Survey {
    pub(super) view: ClusterView,
    statuses: Vec<NodeStatus>,
    pub(super) inspections: Vec<NodeInspection>,
    /// The logs in their on-disk copies of the metadata.
    pub(super) metadata_copy: MetadataCopy,
}

impl Survey {
    /// Asks all nodes.
    pub(super) async fn take(client: &Client, cluster: &Cluster) -> Option<Self> {
        let view = client.cluster().await.ok()?;
        // All at once: dead ones don't answer.
        let asked: Vec<_> = cluster
            .shards()
            .map(|index| NodeId(index + 1))
            .map(|node| spawn(ask(client.clone(), node)))
            .collect();
        let (mut statuses, mut inspections, mut known) = (Vec::new(), Vec::new(), Vec::new());
        for answer in asked {
            if let Some((status, inspection, copy)) = answer.await.expect("an answer ends") {
                statuses.push(status);
                inspections.push(inspection);
                known.push(copy);
            }
        }
        Some(Self { view, statuses, inspections, metadata_copy: MetadataCopy::of_all(known) })
    }

    /// Each partition as its newest server sees it.
    pub(super) fn served(&self) -> BTreeMap<PartitionId, &PartitionStatus> {
        let mut served = BTreeMap::<_, &PartitionStatus>::new();
        for status in self.statuses.iter().flat_map(|node| &node.partitions) {
            let newest = served.entry(status.partition).or_insert(status);
            if newest.session < status.session {
                *newest = status;
            }
        }
        served
    }

    /// Whether some node reaches the coordinator, and there is a cluster.
    pub(super) fn is_coordinated(&self) -> bool {
        self.inspections.iter().any(|node| node.coordinator && node.cluster.is_some())
    }
}

async fn ask(client: Client, node: NodeId) -> Option<(NodeStatus, NodeInspection, MetadataCopy)> {
    let status = client.status(Some(node)).await.ok()?;
    let inspection = client.inspect(Some(node)).await.ok()?;
    // Older versions have no on-disk copy of the metadata.
    Some((status, inspection, client.recollection(node).await.unwrap_or_default()))
}
