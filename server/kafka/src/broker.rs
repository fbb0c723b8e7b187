//! [`Broker`]: the state that all connections of one listener share.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use waltz_client::errors::ConnectError;
use waltz_client::operator::NodeId;
use waltz_client::{Address, Client, ClientConfig};
use waltz_core::text::secret::Secret;
use waltz_runtime::{Clock, Runtime};

use crate::admission::Admission;
use crate::caller::{Caller, Connect};
use crate::group::Groups;
use crate::lock;
use crate::planted::KafkaBug;
use crate::read::{Gaps, ReadBudget, SharedReads};
use crate::tenant::Tenant;

/// The settings of a listener.
#[derive(Debug, Clone)]
pub struct BrokerConfig {
    /// The node whose id is the broker's id.
    pub node: NodeId,
    /// The address at which Kafka clients reach this listener.
    pub advertised: Address,
    /// How to reach the cluster. It must mount no partition, and have no token or certificate.
    pub client: ClientConfig,
    /// The label whose value becomes a record's key.
    pub key_label: String,
    /// The memory for records that are read ahead of consumers, and for responses that are not sent yet, in bytes.
    pub read_memory: u64,
    /// The maximum number of connections to nodes for reading records. One token gets up to three quarters of them.
    pub feeds: usize,
}

/// The counters behind a listener's metrics.
#[derive(Debug, Default)]
pub struct Statistics {
    /// Open connections.
    pub connections: AtomicU64,
    /// Requests that were answered.
    pub requests: AtomicU64,
    /// The bytes of all responses.
    pub sent_bytes: AtomicU64,
    /// Connections that the listener has closed with a logged reason.
    pub disconnects: AtomicU64,
}

/// One node's Kafka listener, without its socket.
pub struct Broker {
    pub(crate) config: BrokerConfig,
    pub(crate) clock: Clock,
    pub(crate) reads: SharedReads,
    pub(crate) admission: Admission,
    /// The consumer groups that this listener coordinates.
    pub groups: Groups,
    /// What the listener has done so far.
    pub statistics: Arc<Statistics>,
    pub(crate) connect: Connect,
    callers: Mutex<HashMap<Option<Secret>, Weak<Caller>>>,
}

impl Broker {
    /// Creates a listener. `connect` connects a client without a database on the same runtime.
    pub fn new<F: Future<Output = Result<Client, ConnectError>> + Send + 'static>(
        config: BrokerConfig,
        runtime: impl Runtime,
        connect: impl Fn(ClientConfig) -> F + Send + Sync + 'static,
    ) -> Self {
        let clock = Clock::of(runtime.clone());
        let planted = config.client.planted;
        Self {
            groups: Groups::new(config.node, runtime.clone(), planted),
            admission: Admission::new(u32::MAX as usize, planted),
            reads: SharedReads {
                clock: clock.clone(),
                key_label: config.key_label.clone(),
                spawn: Box::new(move |task| runtime.spawn(task)),
                budget: ReadBudget::new(config.read_memory, config.feeds, planted),
                gaps: planted.has(KafkaBug::GapOfOtherReader).then(Gaps::default),
            },
            statistics: Arc::default(),
            connect: Arc::new(move |config| Box::pin(connect(config))),
            callers: Mutex::default(),
            config,
            clock,
        }
    }

    /// Tells the listener that its socket accepts `limit` connections at a time. One token then gets up to two thirds
    /// of them, and connections that don't authenticate are closed early when they become many.
    #[must_use]
    pub fn with_connection_limit(self, limit: usize) -> Self {
        Self { admission: Admission::new(limit, self.config.client.planted), ..self }
    }

    /// Deletes the offsets of this listener's groups once they are unused for `retention`. It never returns.
    /// `client` must be a reader of all logs.
    pub async fn expire_offsets(&self, client: ClientConfig, retention: Duration) {
        self.groups.expire_offsets(&self.connect, client, retention).await;
    }

    /// Returns the cluster clients of a token. Connections with the same token share them.
    ///
    /// # Errors
    /// When the cluster gives the token no role, or can't be reached.
    pub async fn caller(&self, token: Option<Secret>) -> Result<Arc<Caller>, ConnectError> {
        let known = lock(&self.callers).get(&token).and_then(Weak::upgrade);
        if let Some(caller) = known.filter(|caller| !caller.client.is_spent()) {
            return Ok(caller);
        }
        let config = token
            .iter()
            .fold(self.config.client.clone(), |config, token| config.token(token.expose()));
        let tenant = Tenant::of(token.as_ref());
        let caller = Arc::new(Caller::connect(config, self.connect.clone(), tenant).await?);
        let mut callers = lock(&self.callers);
        callers.retain(|_, caller| caller.strong_count() > 0);
        callers.insert(token, Arc::downgrade(&caller));
        Ok(caller)
    }
}
