//! Lists a cluster's logs with their settings.

use anyhow::Context;
use serde::Serialize;
use waltz_client::Client;
use waltz_client::operator::{Log, LogId, LogSettings, NodeInspection};
use waltz_core::cluster::{Cluster, DEFAULT_LOG};

/// A log and its settings, as JSON.
#[derive(Debug, Serialize)]
pub struct LogLine<'a> {
    log: &'a str,
    /// Its number, by which messages of nodes name it.
    number: u32,
    partitions: u32,
    replicas: u32,
    retain_bytes: Option<u64>,
    retain_seconds: Option<f64>,
    quota_bytes: Option<u64>,
    region: Option<&'a str>,
}

impl<'a> LogLine<'a> {
    /// A log as programs read it.
    pub fn of(id: LogId, log: &'a Log) -> Self {
        let LogSettings { retain_bytes, retain_age, quota_bytes, region } = &log.settings;
        Self {
            log: &log.name,
            number: id.0,
            partitions: log.partitions,
            replicas: log.replicas,
            retain_bytes: *retain_bytes,
            retain_seconds: retain_age.map(|age| age.as_secs_f64()),
            quota_bytes: *quota_bytes,
            region: region.as_deref(),
        }
    }
}

/// All logs, by number.
///
/// # Errors
/// When no node tells.
pub async fn list(client: &Client, cluster: Cluster) -> anyhow::Result<Vec<(LogId, Log)>> {
    let named = client.logs().await?;
    Ok([default_log(cluster)].into_iter().chain(named).collect())
}

/// The log that every cluster has.
pub fn default_log(Cluster { partitions, replicas }: Cluster) -> (LogId, Log) {
    let name = DEFAULT_LOG.to_owned();
    let settings = LogSettings::default();
    (LogId::DEFAULT, Log { name, partitions, replicas, settings })
}

/// The partition count and replication factor of the log `default`, from a node's inspection.
///
/// # Errors
/// When the node does not know them. The error distinguishes a new cluster from unavailable metadata.
pub fn cluster_of(inspection: &NodeInspection) -> anyhow::Result<Cluster> {
    inspection.cluster.context(match inspection.coordinator {
        true => "there is no cluster yet: start all of its nodes, or run `waltz admin cluster create`",
        false => "the node can't read the cluster metadata, because it reaches no coordinator: start a majority \
                  of the voters, or check etcd or ZooKeeper if the cluster uses one",
    })
}
