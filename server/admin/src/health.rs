//! Collects what the nodes know about sick nodes, lagging replicas and stalled services, for `status`, `verify`, drains
//! and the console.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use waltz_client::errors::ClientError;
use waltz_client::operator::NodeId;
use waltz_client::tools::survey::Survey;
use waltz_client::{Client, PartitionId};
use waltz_core::cluster::Sickness;
use waltz_core::diagnostics::measure::HealthMeasurements;

use crate::stalls::{self, StalledService};

/// A shorter lag is normal, and is not listed.
const NOTABLE_LAG: Duration = Duration::from_secs(1);
/// A replica that lags longer does not keep up.
const LONGEST_LAG: Duration = Duration::from_secs(10);

/// A health problem of a live node. If several apply, the first one is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The cluster has found it sick.
    Sick(Sickness),
    /// Its disk hangs, but it stays in service, for example because the other disks hang too.
    DiskStalled,
    /// It did not answer this client.
    Silent,
    /// This many clients have reported that they can't reach it.
    ReportedByClients(u64),
    /// It works again, and gets no partitions for up to this long.
    Probation(Duration),
}

impl Condition {
    /// One word for programs.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Sick(sickness) => sickness.word(),
            Self::DiskStalled => Sickness::Disk.word(),
            Self::Silent | Self::ReportedByClients(_) => "clients",
            Self::Probation(_) => "probation",
        }
    }

    /// Whether a majority should not depend on the node's replicas.
    pub fn impairs_replicas(self) -> bool {
        matches!(self, Self::Sick(_) | Self::DiskStalled)
    }
}

/// A predicate for a sentence that begins with the node.
impl std::fmt::Display for Condition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Sick(sickness) => write!(f, "is sick: {sickness}"),
            Self::DiskStalled => f.write_str("is sick: its disk does not finish operations"),
            Self::Silent => f.write_str("is sick: it has a lease, but does not answer this client"),
            Self::ReportedByClients(1) => f.write_str("can't be reached by 1 client"),
            Self::ReportedByClients(count) => write!(f, "can't be reached by {count} clients"),
            Self::Probation(time) => {
                write!(f, "is on probation: it gets no partitions for up to {} s", time.as_secs())
            }
        }
    }
}

/// The health of a cluster.
#[derive(Debug, Default)]
pub struct ClusterHealth {
    /// The live nodes that are not healthy.
    pub conditions: BTreeMap<NodeId, Condition>,
    /// For each replica with a notable lag, the age of the oldest committed transaction that it lacks.
    pub lags: BTreeMap<(PartitionId, NodeId), Duration>,
    pub stalled_services: Vec<StalledService>,
}

impl ClusterHealth {
    /// Evaluates the reports of the nodes that have answered a survey.
    ///
    /// # Errors
    /// When no node can be reached.
    pub async fn gather(client: &Client, survey: &Survey) -> anyhow::Result<Self> {
        // The cluster may have declared a node dead while the survey waited for it.
        let view = client.cluster().await?;
        let live: Vec<_> = view.nodes.iter().filter(|one| one.live).map(|one| one.node).collect();
        let infos = || survey.standings.iter();
        let reports: BTreeMap<_, _> =
            infos().map(|(node, info)| (*node, info.health.clone())).collect();
        let stalled: Vec<_> = infos().flat_map(|(_, info)| info.stalled_clients.clone()).collect();
        let conditions = survey.view.nodes.iter().filter_map(|view| {
            let node = view.node;
            let timed_out =
                matches!(survey.answers.get(&node), Some(Err(ClientError::TimedOut(_))));
            let condition = condition(node, timed_out, &reports)?;
            // An unreachable or paused node can look dead while it runs.
            let applies = live.contains(&node) || matches!(condition, Condition::Sick(_));
            applies.then_some((node, condition))
        });
        let lags = reports.values().flat_map(|report| &report.replica_lags);
        let lags = lags.filter(|(.., lag)| *lag >= NOTABLE_LAG);
        Ok(Self {
            conditions: conditions.collect(),
            stalled_services: stalls::merge(&stalled, &survey.names),
            lags: lags.map(|&(partition, node, lag)| ((partition, node), lag)).collect(),
        })
    }

    /// A replica's lag in seconds, if it is notable.
    pub fn lag_seconds(&self, partition: PartitionId, node: NodeId) -> Option<f64> {
        self.lags.get(&(partition, node)).map(|lag| lag.as_millis() as f64 / 1000.0)
    }

    /// A replica's lag, if the replica does not keep up.
    pub(crate) fn excessive_lag(&self, partition: PartitionId, node: NodeId) -> Option<Duration> {
        self.lags.get(&(partition, node)).copied().filter(|lag| *lag > LONGEST_LAG)
    }

    /// The part that `waltz status` shows.
    pub fn lines(&self, survey: &Survey) -> HealthLines {
        let sick = |(node, condition): (&NodeId, &Condition)| SickNodeLine {
            node: node.0,
            reason: condition.reason(),
            description: format!("node {} {condition}", node.0),
        };
        let lagging = |&(partition, node): &(PartitionId, NodeId)| {
            let name = survey.names.partition(partition);
            let lag_seconds = self.lag_seconds(partition, node)?;
            Some(LaggingReplicaLine { partition: partition.0, name, node: node.0, lag_seconds })
        };
        HealthLines {
            sick_nodes: self.conditions.iter().map(sick).collect(),
            lagging_replicas: self.lags.keys().filter_map(lagging).collect(),
            stalled_services: self.stalled_services.clone(),
        }
    }
}

fn condition(
    node: NodeId,
    is_silent: bool,
    reports: &BTreeMap<NodeId, HealthMeasurements>,
) -> Option<Condition> {
    let views = || reports.values().flat_map(|report| &report.nodes).filter(|one| one.node == node);
    let clients = reports.values().flat_map(|report| &report.client_reports);
    let clients = clients.filter(|(reported, _)| *reported == node).map(|(_, count)| *count).max();
    (views().find_map(|view| view.sickness).map(Condition::Sick))
        .or(views().any(|view| view.is_disk_stalled).then_some(Condition::DiskStalled))
        .or(is_silent.then_some(Condition::Silent))
        .or(clients.map(Condition::ReportedByClients))
        .or(views().find_map(|view| view.probation).map(Condition::Probation))
}

/// The serializable form of [`ClusterHealth`]. It has no fields while the cluster is healthy.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct HealthLines {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sick_nodes: Vec<SickNodeLine>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lagging_replicas: Vec<LaggingReplicaLine>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stalled_services: Vec<StalledService>,
}

#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct SickNodeLine {
    pub node: u32,
    /// See [`Condition::reason`].
    pub reason: &'static str,
    /// A sentence for people.
    pub description: String,
}

#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct LaggingReplicaLine {
    pub partition: u32,
    /// The partition's name for people.
    #[serde(skip)]
    pub name: String,
    pub node: u32,
    pub lag_seconds: f64,
}
