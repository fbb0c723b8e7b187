//! `ClientConfig`: bootstrap addresses, credentials, the partitions to mount, limits and timeouts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use waltz_protocol::id::{ClusterKey, PartitionId};
use waltz_protocol::limits::{Limits, TIME_BYTES};
use waltz_protocol::net::Address;
use waltz_protocol::net::tls::TlsFiles;
use waltz_protocol::planted::Planted;
use waltz_protocol::record::RecordError;
use waltz_protocol::text::secret::Secret;
use waltz_protocol::wire::{AppendRefusal, FeedMode, OverLimit};

use crate::call::Failure;

/// Which partitions a client mounts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Partitions {
    /// All partitions, including those that are added later.
    #[default]
    All,
    /// Only the listed partitions.
    Only(BTreeSet<PartitionId>),
}

impl Partitions {
    /// Mounts no partition, for tools that only read or send admin requests.
    pub fn none() -> Self {
        Self::Only(BTreeSet::new())
    }

    /// Returns whether a partition is selected.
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

/// A secret token that authenticates a client. Debug output hides it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    pub(super) secret: Secret,
    file: Option<PathBuf>,
}

impl Token {
    /// A token that was read from `file`. Applications call `waltz_client::read_token`.
    #[doc(hidden)]
    pub fn from_file(token: impl Into<String>, file: PathBuf) -> Self {
        Self { secret: Secret::new(token.into()), file: Some(file) }
    }

    /// The file that the client reads again when a node denies this token.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }
}

impl From<&str> for Token {
    fn from(token: &str) -> Self {
        Self { secret: token.into(), file: None }
    }
}

