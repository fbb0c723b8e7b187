//! Finds a log's workers by their retention holds, which each partition's server lists.

use std::collections::BTreeSet;
use std::time::Duration;

use waltz_protocol::id::PartitionId;
use waltz_workers::queue::format::BACKLOG_CONSUMER;

use super::WorkerError;
use crate::connection::client::Client;
use crate::values::envelope::STATE_CONSUMER;
use crate::values::error::ClientError;

/// The wait before the servers are asked again, while a partition has none.
const FAILOVER_RETRY_WAIT: Duration = Duration::from_millis(100);

type Registrations = BTreeSet<(PartitionId, String)>;

impl Client {
    /// Returns the names of the log's workers, including those that have timers or messages but have never started.
    ///
    /// # Errors
    /// When a partition has no server that answers within the [`connect_timeout`](crate::ClientConfig::connect_timeout).
    pub async fn workers(&self) -> Result<BTreeSet<String>, WorkerError> {
        let workers = registered_workers(self, self.connect_timeout).await?;
        Ok(workers.into_iter().map(|(_, name)| name).collect())
    }
}

/// Lists the workers of each partition. It waits up to `failover` for partitions that change their server.
pub(super) async fn registered_workers(
    client: &Client,
    failover: Duration,
) -> Result<Registrations, ClientError> {
    let began = client.clock().now();
    loop {
        match ask_servers(client).await {
            Err(ClientError::TimedOut(_) | ClientError::UnknownNode(_))
                if client.clock().now().since(began) < failover => {}
            workers => return workers,
        }
        client.pause(FAILOVER_RETRY_WAIT).await?;
    }
}

async fn ask_servers(client: &Client) -> Result<Registrations, ClientError> {
    let view = client.formed_cluster().await?;
    let mut missing: BTreeSet<_> = view.partitions.iter().map(|one| one.partition).collect();
    let servers: BTreeSet<_> = view.partitions.iter().filter_map(|one| one.owner).collect();
    let mut workers = BTreeSet::new();
    for server in servers {
        for served in client.status(Some(server)).await?.partitions {
            missing.remove(&served.partition);
            let names = served.consumers.iter().filter_map(|(name, _)| {
                name.strip_prefix(STATE_CONSUMER).or(name.strip_prefix(BACKLOG_CONSUMER))
            });
            workers.extend(names.map(|name| (served.partition, name.to_owned())));
        }
    }
    match missing.first() {
        None => Ok(workers),
        Some(partition) => {
            Err(ClientError::TimedOut(format!("partition {partition} has no server")))
        }
    }
}
