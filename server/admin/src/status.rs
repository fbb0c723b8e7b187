//! The serializable cluster status that `waltz status` and the HTTP interface report, built from a survey of the nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use waltz_client::operator::{
    ClusterView, NodeId, NodeView, PartitionStatus, PartitionView, ReplicaStage, ReplicaStatus,
};
use waltz_client::tools::survey::{Survey, consumer_lags};
use waltz_client::{Client, Mark, PartitionId};
use waltz_core::id::{Member, ReplicaSet};
use waltz_core::wire::ReadOnly;

use crate::health::{ClusterHealth, HealthLines};

/// Everything that `waltz status` shows.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct StatusReport {
    #[serde(flatten)]
    pub status: ClusterStatus,
    #[serde(flatten)]
    pub health: HealthLines,
}

impl StatusReport {
    /// Completes a survey with the nodes' health and the consumers' lag.
    ///
    /// # Errors
    /// When no node can be reached.
    pub async fn gather(client: &Client, survey: &Survey) -> anyhow::Result<Self> {
        let mut status = ClusterStatus::of(survey);
        date_consumers(client, &survey.view, &mut status.partitions).await?;
        Ok(Self { status, health: ClusterHealth::gather(client, survey).await?.lines(survey) })
    }
}

/// The whole cluster, put together from what its nodes say.
#[derive(Debug, Serialize)]
pub struct ClusterStatus {
    /// The key that the cluster's name makes; `None` where nobody was asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// All nodes, ascending.
    pub nodes: Vec<NodeLine>,
    /// All partitions, ascending.
    pub partitions: Vec<PartitionLine>,
}

/// One node.
#[derive(Debug, Serialize)]
pub struct NodeLine {
    /// Its number.
    pub node: u32,
    /// Where it listens.
    pub address: String,
    /// Whether it is there: its lease is alive, nobody has seen it go, and it answers.
    pub live: bool,
    /// Whether it reaches the coordinator; `None` when it did not answer.
    pub coordinator: Option<bool>,
    /// The protocol version to which the cluster's upgrade is finished; `None` when it did not answer.
    pub protocol: Option<u16>,
    /// The version of its program; `None` when it did not answer.
    pub release: Option<String>,
    /// The node's part in the metadata quorum: `keeps` (a voter), `joins`, `leaves` or `no`; `None` if unknown.
    pub record: Option<&'static str>,
}

/// One partition.
#[derive(Debug, Serialize)]
pub struct PartitionLine {
    /// Its number.
    pub partition: u32,
    /// What people call it.
    #[serde(skip)]
    pub name: String,
    /// The node that should serve it.
    pub owner: Option<u32>,
    /// The version of that assignment.
    pub generation: u64,
    /// Whether its server has said how it is; if not, nobody knows what follows from here to `version`, nor
    /// how its replicas and consumers are.
    pub answered: bool,
    /// The session of its server.
    pub session: Option<String>,
    /// Whether appends are accepted.
    pub open: bool,
    /// The last committed transaction.
    pub hwm: Option<u64>,
    /// The last transaction that was trimmed.
    pub start: Option<u64>,
    /// The version of its newest known replica set.
    pub version: u64,
    /// That set.
    pub members: Vec<MemberLine>,
    /// The replicas that an operator wants, if one has said so.
    pub target: Option<Vec<MemberLine>>,
    /// Its replicas, as its server sees them: those of the set, and those to be added.
    pub replicas: Vec<ReplicaLine>,
    /// Its registered consumers.
    pub consumers: Vec<ConsumerLine>,
}

/// A member of a replica set, identified by node and disk.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct MemberLine {
    /// Its node.
    pub node: u32,
    /// Its disk.
    pub disk: String,
}

impl From<Member> for MemberLine {
    fn from(member: Member) -> Self {
        Self { node: member.node.0, disk: member.storage.to_string() }
    }
}

/// One replica.
#[derive(Debug, Serialize)]
pub struct ReplicaLine {
    /// Its node.
    pub node: u32,
    /// The disk that answered.
    pub disk: Option<String>,
    /// Whether it counts for a majority; one that does not learns, or is gone.
    pub counts: bool,
    /// What it is doing.
    pub state: String,
    /// Its progress in the session, which `state` describes.
    #[serde(skip)]
    pub stage: ReplicaStage,
    /// Its last durable transaction.
    pub last: Option<u64>,
    /// How many committed transactions it lacks.
    pub lag: u64,
    /// How many transactions it is known to be unable to read.
    pub damaged: u64,
    /// The last transaction that it knows to be committed.
    pub low_water: Option<u64>,
}

