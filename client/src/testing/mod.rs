//! `TestCluster`, an in-process cluster for application tests. It runs the production state machines with an in-memory
//! network and disks.
//!
//! ```
//! use waltz_client::testing::TestCluster;
//! use waltz_client::{AppendRequest, NoDatabase, PartitionId, TransactionId};
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() {
//! let cluster = TestCluster::start();
//! let client = cluster.client(NoDatabase::newest()).await;
//! let partition = PartitionId(0);
//!
//! // Lost once on its way: the single try says so, a submitted context would be executed again.
//! cluster.lose_appends(1);
//! assert!(client.append(partition, AppendRequest::new("first")).await.is_err());
//!
//! // What was committed is there after a crash.
//! let committed = client.append(partition, AppendRequest::new("second")).await;
//! assert_eq!(committed, Ok(TransactionId(0)));
//! cluster.restart().await;
//! assert!(client.fetch(partition, TransactionId(0)).await.is_ok());
//! client.close().await;
//! # }
//! ```
//!
//! The cluster uses tokio's clock. With `start_paused = true`, time jumps from event to event, so timeouts take no real
//! time. All randomness comes from the [seed](TestCluster::seed): on a paused single-threaded runtime, the same seed
//! reproduces the same run.
//!
//! A client with a SQL database runs the replay check of `waltz_sql::testing` when it is [closed](Client::close), and
//! panics if that finds a mistake. [`TestCluster::without_checks`] turns that off.
//!
//! [`execute`] tests what a single context computes, without a cluster.

mod clock;
mod computing;
mod disk;
mod faults;
mod network;

use std::collections::BTreeMap;
use std::future::{Future, pending};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use clock::{TestClock, TestTimer};
pub use computing::{Draft, execute};
use disk::{TestDisk, TestJournal};
#[doc(hidden)]
pub use network::Traffic;
use network::{Network, TestNet};
use tokio::task::JoinHandle;

use waltz_core::client::ClientConfig;
use waltz_core::cluster::{ControllerConfig, ControllerConfigError};
use waltz_core::id::{ClusterKey, NodeId};
use waltz_core::io::{Address, Level, Report};
use waltz_core::journal::DEFAULT_SEGMENT_BYTES;
use waltz_core::limits::Limits;
use waltz_core::node::{CoordinatorAt, Node, NodeConfig, Recovered};
use waltz_core::planted::Planted;
use waltz_core::text::lists::LogNames;
use waltz_runtime::Runtime;
use waltz_runtime::journal::{Journal, JournalConfig};
use waltz_runtime::node::{World, run_node};
use waltz_runtime_tokio::TokioRuntime;

use crate::connection::client::Client;
use crate::connection::closing_check::ClosingCheck;
use crate::rebuild::{Rebuild, RebuildError, RebuildOptions};
use crate::values::callbacks::ClientCallbacks;
use crate::values::error::ConnectError;

/// The environment variable that holds the seed of a run to be replayed.
const SEED_VARIABLE: &str = "WALTZ_TEST_SEED";

/// The configuration of a [`TestCluster`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TestClusterConfig {
    /// The number of nodes, each with a disk. 1 by default.
    pub nodes: u32,
    /// The number of replicas of each partition. 1 by default.
    pub replicas: u32,
    /// The number of partitions. 1 by default.
    pub partitions: u32,
    /// The one-way network latency. Zero by default.
    pub latency: Duration,
    /// The maximum size of a record or an atomic group in bytes, like `--max-record` of a node. 1 MiB by default.
    pub max_record: u32,
    /// The seed for all randomness and for the cluster's key. The default is the environment variable
    /// `WALTZ_TEST_SEED`, or a random number if that is not set.
    pub seed: u64,
}

impl Default for TestClusterConfig {
    fn default() -> Self {
        let seed = std::env::var(SEED_VARIABLE).ok().and_then(|seed| seed.parse().ok());
        let seed = seed.unwrap_or_else(fresh_seed);
        let max_record = Limits::default().record;
        Self { nodes: 1, replicas: 1, partitions: 1, latency: Duration::ZERO, max_record, seed }
    }
}

