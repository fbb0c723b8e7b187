//! A snapshot of a node's metrics, taken on request between two turns of its event loop.
//!
//! The state machines count in their own fields, and a snapshot only reads those fields. A partition's counters are
//! monotonic during one assignment to this node, and restart with the next assignment. Export formats are defined
//! elsewhere.

mod readiness;
mod trend;

pub use readiness::Missing;
use serde::{Deserialize, Serialize};
pub(crate) use trend::Trend;
use waltz_cluster::placement::MissingReplicas;
use waltz_leader::measure::PartitionMeasurements;
use waltz_protocol::id::PartitionId;
use waltz_protocol::text::lists::LogNames;
pub use waltz_protocol::wire::HealthMeasurements;
use waltz_protocol::wire::stalls::StalledClient;
use waltz_replica::storage::{StorageMeasurements, StoredReplica};

/// A snapshot of all metrics of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Measurements {
    /// Whether the node is registered with its coordinator, by this life of it.
    pub is_registered: bool,
    /// Whether the coordinator is at hand: connected, and its state is known.
    pub is_synced: bool,
    /// Whether this node hosts the coordinator, or controls the cluster by one outside.
    pub controls: bool,
    /// What the cluster's logs are called, as far as the node knows.
    pub names: LogNames,
    /// How many partitions the cluster has, as far as the node knows.
    pub cluster_partitions: u64,
    /// The cluster's replicas whose disks are missing, as far as the node knows.
    pub missing_replicas: MissingReplicas,
    /// Whether the journal lost entries, so that the replicas here only give what they still have.
    pub is_suspect: bool,
    /// Whether the node has stopped.
    pub is_stopped: bool,
    /// Its connections.
    pub connections: Connections,
    /// The partitions that it is assigned to serve, ascending.
    pub partitions: Vec<PartitionMeasurements>,
    /// Bytes of records that they have committed last and keep in memory.
    pub recent_bytes: u64,
    /// The replicas that it keeps, ascending.
    pub replicas: Vec<StoredReplica>,
    /// The partitions whose replicas it has come back with, and that still miss what was appended meanwhile,
    /// ascending.
    pub catching_up: Vec<PartitionId>,
    /// What it does for its replicas.
    pub storage: StorageMeasurements,
    /// Its own health, and the sick nodes of its cluster.
    pub health: HealthMeasurements,
    /// The stalls that its clients have reported, without their errors.
    pub stalled_clients: Vec<StalledClient>,
}

/// How many connections a node has, by what they are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Connections {
    /// From clients.
    pub clients: u64,
    /// From other nodes, which ask.
    pub nodes: u64,
    /// To other nodes, which are asked.
    pub peers: u64,
    /// On which nobody has said yet who is there.
    pub strangers: u64,
}
