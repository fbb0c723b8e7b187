//! The health reports in the cluster metadata, and the verdicts that every node derives from them.
//!
//! A node is sick if it keeps its lease but fails at its work (a gray failure). Majorities here count processes,
//! because the shards of a process fail together.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{NodeId, ReplicaSet};
pub use waltz_protocol::wire::{NodeHealth, Sickness};

use crate::metadata::{Directory, NodeRecord};

/// A disk is stalled if an operation was overdue for this percentage of the recent time.
pub(crate) const STALLED_PERCENT: u8 = 50;
/// Pauses are a symptom if they take this percentage of the recent time.
pub(crate) const PAUSED_PERCENT: u8 = 30;

/// What a node has observed of itself and its peers. The default report is published only while another node has a
/// symptom to compare with it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HealthReport {
    /// The percentage of the recent time in which its process did not run.
    pub(crate) paused_percent: u8,
    /// The percentage of the recent time in which a disk operation was overdue.
    pub(crate) stalled_percent: u8,
    /// Whether it reaches no quorum of some partition that has one.
    pub(crate) is_cut_off: bool,
    /// The peers that it finds unreachable or slow.
    pub(crate) complaints: BTreeMap<NodeId, Sickness>,
    /// The result of comparing its own symptoms with the reports of its peers.
    pub(crate) verdict: Option<Sickness>,
    /// The length of its current probation.
    pub(crate) probation: Option<Duration>,
}

impl HealthReport {
    pub(crate) fn has_symptom(&self) -> bool {
        self.paused_percent >= PAUSED_PERCENT
            || self.stalled_percent >= STALLED_PERCENT
            || self.is_cut_off
    }
}

impl Directory {
    /// Lists the nodes that are sick, are on probation or have a stalled disk, ascending.
    pub fn health(&self) -> Vec<NodeHealth> {
        if self.entries.health.is_empty() {
            return Vec::new();
        }
        let health =
            |node| {
                let report = self.entries.health.get(&node);
                let sickness = self.sickness(node);
                let probation = report.and_then(|report| report.probation);
                let is_disk_stalled =
                    report.is_some_and(|it| it.stalled_percent >= STALLED_PERCENT);
                (sickness.is_some() || probation.is_some() || is_disk_stalled)
                    .then_some(NodeHealth { node, sickness, probation, is_disk_stalled })
            };
        self.known_nodes().into_iter().filter_map(health).collect()
    }

    /// Why a node is sick, by its own verdict or by the complaints of most of its peers.
    pub fn sickness(&self, node: NodeId) -> Option<Sickness> {
        let own = self.entries.health.get(&node).and_then(|report| report.verdict);
        own.or_else(|| self.verdict_of_peers(node))
    }

    /// Whether a node's replicas are out of service because of its disk.
    pub fn has_sick_disk(&self, node: NodeId) -> bool {
        self.entries.health.get(&node).is_some_and(|it| it.verdict == Some(Sickness::Disk))
    }

    pub(crate) fn is_on_probation(&self, node: NodeId) -> bool {
        self.entries.health.get(&node).is_some_and(|report| report.probation.is_some())
    }

    /// Whether a node has to give up its partitions and the coordinator.
    ///
    /// Load can make a node slow, and would do the same to its successor. So a node that still commits is relieved only
    /// while most nodes are neither sick nor on probation.
    pub fn must_hand_over(&self, node: NodeId) -> bool {
        match self.sickness(node) {
            None => false,
            Some(Sickness::Unreachable | Sickness::CutOff) => true,
            Some(Sickness::Disk | Sickness::Paused | Sickness::Slow) => self.holds_for_most(
                |_, _| true,
                |other| self.sickness(other).is_none() && !self.is_on_probation(other),
            ),
        }
    }

    /// Whether a replica set has a quorum of healthy members without this node.
    pub fn has_quorum_without(&self, set: &ReplicaSet, node: NodeId) -> bool {
        let others = set.0.iter().filter(|member| member.node != node && self.is_there(**member));
        others.filter(|member| self.sickness(member.node).is_none()).count() >= set.quorum()
    }

    /// Whether `holds` is true of more than half of the live processes that `counts` selects.
    pub(crate) fn holds_for_most(
        &self,
        counts: impl Fn(NodeId, &NodeRecord) -> bool,
        holds: impl Fn(NodeId) -> bool,
    ) -> bool {
        let processes = self.processes();
        let counted = || self.nodes().filter(|(node, it)| counts(*node, it)).map(|(node, _)| node);
        let exceptions = processes.count(counted().filter(|node| !holds(*node)));
        2 * exceptions < processes.count(counted())
    }

    fn verdict_of_peers(&self, node: NodeId) -> Option<Sickness> {
        let complaint = |by| self.entries.health.get(&by)?.complaints.get(&node).copied();
        // If peers disagree, `Slow` is the milder verdict.
        let sickness = self.entries.health.keys().filter_map(|by| complaint(*by)).max()?;
        let processes = self.processes();
        // Nodes that only store do not connect to every node, so their silence says nothing.
        let is_witness = |by, record: &NodeRecord| {
            processes.of(by) != processes.of(node) && (record.server || complaint(by).is_some())
        };
        self.holds_for_most(is_witness, |by| complaint(by).is_some()).then_some(sickness)
    }
}
