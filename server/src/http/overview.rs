//! `GET /v1/cluster`: failed checks, nodes, and the partitions of all logs in one response. The console polls it, so it
//! omits healthy details and is cached briefly. This module also serves `GET /v1/logs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use axum::response::Response;
use bytes::Bytes;
use serde::Serialize;
use tokio::sync::Mutex;
use tokio::time::Instant;
use waltz_admin::checks::{Check, Outcome, check, nodes_are_healthy, services_apply};
use waltz_admin::health::ClusterHealth;
use waltz_admin::json::push_json_line;
use waltz_admin::logs::{LogLine, cluster_of, list};
use waltz_admin::stalls::StalledService;
use waltz_admin::status::{
    ClusterStatus, ConsumerLine, PartitionLine, ReplicaLine, date_consumers,
};
use waltz_client::PartitionId;
use waltz_client::operator::{Log, LogId, NodeId, NodeInspection, NodeRegistration};
use waltz_client::tools::survey::Survey;

use super::answer::{JSON, bytes, json};
use super::callers::Caller;
use super::refusal::Refusal;

/// An answer is given again for so long.
const FRESH: Duration = Duration::from_millis(200);
/// A replica that lacks more committed transactions is told to be wrong, as `waltz admin cluster verify` does.
const MOST_LAG: u64 = 10_000;
/// How much is said of one check.
const MOST_FOUND: usize = 20;

/// The newest answer, and when it was made.
pub(super) type Newest = Mutex<Option<(Instant, Bytes)>>;

#[derive(Serialize)]
struct Overview<'a> {
    /// The node that answers.
    node: u32,
    /// The checks that found something, those that fail first.
    wrong: Vec<Wrong>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stalled_services: Vec<StalledService>,
    nodes: Vec<Node<'a>>,
    logs: Vec<LogLine<'a>>,
    /// The partitions of all logs, by log and number.
    partitions: Vec<Partition<'a>>,
}

#[derive(Serialize)]
struct Wrong {
    check: &'static str,
    outcome: Outcome,
    /// The first things that it found.
    found: Vec<String>,
    /// How many it found in all.
    count: usize,
}

#[derive(Serialize)]
struct Node<'a> {
    node: u32,
    address: Option<String>,
    region: Option<&'a str>,
    zone: Option<&'a str>,
    live: bool,
    /// Whether the coordinator has seen it go. One that is only silent, or was never there, is not gone.
    gone: bool,
    /// Whether it reaches the coordinator; `None` when it did not answer.
    coordinator: Option<bool>,
    /// Whether it may serve partitions.
    server: bool,
    /// Whether it may keep replicas.
    storage: bool,
    server_drained: bool,
    storage_drained: bool,
    /// Whether it assigns partitions.
    controls: bool,
    /// A running node's health problem, as a keyword and as a description.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    condition: Option<String>,
}

#[derive(Serialize)]
struct Partition<'a> {
    log: &'a str,
    /// Its number in its log.
    partition: u32,
    /// The node that should serve it.
    owner: Option<u32>,
    /// The version of that assignment.
    generation: u64,
    /// Whether appends are accepted.
    open: bool,
    /// The last committed transaction.
    hwm: Option<u64>,
    /// The last transaction that was trimmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<u64>,
    replicas: Vec<Replica<'a>>,
    /// The nodes that are to have replicas, while others have.
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<Vec<u32>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    consumers: Option<&'a [ConsumerLine]>,
}

/// A replica; of one that has joined and lacks nothing, only the node is told.
#[derive(Serialize)]
struct Replica<'a> {
    node: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'a str>,
    #[serde(skip_serializing_if = "is_zero")]
    lag: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_seconds: Option<f64>,
    #[serde(skip_serializing_if = "is_zero")]
    damaged: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Answers with the whole cluster, for a client that sees all logs.
///
/// # Errors
/// When no node tells.
pub(super) async fn tell(caller: &Caller, own: NodeId) -> Result<Response, Refusal> {
    let mut newest = caller.overview.lock().await;
    if let Some((made, told)) = &*newest
        && made.elapsed() < FRESH
    {
        return Ok(bytes(JSON, told.clone()));
    }
    let told = gather(caller, own).await?;
    *newest = Some((Instant::now(), told.clone()));
    Ok(bytes(JSON, told))
}

async fn gather(caller: &Caller, own: NodeId) -> anyhow::Result<Bytes> {
    let client = &caller.client;
    let survey = Survey::take(client).await?;
    let inspection = client.inspect(None).await.context("could not list the cluster's nodes")?;
    let logs = list(client, cluster_of(&inspection)?).await?;
    let mut status = ClusterStatus::of(&survey);
    date_consumers(client, &survey.view, &mut status.partitions).await?;
    let health = ClusterHealth::gather(client, &survey).await?;
    let node = |node| Node::of(node, &survey, &health, &inspection);
    let overview = Overview {
        node: own.0,
        nodes: inspection.nodes.iter().map(node).collect(),
        logs: logs.iter().map(|(id, log)| LogLine::of(*id, log)).collect(),
        partitions: partitions(&status.partitions, &logs, &health),
        wrong: wrong(&survey, &health, inspection.clone()),
        stalled_services: stalled_services(&health, &logs),
    };
    let mut json = Vec::new();
    push_json_line(&mut json, &overview)?;
    Ok(json.into())
}

