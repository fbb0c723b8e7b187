//! The client's configuration: whom to ask, what to mount, and every bound.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::id::{ClusterKey, PartitionId};
use crate::io::Address;
use crate::io::tls::TlsFiles;
use crate::limits::Limits;
use crate::planted::Planted;
use crate::text::secret::Secret;
use crate::wire::FeedMode;

/// Which partitions a client mounts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Partitions {
    /// All of them, new ones included.
    #[default]
    All,
    /// These only.
    Only(BTreeSet<PartitionId>),
}

impl Partitions {
    /// No partition: for tools that only ask.
    pub fn none() -> Self {
        Self::Only(BTreeSet::new())
    }

    /// Whether this one is chosen.
    pub fn contains(&self, partition: PartitionId) -> bool {
        match self {
            Self::All => true,
            Self::Only(chosen) => chosen.contains(&partition),
        }
    }
}

impl FromIterator<PartitionId> for Partitions {
    fn from_iter<I: IntoIterator<Item = PartitionId>>(chosen: I) -> Self {
        Self::Only(chosen.into_iter().collect())
    }
}

/// What a client is known by. It is not shown when the configuration is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token(pub(super) Secret);

/// How a client behaves. Every field has a default that suits most services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientConfig {
    /// Addresses of nodes to begin with; one that answers is enough.
    pub bootstrap: Vec<Address>,
    /// The cluster to insist on; without it, the one found first.
    pub cluster: Option<ClusterKey>,
    /// What secures connections; without it, they are plain.
    pub tls: Option<TlsFiles>,
    /// What the client is known by, where that is not its certificate.
    pub token: Option<Token>,
    /// The log to use; without a name, the log `default`.
    pub log: Option<String>,
    /// Whether the log is used only while it has this name. Otherwise the client goes on with it when it
    /// gets another one.
    pub log_while_named: bool,
    /// Whether the client gives a partition up whose server turns it away for some seconds, as one whose
    /// token was taken back. Otherwise it waits until the server gives it a role again.
    pub ends_when_turned_away: bool,
    /// Whether the client waits while a partition's server is of a release that leaves labels and times out.
    pub needs_labels: bool,
    /// What to mount.
    pub partitions: Partitions,
    /// Whether data rides along with the feed or is loaded when asked for.
    pub feed: FeedMode,
    /// Bytes of feed held in memory for each partition.
    pub credit_bytes: u32,
    /// Bytes of feed given to the application at once, more or less.
    pub batch_bytes: u32,
    /// Appends under way in each partition; more of them wait.
    pub max_outstanding: usize,
    /// Contexts of one partition executing at the same time.
    pub max_executing: usize,
    /// Calls that have not ended, in all; more of them are refused.
    pub max_pending: usize,
    /// Bytes of record data in calls that have not ended, in all; more of them are refused.
    pub max_pending_bytes: usize,
    /// How long to look for a cluster before connecting fails.
    pub connect_timeout: Duration,
    /// How long a call waits while its partition is not mounted; one that was sent ends in doubt then.
    pub mount_timeout: Duration,
    /// How long a question (fetch, status and so on) waits for its answer.
    pub request_timeout: Duration,
    /// How long undecided appends may see no progress before the mount is renewed.
    pub nudge_interval: Duration,
    /// Limits of frames, and of the records that are sent; what comes is taken whatever its size.
    pub limits: Limits,
    /// The rule broken on purpose, in simulations.
    pub planted: Planted,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            bootstrap: vec![Address("127.0.0.1:7400".to_owned())],
            cluster: None,
            tls: None,
            token: None,
            log: None,
            log_while_named: false,
            ends_when_turned_away: false,
            needs_labels: false,
            partitions: Partitions::All,
            feed: FeedMode::Records,
            credit_bytes: 4 << 20,
            batch_bytes: 1 << 20,
            max_outstanding: 2048,
            max_executing: 64,
            max_pending: 1 << 16,
            max_pending_bytes: 64 << 20,
            connect_timeout: Duration::from_secs(10),
            mount_timeout: Duration::from_secs(30),
            request_timeout: Duration::from_secs(10),
            nudge_interval: Duration::from_secs(5),
            limits: Limits::default(),
            planted: Planted::NONE,
        }
    }
}

impl ClientConfig {
    /// Begins with these addresses, everything else as by default.
    ///
    /// ```
    /// use waltz_core::client::ClientConfig;
    /// let config = ClientConfig::new(["127.0.0.1:7400", "127.0.0.1:7401"]);
    /// assert_eq!(config.bootstrap.len(), 2);
    /// ```
    pub fn new<A: Into<String>>(bootstrap: impl IntoIterator<Item = A>) -> Self {
        let bootstrap = bootstrap.into_iter().map(|address| Address(address.into())).collect();
        Self { bootstrap, ..Self::default() }
    }

    /// Insists on a cluster.
    #[must_use]
    pub fn cluster(self, cluster: ClusterKey) -> Self {
        Self { cluster: Some(cluster), ..self }
    }

    /// Secures connections: nodes have to prove who they are.
    ///
    /// ```
    /// use waltz_core::client::ClientConfig;
    /// use waltz_core::io::tls::TlsFiles;
    ///
    /// let files = TlsFiles::new("ca.pem").certificate("service.pem", "service.key");
    /// let config = ClientConfig::new(["node-1.example:7400"]).tls(files);
    /// assert!(config.tls.is_some());
    /// ```
    #[must_use]
    pub fn tls(self, files: TlsFiles) -> Self {
        Self { tls: Some(files), ..self }
    }

    /// Presents a token to every node. Without TLS whoever is on the way can read it.
    #[must_use]
    pub fn token(self, token: impl Into<String>) -> Self {
        Self { token: Some(Token(Secret::new(token.into()))), ..self }
    }

    /// Uses this log of the cluster, whose partitions are numbered from 0 on as those of every other one.
    ///
    /// ```
    /// use waltz_core::client::ClientConfig;
    /// let config = ClientConfig::new(["127.0.0.1:7400"]).log("orders");
    /// assert_eq!(config.log.as_deref(), Some("orders"));
    /// ```
    #[must_use]
    pub fn log(self, name: impl Into<String>) -> Self {
        Self { log: Some(name.into()), ..self }
    }

    /// Uses the log that is called so, as [`Self::log`] does, and ends with the name: once the log has
    /// another one, this client uses none.
    #[must_use]
    pub fn log_while_named(self, name: impl Into<String>) -> Self {
        Self { log_while_named: true, ..self.log(name) }
    }

    /// Chooses what to mount.
    #[must_use]
    pub fn partitions(self, partitions: Partitions) -> Self {
        Self { partitions, ..self }
    }

    /// Chooses what the feed carries.
    #[must_use]
    pub fn feed(self, feed: FeedMode) -> Self {
        Self { feed, ..self }
    }

    /// Bounds the appends under way in each partition.
    #[must_use]
    pub fn max_outstanding(self, max_outstanding: usize) -> Self {
        Self { max_outstanding, ..self }
    }

    /// Bounds the search for a cluster.
    #[must_use]
    pub fn connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// Bounds the wait of a call for its partition.
    #[must_use]
    pub fn mount_timeout(self, mount_timeout: Duration) -> Self {
        Self { mount_timeout, ..self }
    }

    /// Bounds the wait of a question for its answer.
    #[must_use]
    pub fn request_timeout(self, request_timeout: Duration) -> Self {
        Self { request_timeout, ..self }
    }

    /// Sets the limits of frames and records.
    #[must_use]
    pub fn limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }
}
