//! The health measurements of a node and of its cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_cluster::metadata::{NodeHealth, Sickness};
use waltz_protocol::id::{NodeId, PartitionId};

/// A snapshot of a node's knowledge about health. Admin tools get it in an [attachment](crate::node::attachment), so
/// its encoding must not change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HealthMeasurements {
    /// Why this node is sick.
    pub sickness: Option<Sickness>,
    /// The nodes of the cluster that are sick, are on probation or have a stalled disk, ascending.
    pub nodes: Vec<NodeHealth>,
    /// The age of this node's oldest unfinished disk operation.
    pub disk_wait: Duration,
    /// For each replica of the partitions served here, how long it has lacked a committed record in this session.
    pub replica_lags: Vec<(PartitionId, NodeId, Duration)>,
    /// The otherwise healthy nodes that clients of this node can't reach, each with the number of these clients.
    pub client_reports: Vec<(NodeId, u64)>,
}