/// Seeds differ between processes and within each: hash maps are seeded by the system.
fn fresh_seed() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(SEED_VARIABLE)
}

/// An in-process cluster for application tests; see the [module](self). Dropping it stops the nodes. If it is dropped
/// during a panic, it prints the seed that replays the run.
#[derive(Debug)]
pub struct TestCluster {
    config: TestClusterConfig,
    controller: ControllerConfig,
    network: Network,
    clock: TestClock,
    disks: BTreeMap<NodeId, TestDisk>,
    running: Mutex<BTreeMap<NodeId, JoinHandle<()>>>,
    has_checks: bool,
}

impl TestCluster {
    /// Starts one node with one partition, on the tokio runtime this is called in.
    ///
    /// # Panics
    /// Outside of a tokio runtime that has time enabled.
    pub fn start() -> Self {
        Self::with_partitions(1)
    }

    /// Like [`Self::start`], with this number of partitions.
    ///
    /// # Panics
    /// Also if a log can't have that many partitions.
    pub fn with_partitions(partitions: u32) -> Self {
        let config = TestClusterConfig { partitions, ..TestClusterConfig::default() };
        Self::start_with(config).expect("the number of partitions is valid")
    }

    /// Starts a cluster with the given configuration.
    ///
    /// # Errors
    /// When the numbers of nodes, replicas and partitions are not valid together.
    ///
    /// # Panics
    /// Outside of a tokio runtime that has time enabled.
    pub fn start_with(config: TestClusterConfig) -> Result<Self, ControllerConfigError> {
        let TestClusterConfig { nodes, replicas, partitions, latency, seed, .. } = config;
        let controller = ControllerConfig::new(partitions, replicas, nodes)?;
        let disks = (1..=nodes).map(|node| (NodeId(node), TestDisk::default())).collect();
        let cluster = Self {
            config,
            controller,
            network: Network::new(seed, latency),
            clock: TestClock::new(),
            disks,
            running: Mutex::default(),
            has_checks: true,
        };
        for node in cluster.disks.keys() {
            cluster.start_node(*node);
        }
        Ok(cluster)
    }

    /// Turns off the replay check that clients with a SQL database run when they close.
    #[must_use]
    pub fn without_checks(mut self) -> Self {
        self.has_checks = false;
        self
    }

    /// Whether the checks can read the log. A test may have stopped nodes or feeds, or stalled a partition, on purpose.
    #[doc(hidden)]
    pub fn can_check(&self, client: &Client) -> bool {
        can_check(&self.network, self.config.nodes, client)
    }

    /// Returns the seed for all randomness.
    pub fn seed(&self) -> u64 {
        self.config.seed
    }

    /// Returns a default client configuration with the addresses of this cluster.
    pub fn client_config(&self) -> ClientConfig {
        ClientConfig::new(self.disks.keys().map(|node| address(*node).0))
    }

    /// Connects a client.
    ///
    /// # Panics
    /// When the cluster can't be reached in time: all of its nodes are stopped.
    pub async fn client(&self, callbacks: impl ClientCallbacks) -> Client {
        let connected = self.connect(self.client_config(), callbacks).await;
        connected.expect("a cluster that runs can be reached")
    }

    /// Connects a client with a configuration of its own.
    ///
    /// # Errors
    /// When the cluster can't be reached in time, or refuses this client.
    pub async fn connect(
        &self,
        config: ClientConfig,
        callbacks: impl ClientCallbacks,
    ) -> Result<Client, ConnectError> {
        self.connect_with_delay(Duration::ZERO, config, callbacks).await
    }