impl ReplicaLine {
    /// Whether it counts and takes part in the session.
    pub fn has_joined(&self) -> bool {
        self.counts && self.stage == ReplicaStage::Joined
    }
}

/// Why a partition that has a server refuses appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The cluster is sealed.
    Sealed,
    /// Too few of its replicas have disk space and quota.
    NoRoom,
    /// A recovery by force waits for the archive or for an operator.
    RecoveryBlocked,
    /// The deletion of the log waits for its archives, or was interrupted.
    BeingDeleted,
}

impl Obstacle {
    /// Finds the obstacle in the report of a partition's server, if there is one.
    pub fn of(status: &PartitionStatus) -> Option<Self> {
        let noted = [
            (status.is_recovery_blocked, Self::RecoveryBlocked),
            (status.is_sealed, Self::Sealed),
            (status.is_being_deleted, Self::BeingDeleted),
        ];
        if let Some((_, obstacle)) = noted.into_iter().find(|(applies, _)| *applies) {
            return Some(obstacle);
        }
        let counting = || status.replicas.iter().filter(|one| one.counts);
        let with_room = counting().filter(|one| one.has_joined() && !is_full(one));
        let has_majority = 2 * with_room.count() > status.members.0.len();
        (!has_majority && counting().any(is_full)).then_some(Self::NoRoom)
    }
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Sealed => {
                "the cluster is sealed. Unless another cluster has taken over, run `waltz admin \
                 cluster seal --undo`"
            }
            Self::RecoveryBlocked => {
                "the recovery by force waits, because it can't read transactions that it needs. The \
                 log of the partition's server says why, and how to go on"
            }
            Self::BeingDeleted => return ReadOnly::BeingDeleted.fmt(f),
            Self::NoRoom => {
                "too few replicas have room. Free disk space, raise the log's quota, or run `waltz \
                 admin partition trim`"
            }
        })
    }
}

/// Whether a replica's disk is full, or it has reached its quota.
pub(crate) fn is_full(replica: &ReplicaStatus) -> bool {
    replica.shortage.is_some()
}

/// Describes each obstacle to appends in one line, with the partitions that have it.
pub fn obstacles(survey: &Survey) -> Vec<String> {
    let mut stopped = BTreeMap::<_, BTreeSet<_>>::new();
    for (partition, status) in survey.served() {
        if let Some(obstacle) = Obstacle::of(status) {
            stopped.entry(obstacle).or_default().insert(partition);
        }
    }
    let line = |(obstacle, partitions): (Obstacle, _)| {
        format!("partitions {} take no appends: {obstacle}", survey.names.ranges(&partitions))
    };
    stopped.into_iter().map(line).collect()
}

/// One registered consumer.
#[derive(Debug, Serialize)]
pub struct ConsumerLine {
    /// Its name.
    pub name: String,
    /// What it has applied.
    pub applied: Option<u64>,
    /// How many committed transactions it has not applied.
    pub lag: u64,
    /// How long ago the oldest of them was committed; `None`: nobody knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<f64>,
}

/// Asks every live node, all at once. One that does not answer is told of as others see it.
///
/// # Errors
/// When no node describes the cluster.
pub async fn gather(client: &Client) -> anyhow::Result<ClusterStatus> {
    Ok(ClusterStatus::of(&Survey::take(client).await?))
}

/// Adds to registered consumers since when they are behind, which only the partitions' servers know.
///
/// # Errors
/// When nobody can be asked.
pub async fn date_consumers(
    client: &Client,
    view: &ClusterView,
    lines: &mut [PartitionLine],
) -> anyhow::Result<()> {
    if lines.iter().all(|line| line.consumers.is_empty()) {
        return Ok(());
    }
    let lags = consumer_lags(client, view).await?;
    for line in lines {
        for consumer in &mut line.consumers {
            if let Some(lag) = lags.get(&(PartitionId(line.partition), consumer.name.clone())) {
                consumer.lag = lag.transactions;
                consumer.lag_seconds = lag.age.map(|age| age.as_millis() as f64 / 1000.0);
            }
        }
    }
    Ok(())
}