/// The configuration of a client. Every field has a default that suits most services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientConfig {
    /// The addresses of the nodes to contact first. One reachable node is enough.
    pub bootstrap: Vec<Address>,
    /// The only cluster that the client may connect to. `None` accepts the first cluster that answers.
    pub cluster: Option<ClusterKey>,
    /// The TLS files. With `None`, connections are not encrypted.
    pub tls: Option<TlsFiles>,
    /// The token that authenticates the client, as an alternative to a certificate.
    pub token: Option<Token>,
    /// The name of the log to use. `None` means the log `default`.
    pub log: Option<String>,
    /// Whether the client stops using the log when it is renamed. By default the client continues.
    pub log_while_named: bool,
    /// Whether the client gives up a partition whose server has denied it access for a few seconds, as after its token
    /// was revoked. By default it waits until access is restored.
    pub ends_when_turned_away: bool,
    /// The partitions to mount.
    pub partitions: Partitions,
    /// Whether the feed includes each transaction's data, or the data is fetched on demand.
    pub feed: FeedMode,
    /// The flow-control window: how many bytes of each partition's feed are buffered in memory.
    pub credit_bytes: u32,
    /// The approximate maximum size in bytes of a batch that is passed to the application.
    pub batch_bytes: u32,
    /// The maximum number of appends in flight per partition. Further appends wait.
    pub max_outstanding: usize,
    /// The maximum number of contexts that execute concurrently per partition.
    pub max_executing: usize,
    /// The maximum number of pending calls across all partitions. Further calls are refused.
    pub max_pending: usize,
    /// The maximum bytes of record data in pending appends across all partitions. Further appends are refused.
    pub max_pending_bytes: usize,
    /// How long to look for a cluster before connecting fails.
    pub connect_timeout: Duration,
    /// How long a call waits for its partition to be mounted. It then fails, or ends in doubt if it was already sent.
    pub mount_timeout: Duration,
    /// How long a request, such as a fetch or a status request, waits for its reply.
    pub request_timeout: Duration,
    /// How long appends in flight may make no progress before the client mounts again to learn their outcome.
    pub nudge_interval: Duration,
    /// Size limits for frames and outgoing records. Unless the limit of records is changed, the cluster's limit applies
    /// in its place. Incoming records are accepted at any size.
    pub limits: Limits,
    /// A deliberately injected bug, for simulations only.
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
    /// Creates a default configuration with these bootstrap addresses.
    ///
    /// ```
    /// use waltz_core_client::ClientConfig;
    /// let config = ClientConfig::new(["127.0.0.1:7400", "127.0.0.1:7401"]);
    /// assert_eq!(config.bootstrap.len(), 2);
    /// ```
    pub fn new<A: Into<String>>(bootstrap: impl IntoIterator<Item = A>) -> Self {
        let bootstrap = bootstrap.into_iter().map(|address| Address(address.into())).collect();
        Self { bootstrap, ..Self::default() }
    }

    /// Restricts the client to this cluster.
    #[must_use]
    pub fn cluster(self, cluster: ClusterKey) -> Self {
        Self { cluster: Some(cluster), ..self }
    }

    /// Enables TLS, which encrypts connections and authenticates the nodes.
    ///
    /// ```
    /// use waltz_core_client::ClientConfig;
    /// use waltz_protocol::net::tls::TlsFiles;
    ///
    /// let files = TlsFiles::new("ca.pem").certificate("service.pem", "service.key");
    /// let config = ClientConfig::new(["node-1.example:7400"]).tls(files);
    /// assert!(config.tls.is_some());
    /// ```
    #[must_use]
    pub fn tls(self, files: TlsFiles) -> Self {
        Self { tls: Some(files), ..self }
    }

    /// Authenticates with a token. Without TLS, the token is sent in clear text.
    #[must_use]
    pub fn token(self, token: impl Into<String>) -> Self {
        Self { token: Some(Token { secret: Secret::new(token.into()), file: None }), ..self }
    }

    /// Selects a named log. Each log numbers its partitions from 0.
    ///
    /// ```
    /// use waltz_core_client::ClientConfig;
    /// let config = ClientConfig::new(["127.0.0.1:7400"]).log("orders");
    /// assert_eq!(config.log.as_deref(), Some("orders"));
    /// ```
    #[must_use]
    pub fn log(self, name: impl Into<String>) -> Self {
        Self { log: Some(name.into()), ..self }
    }

    /// Like [`Self::log`], but the client stops using the log when it is renamed.
    #[must_use]
    pub fn log_while_named(self, name: impl Into<String>) -> Self {
        Self { log_while_named: true, ..self.log(name) }
    }

    /// Sets the partitions to mount.
    #[must_use]
    pub fn partitions(self, partitions: Partitions) -> Self {
        Self { partitions, ..self }
    }

    /// Sets whether the feed includes each transaction's data.
    #[must_use]
    pub fn feed(self, feed: FeedMode) -> Self {
        Self { feed, ..self }
    }

    /// Sets the maximum number of appends in flight per partition.
    #[must_use]
    pub fn max_outstanding(self, max_outstanding: usize) -> Self {
        Self { max_outstanding, ..self }
    }

    /// Sets how long to look for a cluster before connecting fails.
    #[must_use]
    pub fn connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// Sets how long a call waits for its partition to be mounted.
    #[must_use]
    pub fn mount_timeout(self, mount_timeout: Duration) -> Self {
        Self { mount_timeout, ..self }
    }

    /// Sets how long a request, such as a fetch, waits for its reply.
    #[must_use]
    pub fn request_timeout(self, request_timeout: Duration) -> Self {
        Self { request_timeout, ..self }
    }

    /// Sets the limits of frames and records.
    #[must_use]
    pub fn limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    fn follows_record_limit_of_cluster(&self) -> bool {
        self.limits.record == Limits::default().record
    }

    /// The limits that the client itself checks before it sends a record.
    #[inline]
    pub(crate) fn checked_limits(&self) -> Limits {
        let fits_frame = self.limits.frame_payload.saturating_sub(TIME_BYTES as u32);
        match self.follows_record_limit_of_cluster() {
            true => Limits { record: fits_frame.min(Limits::WIDEST.record), ..self.limits },
            false => self.limits,
        }
    }

    /// Converts a server's refusal. Applications recognize a record that is over the default limit by
    /// [`RecordError::TooLong`], whichever side has checked it.
    pub(crate) fn failure_of(&self, refusal: &AppendRefusal) -> Failure {
        match *refusal {
            AppendRefusal::OverLimit(OverLimit::Record { bytes: length, limit })
                if self.follows_record_limit_of_cluster()
                    && length > self.limits.record as usize =>
            {
                Failure::Record(RecordError::TooLong { length, limit })
            }
            _ => Failure::Refused(refusal.clone()),
        }
    }
}