    /// Like [`Self::connect`], for a client that is further away than the others: each of its round trips takes `delay`
    /// longer.
    ///
    /// # Errors
    /// As for [`Self::connect`].
    pub async fn connect_with_delay(
        &self,
        delay: Duration,
        config: ClientConfig,
        callbacks: impl ClientCallbacks,
    ) -> Result<Client, ConnectError> {
        let check = self.has_checks.then(|| callbacks.closing_check()).flatten();
        let client = Client::connect_on(self.delayed_runtime(delay), config, callbacks).await?;
        if let Some(Ok(check)) = check.map(|check| check.downcast::<ClosingCheck>()) {
            let (network, nodes) = (self.network.clone(), self.config.nodes);
            let check = ClosingCheck::new(move |client| async move {
                if can_check(&network, nodes, &client) { check.run(client).await } else { Ok(()) }
            });
            client.shared.closing_check.replace(Some(check));
        }
        Ok(client)
    }

    /// Starts a rebuild from this cluster's log.
    ///
    /// # Errors
    /// See [`Rebuild::connect`].
    pub async fn rebuild(
        &self,
        config: ClientConfig,
        callbacks: impl ClientCallbacks,
        options: RebuildOptions,
    ) -> Result<Rebuild, RebuildError> {
        Rebuild::connect_on(self.runtime(), config, callbacks, options).await
    }

    /// What its clients run on.
    pub(crate) fn runtime(&self) -> impl Runtime + use<> {
        self.delayed_runtime(Duration::ZERO)
    }

    fn delayed_runtime(&self, delay: Duration) -> TestRuntime {
        let network = self.network.clone();
        let tokio = TokioRuntime::current();
        TestRuntime { network, tokio, clock: self.clock.clone(), delay }
    }

    /// Returns what all clients have asked of the nodes so far, for Waltz's own tests of costs.
    #[doc(hidden)]
    pub fn traffic(&self) -> Traffic {
        self.network.traffic()
    }

    /// Drops the next `appends` appends of any client. Contexts are executed again, and appends without retries fail.
    /// As in a failover, the appends that the same client has already sent behind a dropped one are lost too.
    pub fn lose_appends(&self, appends: u32) {
        self.network.with_faults(|faults| faults.lost = appends);
    }

    /// Answers the next `appends` appends of any client with a conflict. Appends that were computed at the mark `none`
    /// are not affected.
    pub fn fail_locks(&self, appends: u32) {
        self.network.with_faults(|faults| faults.conflicts = appends);
    }

    /// Sets the fraction of appends, from 0 to 1, that are lost or get a conflict.
    pub fn set_failure_rate(&self, share: f64) {
        self.network.with_faults(|faults| faults.rate = share);
    }

    /// Sets the one-way network latency. Frames on a connection stay in order.
    pub fn set_latency(&self, latency: Duration) {
        self.network.set_latency(latency);
    }

    /// Holds back all feeds until [`Self::resume_feeds`], so that clients do not learn the outcome of their appends.
    pub fn suspend_feeds(&self) {
        self.network.with_faults(|faults| faults.suspended = true);
    }

    /// Resumes the feeds, starting with the frames that were held back.
    pub fn resume_feeds(&self) {
        self.network.resume_feeds();
    }

    /// Breaks all client connections. Frames in flight to a client are lost, and clients reconnect automatically.
    pub fn drop_connections(&self) {
        self.network.drop_clients();
    }

    /// Crashes a node. Does nothing if the node is already stopped.
    pub async fn stop_node(&self, node: NodeId) {
        let running = self.lock().remove(&node);
        if let Some(running) = running {
            running.abort();
            // It ends as aborted, or has ended before.
            let _ = running.await;
        }
    }

