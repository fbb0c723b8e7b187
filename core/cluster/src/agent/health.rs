//! Keeps this node's health report in the cluster metadata, and passes changes of health to the controller.

use waltz_io::Context;

use super::Agent;
use crate::health::{Cause, HealthSample, Response};
use crate::metadata::edit_queue::Write;
use crate::metadata::{HealthReport, MetadataEntry, Name};
use crate::planted::ClusterBug;

impl Agent {
    /// Takes the node's newest measurements.
    pub fn on_health_sample(&mut self, cx: &mut Context<'_>, sample: &HealthSample) {
        let here = self.config.node;
        let directory = &self.mirror.directory;
        let before = self.health.report().clone();
        self.health.observe(&self.mirror, here, sample);
        self.health.judge(directory, here, sample.elapsed, self.planted);
        // The metadata may still have the report of an earlier process.
        let is_own = self.mirror.lease(Name::Health(here)).is_none_or(|lease| lease == self.lease);
        let is_sick = self.registered && is_own && directory.sickness(here).is_some();
        if is_sick {
            self.health.on_fault(cx.now, Cause::Sickness, self.planted);
        } else if self.was_registered && !self.registered {
            self.health.on_fault(cx.now, Cause::Outage, self.planted);
        } else if !self.planted.has(ClusterBug::ProbationForEver) {
            self.health.on_healthy(cx, directory);
        }
        self.is_stirred |= *self.health.report() != before;

        let silent = sample.peers.iter().filter(|(_, response)| **response == Response::Silent);
        if let Some(controller) = &mut self.controller
            && controller.set_silent(silent.map(|(node, _)| *node).collect())
        {
            self.is_plan_stale = true;
            self.is_stirred = true;
        }
    }

    /// The write that brings this node's published report up to date.
    pub(super) fn wanted_health(&self) -> Option<Write> {
        if self.namesake().is_some() {
            return None;
        }
        let node = self.config.node;
        let mut report = self.health.report().clone();
        if self.planted.has(ClusterBug::GivePartitionBack) {
            report.probation = None;
        }
        let name = Name::Health(node);
        let recorded = self.directory().entries.health.get(&node);
        let mut others = self.directory().entries.health.iter().filter(|(of, _)| **of != node);
        if report == HealthReport::default() && !others.any(|(_, other)| other.has_symptom()) {
            return recorded.map(|_| Write::Delete(name));
        }
        let is_recorded = recorded == Some(&report) && self.mirror.lease(name) == Some(self.lease);
        (!is_recorded).then_some(Write::Set(MetadataEntry::Health(node, report)))
    }
}
