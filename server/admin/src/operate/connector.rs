//! Opens the further clients that some procedures need, on whichever runtime their caller uses.
//!
//! A client is bound to one log, and remembers the partitions that it has seen. A procedure that needs another log, one
//! particular node or a fresh view connects again. The caller supplies the function for that, so that a procedure works
//! on tokio and in the simulator alike.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use waltz_client::operator::NodeId;
use waltz_client::tools::survey::Survey;
use waltz_client::{Address, Client};
use waltz_core::cluster::{ALL_LOGS, Processes};

type Open = dyn Fn(&[String], &str) -> BoxFuture<'static, anyhow::Result<Client>> + Send + Sync;

/// The addresses of some nodes, a log, and a way to connect a client that mounts no partition.
#[derive(Clone)]
pub struct Connector {
    addresses: Vec<String>,
    log: String,
    open: Arc<Open>,
}

impl Connector {
    /// Creates a connector for all logs. `open` gets the addresses and the log's name.
    pub fn new<F: Future<Output = anyhow::Result<Client>> + Send + 'static>(
        addresses: Vec<String>,
        open: impl Fn(&[String], &str) -> F + Send + Sync + 'static,
    ) -> Self {
        let open: Arc<Open> = Arc::new(move |addresses, log| Box::pin(open(addresses, log)));
        Self { addresses, log: ALL_LOGS.to_owned(), open }
    }

    /// Returns a connector whose clients use this log.
    #[must_use]
    pub fn of_log(&self, name: &str) -> Self {
        Self { log: name.to_owned(), ..self.clone() }
    }

    /// Returns a connector whose clients connect to the node at this address.
    #[must_use]
    pub fn at(&self, address: &str) -> Self {
        Self { addresses: vec![address.to_owned()], ..self.clone() }
    }

    pub(super) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Connects a new client.
    ///
    /// # Errors
    /// When no node answers, or it refuses the client.
    pub async fn connect(&self) -> anyhow::Result<Client> {
        (self.open)(&self.addresses, &self.log).await
    }

    /// Surveys the cluster through a new client. An older one still lists the partitions of logs that were deleted since.
    pub(super) async fn survey(&self) -> anyhow::Result<Survey> {
        let client = self.connect().await?;
        let survey = Survey::take(&client).await;
        client.close().await;
        survey
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Connector");
        fields.field("addresses", &self.addresses).field("log", &self.log).finish_non_exhaustive()
    }
}

/// Whether these nodes are the shards of one process. A command then keeps to `--server`, as the client does: behind a
/// mapped port, the advertised address may be unreachable or lead to another cluster.
pub fn is_one_process<'a>(nodes: impl Iterator<Item = (NodeId, &'a Address)> + Clone) -> bool {
    Processes::at(nodes.clone()).count(nodes.map(|(node, _)| node)) == 1
}