    /// Restarts a stopped node from its disk. Does nothing if the node is running.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn start_node(&self, node: NodeId) {
        let disk = self.disks.get(&node).expect("the cluster has the node").clone();
        let mut running = self.lock();
        if running.contains_key(&node) {
            return;
        }
        let life = self.live(node, disk);
        running.insert(node, tokio::spawn(life));
    }

    /// Stops all nodes as a crash would, and starts them again.
    pub async fn restart(&self) {
        for node in self.disks.keys() {
            self.stop_node(*node).await;
        }
        for node in self.disks.keys() {
            self.start_node(*node);
        }
    }

    /// Moves the date forward for all nodes and clients, so that timers fire without a wait. Timeouts and backoffs stay.
    ///
    /// Nodes compare their clocks when they connect, so the running nodes are restarted. Appends in flight may be lost,
    /// as in a failover.
    pub async fn advance_clock(&self, by: Duration) {
        let running: Vec<_> = self.lock().keys().copied().collect();
        for node in &running {
            self.stop_node(*node).await;
        }
        self.clock.advance(by);
        running.into_iter().for_each(|node| self.start_node(node));
    }

    /// One life of a node.
    fn live(&self, node: NodeId, disk: TestDisk) -> impl Future<Output = ()> + Send + use<> {
        let limits = Limits { record: self.config.max_record, ..Limits::default() };
        let cluster = ClusterKey(self.config.seed);
        let coordinator = match node {
            NodeId(1) => CoordinatorAt::Here(self.controller),
            _ => CoordinatorAt::Remote(vec![address(NodeId(1))]),
        };
        let config = NodeConfig::new(node, cluster, address(node), coordinator).with_limits(limits);
        let journal = JournalConfig {
            cluster,
            node,
            segment_bytes: DEFAULT_SEGMENT_BYTES,
            limits,
            planted: Planted::NONE,
        };
        let mut recovered = Recovered::new(limits, Planted::NONE);
        let (journal, recovery) =
            Journal::open(disk.clone(), journal, self.network.random(), &mut recovered)
                .expect("a disk in memory keeps what was written");
        let machine = Node::new(config, recovered, recovery.storage, self.network.random());
        let world = World {
            protocol: None,
            net: self.network.listener(address(node)),
            journal: TestJournal::new(journal, disk),
            timer: self.clock.timer(),
            coordinator: None,
            archive: None,
            observer: None,
            access: None,
        };
        async move {
            run_node(machine, world, Box::new(report), pending()).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, JoinHandle<()>>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // The nodes stop only when the runtime next gets to them, but a client that closes must skip its check at once.
        self.suspend_feeds();
        for (_, running) in std::mem::take(&mut *self.lock()) {
            running.abort();
        }
        if std::thread::panicking() {
            let seed = self.config.seed;
            #[expect(clippy::print_stderr, reason = "it belongs beside the panic's own message")]
            {
                eprintln!("replay with {SEED_VARIABLE}={seed}");
            }
        }
    }
}

fn can_check(network: &Network, nodes: u32, client: &Client) -> bool {
    network.is_serving(nodes) && client.standstills().is_empty()
}

/// Where a node listens.
fn address(node: NodeId) -> Address {
    Address(node.to_string())
}

fn report(report: Report, names: &LogNames) {
    let Report { level, partition, peer, text } = report;
    let partition = partition.map(|partition| names.partition(partition));
    let partition = partition.map(tracing::field::display);
    let peer = peer.map(tracing::field::display);
    match level {
        Level::Info => tracing::debug!(partition, peer, "{text}"),
        Level::Warning => tracing::info!(partition, peer, "{text}"),
        Level::Error => tracing::error!(partition, peer, "{text}"),
    }
}

/// What clients of a [`TestCluster`] run on.
#[derive(Debug, Clone)]
struct TestRuntime {
    network: Network,
    tokio: TokioRuntime,
    clock: TestClock,
    /// How much later than the network's latency frames reach this client.
    delay: Duration,
}

impl Runtime for TestRuntime {
    type Net = TestNet;
    type Timer = TestTimer;

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tokio.spawn(task);
    }

    fn net(&self) -> TestNet {
        self.network.dialer(self.delay)
    }

    fn timer(&self) -> TestTimer {
        self.clock.timer()
    }

    fn random(&self) -> u64 {
        self.network.random()
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.tokio.blocking(work).await
    }
}
