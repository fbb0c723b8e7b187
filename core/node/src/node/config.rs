//! A node's configuration, which it gets when it starts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_cluster::agent::LEASE_TTL;
use waltz_cluster::controller::ControllerConfig;
use waltz_cluster::placement::HEAL_AFTER;
use waltz_leader::locks::LockWindow;
use waltz_leader::partition::retention::RetentionConfig;
use waltz_leader::partition::server::PartitionConfig;
use waltz_leader::sequencer::SequencerConfig;
use waltz_protocol::access::AccessConfig;
use waltz_protocol::cluster::Locality;
use waltz_protocol::id::{ClusterKey, NodeId, PartitionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::net::Address;
use waltz_protocol::planted::Planted;
use waltz_protocol::wire::Version;
use waltz_replica::storage::StorageConfig;

use super::links::LinkConfig;
use super::log_rates::LogRate;

/// What a node does; any combination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roles {
    /// Serves partitions.
    pub server: bool,
    /// Keeps replicas.
    pub storage: bool,
}

impl Roles {
    /// Both.
    pub const ALL: Self = Self { server: true, storage: true };
}

/// Where a cluster's coordinator is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CoordinatorAt {
    /// Among the nodes. This one founds the cluster, unless it or others know of one.
    Here(ControllerConfig),
    /// Among the nodes. One that listens at one of these addresses knows where.
    Remote(Vec<Address>),
    /// Outside of the cluster: the runtime reaches it. The nodes elect who controls.
    Outside {
        /// The cluster to bootstrap, if this node may.
        bootstrap: Option<ControllerConfig>,
    },
}

/// A node's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeConfig {
    /// Its name in the cluster.
    pub node: NodeId,
    /// The cluster.
    pub cluster: ClusterKey,
    /// Where others reach it.
    pub address: Address,
    /// Where people reach its console, if it has one: host and port.
    pub console: Option<String>,
    /// The advertised address of its Kafka listener, if it has one.
    pub kafka: Option<Address>,
    /// What it does.
    pub roles: Roles,
    /// Where the coordinator is.
    pub coordinator: CoordinatorAt,
    /// How long the node counts as live without a word.
    pub lease: Duration,
    /// Partitions it should serve rather than others.
    pub preferred: BTreeSet<PartitionId>,
    /// The node's region, zone and disk capacity.
    pub locality: Locality,
    /// While this node controls: how long a disk may be missing until its replicas are made anew on other
    /// nodes. Without it, nothing is replaced but by command, not even on a node that is back with an
    /// empty disk.
    pub heal_after: Option<Duration>,
    /// Whether the node writes the partitions that it serves to the archive. It trims nothing of a partition by age,
    /// size or consumers before the archive is registered there, whatever the cluster metadata says.
    pub archives: bool,
    /// The bytes of records that a disk is to keep of all partitions together. They get equal shares, by which
    /// those are trimmed whose logs name no size.
    pub kept_bytes: Option<u64>,
    /// The protocol version to which the cluster's upgrade is finished, as the data directory has recorded it. The node
    /// accepts no older one. The cluster metadata may raise it.
    pub oldest: Version,
    /// The newest protocol version to speak. Only simulations lower it, to stand in for the previous release.
    pub newest: Version,
    /// How connections are kept.
    pub links: LinkConfig,
    /// Who may do what.
    pub access: AccessConfig,
    /// How partitions are served.
    pub partition: PartitionConfig,
    /// How fast logs may be appended to; of the rates that are about a log the first one counts.
    pub log_rates: Vec<LogRate>,
    /// Most bytes of the newest committed records to keep in memory, of all partitions served here.
    pub recent_bytes: usize,
    /// How replicas kept here are looked after.
    pub storage: StorageConfig,
    /// Bounds of what peers send.
    pub limits: Limits,
    /// The rule broken on purpose, in simulations.
    pub planted: Planted,
}

impl NodeConfig {
    /// A node with default settings that serves and stores.
    pub fn new(
        node: NodeId,
        cluster: ClusterKey,
        address: Address,
        coordinator: CoordinatorAt,
    ) -> Self {
        let limits = Limits::default();
        Self {
            node,
            cluster,
            address,
            console: None,
            kafka: None,
            roles: Roles::ALL,
            coordinator,
            lease: LEASE_TTL,
            preferred: BTreeSet::new(),
            locality: Locality::default(),
            heal_after: Some(HEAL_AFTER),
            archives: false,
            kept_bytes: None,
            oldest: Version::RELEASE_0_1,
            newest: Version::NEWEST,
            links: LinkConfig::default(),
            access: AccessConfig::default(),
            partition: PartitionConfig {
                sequencer: Arc::new(SequencerConfig::new(node)),
                locks: LockWindow::default(),
                mounts: Arc::default(),
                limits,
                retry_min: Duration::from_millis(10),
                retry_max: Duration::from_millis(100),
                retention: RetentionConfig::default(),
                patience: Duration::from_secs(10),
                planted: Planted::NONE,
            },
            log_rates: Vec::new(),
            recent_bytes: 256 << 20,
            storage: StorageConfig::default(),
            limits,
            planted: Planted::NONE,
        }
    }

    /// Applies other limits everywhere.
    #[must_use]
    pub fn with_limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self.partition.limits = limits;
        let sequencer = Arc::make_mut(&mut self.partition.sequencer);
        sequencer.run_bytes = sequencer.run_bytes.min(limits.frame_payload as usize);
        let mounts = Arc::make_mut(&mut self.partition.mounts);
        mounts.read_bytes = mounts.read_bytes.min(limits.frame_payload);
        self
    }

    /// Breaks a rule everywhere.
    #[must_use]
    pub fn with_planted(mut self, planted: Planted) -> Self {
        self.planted = planted;
        self.partition.planted = planted;
        Arc::make_mut(&mut self.partition.sequencer).planted = planted;
        self
    }
}