/// What is not as it should be, the worst first.
fn wrong(survey: &Survey, health: &ClusterHealth, inspection: NodeInspection) -> Vec<Wrong> {
    let inspections = BTreeMap::from([(inspection.node, Ok(inspection))]);
    let mut checks = vec![nodes_are_healthy(survey, health)];
    checks.extend(services_apply(health));
    checks.extend(check(survey, &inspections, MOST_LAG));
    checks.retain(|check| check.outcome != Outcome::Pass);
    checks.sort_by_key(|check| std::cmp::Reverse(check.outcome));
    let wrong = |Check { name, outcome, mut found }: Check| {
        let count = found.len();
        found.truncate(MOST_FOUND);
        Wrong { check: name, outcome, found, count }
    };
    checks.into_iter().map(wrong).collect()
}

fn stalled_services(health: &ClusterHealth, logs: &[(LogId, Log)]) -> Vec<StalledService> {
    let within_log = |mut stall: StalledService| {
        let partition = PartitionId(stall.partition);
        let (_, log) = logs.iter().find(|(id, _)| *id == partition.log())?;
        stall.log = Some(log.name.clone());
        stall.partition = partition.within_log().0;
        Some(stall)
    };
    health.stalled_services.iter().cloned().filter_map(within_log).collect()
}

impl<'a> Node<'a> {
    fn of(
        node: &'a NodeRegistration,
        survey: &Survey,
        health: &ClusterHealth,
        inspection: &NodeInspection,
    ) -> Self {
        let condition = health.conditions.get(&node.node);
        Self {
            node: node.node.0,
            address: node.address.as_ref().map(ToString::to_string),
            region: node.locality.region.as_deref(),
            zone: node.locality.zone.as_deref(),
            live: survey.is_up(node.node),
            gone: !node.live && node.address.is_some() && inspection.coordinator,
            coordinator: survey.status(node.node).map(|status| status.coordinator),
            server: node.server,
            storage: node.storage.is_some(),
            server_drained: node.operations.server_drained,
            storage_drained: node.operations.storage_drained,
            controls: inspection.controller == Some(node.node),
            reason: condition.map(|condition| condition.reason()),
            condition: condition.map(ToString::to_string),
        }
    }
}

/// Every partition with the name of its log. One whose log was deleted a moment ago is left out.
fn partitions<'a>(
    lines: &'a [PartitionLine],
    logs: &'a [(LogId, Log)],
    health: &ClusterHealth,
) -> Vec<Partition<'a>> {
    let names: BTreeMap<_, _> = logs.iter().map(|(id, log)| (*id, log.name.as_str())).collect();
    let named = |line: &'a PartitionLine| {
        let log = names.get(&PartitionId(line.partition).log()).copied()?;
        Some(Partition::of(log, line, health))
    };
    lines.iter().filter_map(named).collect()
}

impl<'a> Partition<'a> {
    fn of(log: &'a str, line: &'a PartitionLine, health: &ClusterHealth) -> Self {
        let nodes: BTreeSet<_> = line.members.iter().map(|member| member.node).collect();
        let target = line.target.iter().flatten().map(|member| member.node);
        let target = Some(target.collect::<Vec<_>>()).filter(|target| {
            !target.is_empty() && target.iter().copied().collect::<BTreeSet<_>>() != nodes
        });
        let unknown = |node: &u32| Replica {
            node: *node,
            state: Some("unknown"),
            lag: 0,
            lag_seconds: None,
            damaged: 0,
        };
        let known = |replica: &'a ReplicaLine| {
            Replica::of(
                replica,
                health.lag_seconds(PartitionId(line.partition), NodeId(replica.node)),
            )
        };
        let replicas = match line.answered {
            true => line.replicas.iter().map(known).collect(),
            false => nodes.iter().map(unknown).collect(),
        };
        Self {
            log,
            partition: PartitionId(line.partition).within_log().0,
            owner: line.owner,
            generation: line.generation,
            open: line.open,
            hwm: line.hwm,
            start: line.start,
            replicas,
            target,
            consumers: Some(&line.consumers[..]).filter(|all| !all.is_empty()),
        }
    }
}

impl<'a> Replica<'a> {
    fn of(line: &'a ReplicaLine, lag_seconds: Option<f64>) -> Self {
        let state = (!line.has_joined()).then_some(line.state.as_str());
        Self { node: line.node, state, lag: line.lag, lag_seconds, damaged: line.damaged }
    }
}

/// Answers with all logs and their settings.
///
/// # Errors
/// When no node tells.
pub(super) async fn logs(caller: &Caller) -> Result<Response, Refusal> {
    let logs = async {
        let inspection = caller.client.inspect(None).await?;
        list(&caller.client, cluster_of(&inspection)?).await
    };
    let logs = logs.await?;
    Ok(json(&logs.iter().map(|(id, log)| LogLine::of(*id, log)).collect::<Vec<_>>()))
}