impl ClusterStatus {
    /// The cluster, put together from what was answered.
    pub fn of(survey: &Survey) -> Self {
        let view = &survey.view;
        let served = survey.served();
        let partition = |partition: &PartitionView| {
            let name = survey.names.partition(partition.partition);
            partition_line(name, partition, served.get(&partition.partition).copied())
        };
        Self {
            cluster: None,
            nodes: view.nodes.iter().map(|node| node_line(node, survey)).collect(),
            partitions: view.partitions.iter().map(partition).collect(),
        }
    }
}

fn node_line(node: &NodeView, survey: &Survey) -> NodeLine {
    NodeLine {
        node: node.node.0,
        address: node.address.to_string(),
        live: survey.is_up(node.node),
        coordinator: survey.status(node.node).map(|status| status.coordinator),
        protocol: survey.status(node.node).map(|status| status.protocol.0),
        release: survey.standings.get(&node.node).map(|info| info.release.clone()),
        record: part_in_record(node.node, survey),
    }
}

fn part_in_record(node: NodeId, survey: &Survey) -> Option<&'static str> {
    let keeps = survey.standings.values().map(|info| info.keepers.contains(&node)).max()?;
    Some(match (keeps, survey.next_keepers().map_or(keeps, |next| next.contains(&node))) {
        (true, true) => "keeps",
        (false, true) => "joins",
        (true, false) => "leaves",
        (false, false) => "no",
    })
}

fn partition_line(
    name: String,
    view: &PartitionView,
    status: Option<&PartitionStatus>,
) -> PartitionLine {
    let committed = status.map_or(Mark::NONE, |status| status.committed);
    let newest = status.filter(|status| status.version >= view.version);
    let (version, members) = match newest {
        Some(status) => (status.version, &status.members),
        None => (view.version, &view.replicas),
    };
    let consumers = status.map_or(&[][..], |status| &status.consumers);
    PartitionLine {
        partition: view.partition.0,
        name,
        owner: view.owner.map(|owner| owner.0),
        generation: view.generation.0,
        answered: status.is_some(),
        session: status.and_then(|status| status.session).map(|session| session.to_string()),
        open: status.is_some_and(|status| status.open),
        hwm: number(committed),
        start: status.and_then(|status| number(status.start)),
        version: version.0,
        members: members_of(members),
        target: status.and_then(|status| status.target.as_ref()).map(members_of),
        replicas: status.map_or_else(Vec::new, |status| {
            status.replicas.iter().map(|replica| replica_line(replica, status)).collect()
        }),
        consumers: consumers
            .iter()
            .map(|(name, mark)| ConsumerLine {
                name: name.clone(),
                applied: number(*mark),
                lag: committed.count().saturating_sub(mark.count()),
                lag_seconds: None,
            })
            .collect(),
    }
}

/// The replicas of a set, ascending.
pub fn members_of(set: &ReplicaSet) -> Vec<MemberLine> {
    let mut members: Vec<_> = set.0.iter().copied().map(MemberLine::from).collect();
    members.sort_unstable();
    members
}

/// The nodes of replicas, as people write them.
pub fn nodes_of(members: &[MemberLine]) -> String {
    members.iter().map(|member| member.node.to_string()).collect::<Vec<_>>().join(",")
}

fn replica_line(replica: &ReplicaStatus, partition: &PartitionStatus) -> ReplicaLine {
    let state = match (replica.wiped, replica.counts, replica.storage) {
        (true, false, None) => "wiped".to_owned(),
        (_, false, Some(_)) => format!("learner, {}", partition.describe(replica)),
        _ => partition.describe(replica),
    };
    ReplicaLine {
        node: replica.node.0,
        disk: replica.storage.map(|storage| storage.to_string()),
        counts: replica.counts,
        state,
        stage: replica.stage,
        last: number(replica.last),
        lag: partition.committed.count().saturating_sub(replica.last.count()),
        damaged: replica.damaged,
        low_water: number(replica.low_water),
    }
}

fn number(mark: Mark) -> Option<u64> {
    mark.id().map(|id| id.0)
}
