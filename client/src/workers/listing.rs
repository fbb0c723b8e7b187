//! Finds a log's workers by their retention holds, which each partition's server lists.

use std::collections::BTreeSet;
use std::time::Duration;

use waltz_workers::queue::format::BACKLOG_CONSUMER;

use super::WorkerError;
use crate::connection::client::Client;
use crate::values::envelope::STATE_CONSUMER;
use crate::values::error::ClientError;

/// The wait before the servers are asked again, while a partition has none.
const FAILOVER_RETRY_WAIT: Duration = Duration::from_millis(100);

impl Client {
    /// Returns the names of the log's workers, including those that have timers or messages but have never started.
    ///
    /// # Errors
    /// When a partition has no server that answers within the [`connect_timeout`](crate::ClientConfig::connect_timeout).
    pub async fn workers(&self) -> Result<BTreeSet<String>, WorkerError> {
        let began = self.clock().now();
        loop {
            match ask_servers(self).await {
                Err(ClientError::TimedOut(_) | ClientError::UnknownNode(_))
                    if self.clock().now().since(began) < self.connect_timeout => {}
                workers => return Ok(workers?),
            }
            self.pause(FAILOVER_RETRY_WAIT).await.map_err(ClientError::from)?;
        }
    }
}

async fn ask_servers(client: &Client) -> Result<BTreeSet<String>, ClientError> {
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
            workers.extend(names.map(str::to_owned));
        }
    }
    match missing.first() {
        None => Ok(workers),
        Some(partition) => {
            Err(ClientError::TimedOut(format!("partition {partition} has no server")))
        }
    }
}
