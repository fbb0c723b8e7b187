//! Measures a node's health for its agent, and acts on the verdicts: logs them, hands the coordinator over, and takes
//! the replicas on a hung disk out of service. `waltz_cluster::health` has the rules.

mod disk;
mod pauses;

use std::collections::BTreeMap;

use disk::DiskWatchdog;
use pauses::PauseDetector;
use serde::{Deserialize, Serialize};
use waltz_cluster::health::{DISK_OVERDUE, HealthSample, Response, SAMPLE_INTERVAL};
use waltz_cluster::metadata::Sickness;
use waltz_io::{Context, Input};
use waltz_protocol::id::{NodeId, PartitionId};
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest, ToReplica};

use super::Body;
use crate::measure::HealthMeasurements;
use crate::planted::NodeBug;

/// A node's measurements of itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct HealthSensors {
    disk: DiskWatchdog,
    pauses: PauseDetector,
    sampled_at: Option<Time>,
    /// The sick nodes at the last sample.
    sick_nodes: BTreeMap<NodeId, Sickness>,
}

impl HealthSensors {
    /// Called before each step. `due` is the time at which the node has asked to be woken.
    pub(super) fn before_step(&mut self, now: Time, due: Option<Time>, input: &Input) {
        self.pauses.note(now, due, input);
        self.disk.note_finished(input);
    }

    /// Called for each decoded message. The size of a frame would depend on whether the recorder has removed a token.
    pub(super) fn on_payload(&mut self, bytes: usize) {
        self.pauses.allow_for(bytes);
    }

    /// Called after each step.
    pub(super) fn after_step(&mut self, cx: &Context<'_>) {
        self.disk.note_begun(cx.now, cx.tickets);
    }
}

impl Body {
    /// Takes a sample if one is due. This needs no timer, because pings wake a node with peers more often.
    pub(super) fn check_health(&mut self, cx: &mut Context<'_>) {
        let elapsed = cx.now.since(*self.health.sampled_at.get_or_insert(cx.now));
        if elapsed < SAMPLE_INTERVAL {
            return;
        }
        self.health.sampled_at = Some(cx.now);
        let paused = self.health.pauses.take();
        let disk_wait = self.health.disk.wait(cx.now);
        let peers = self.links.responses(cx.now);
        let is_silent = |node| peers.get(&node) == Some(&Response::Silent);
        let is_dialed_by = |node| self.links.is_dialed_by(cx.now, node);
        self.quorum.check_direction(
            |node| is_silent(node) && is_dialed_by(node),
            |node| peers.contains_key(&node) && !is_silent(node) && !is_dialed_by(node),
        );
        let live: Vec<_> = self.agent.directory().nodes().map(|(node, _)| node).collect();
        let promise = self.storage.replica(PartitionId::RECORD).and_then(|it| it.promise());
        self.with_quorum(cx, |quorum, cx, out| {
            quorum.check_isolation(cx, is_silent, out);
            quorum.confirm_if_abandoned(cx, |node| live.contains(&node), promise, out);
        });
        self.agent.on_health_sample(cx, &HealthSample { elapsed, paused, disk_wait, peers });
        // A pause of the process is no fault of the disk.
        if paused < DISK_OVERDUE {
            self.health.disk.log(cx);
        }
        self.note_sick_nodes(cx);
        self.avoid_sick_peers(cx.now);
        let is_unfit = self.agent.directory().must_hand_over(self.config.node)
            && self.is_dispensable(PartitionId::RECORD)
            && !self.config.planted.has(NodeBug::CoordinateWhileSick);
        self.with_quorum(cx, |quorum, cx, out| quorum.set_unfit(cx, is_unfit, out));
        self.run_tasks(cx);
    }

    /// The refusal of a read or a new session, if the replica is out of service. Such requests would pile up, and a
    /// session might choose a log that can't be read. A replica that its partition needs stays in service.
    pub(super) fn refuse_for_disk(&self, now: Time, request: &ToReplica) -> Option<ReplicaAnswer> {
        let here = self.config.node;
        let is_out = self.agent.directory().has_sick_disk(here)
            && self.health.disk.wait(now) >= DISK_OVERDUE
            && self.is_dispensable(request.partition);
        let reason = is_out.then(|| format!("{here} is sick: {}", Sickness::Disk))?;
        match request.request {
            ReplicaRequest::Open { .. } => Some(ReplicaAnswer::OutOfPlace { reason }),
            ReplicaRequest::Read { request, .. } | ReplicaRequest::Search { request, .. } => {
                Some(ReplicaAnswer::ReadFailed { request, reason })
            }
            _ => None,
        }
    }

    pub(super) fn measure_health(&self, now: Time) -> HealthMeasurements {
        let directory = self.agent.directory();
        let lags = self.partitions.iter().flat_map(|(partition, server)| {
            server.replica_lags(now).map(|(node, lag)| (*partition, node, lag))
        });
        let mut nodes = directory.health();
        // Without the coordinator, the verdicts on other nodes may be outdated.
        nodes.retain(|one| self.agent.is_synced() || self.is_here(one.node));
        let is_healthy = |node| directory.is_up(node) && nodes.iter().all(|one| one.node != node);
        let reports = self.client_reports.counts(now).filter(|(node, _)| is_healthy(*node));
        HealthMeasurements {
            client_reports: reports.collect(),
            sickness: directory.sickness(self.config.node),
            nodes,
            disk_wait: self.health.disk.wait(now),
            replica_lags: lags.collect(),
        }
    }

    /// Whether a partition, or the metadata log, has a healthy quorum without this node.
    fn is_dispensable(&self, partition: PartitionId) -> bool {
        let directory = self.agent.directory();
        let replicas = match partition {
            PartitionId::RECORD => directory.council().map(|voters| voters.replicas()),
            _ => directory.partition(partition).map(|meta| meta.replicas.clone()),
        };
        replicas.is_some_and(|set| directory.has_quorum_without(&set, self.config.node))
    }

    /// A sick peer may answer each read slowly, but just before the read would be hedged.
    fn avoid_sick_peers(&mut self, now: Time) {
        if self.config.planted.has(NodeBug::ReadFromSickNode) {
            return;
        }
        for node in self.health.sick_nodes.keys().filter(|node| **node != self.config.node) {
            self.partitions.values_mut().for_each(|server| server.avoid_reading_from(now, *node));
        }
    }

    fn note_sick_nodes(&mut self, cx: &mut Context<'_>) {
        let directory = self.agent.directory();
        let sick = directory.health().into_iter().filter_map(|it| Some((it.node, it.sickness?)));
        let mut before = std::mem::replace(&mut self.health.sick_nodes, sick.collect());
        for (node, sickness) in &self.health.sick_nodes {
            if before.remove(node) != Some(*sickness) {
                let text = format!("{node} is sick: {sickness}; repair or stop that node");
                cx.report(Level::Warning, None, text);
            }
        }
        for node in before.into_keys().filter(|node| directory.is_up(*node)) {
            cx.report(Level::Info, None, format!("{node} is healthy again"));
        }
    }
}
