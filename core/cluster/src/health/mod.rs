//! Turns a node's measurements into its [`HealthReport`].
//!
//! A node measures its own pauses and its disk best, and its peers measure its network best. It publishes its symptoms
//! first, and calls itself sick only if most nodes answer with much better reports. So a fault that strikes all nodes
//! makes no node sick, and nodes that publish nothing do not look healthy. Clients contribute nothing.

mod gauge;
mod peers;
mod probation;

use std::collections::BTreeMap;
use std::time::Duration;

use gauge::Gauge;
use peers::Peers;
pub use peers::Response;
pub(crate) use probation::Cause;
use probation::Probation;
use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::id::NodeId;
use waltz_protocol::planted::Planted;
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;

use crate::metadata::health::{PAUSED_PERCENT, STALLED_PERCENT};
use crate::metadata::mirror::Mirror;
use crate::metadata::{Directory, HealthReport, Sickness};
use crate::planted::ClusterBug;

/// How often a node takes a [`HealthSample`].
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// A disk operation is overdue after this time.
pub const DISK_OVERDUE: Duration = Duration::from_millis(500);

/// A symptom stands out if it is this many times as bad as on most nodes.
const FACTOR: u8 = 4;
/// How long a symptom has to stand out. The other nodes get this time to report theirs.
const CONFIRMATION: Duration = Duration::from_secs(2);

/// A node's measurements since its previous sample.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthSample {
    pub elapsed: Duration,
    /// The part of `elapsed` in which the process should have run and did not.
    pub paused: Duration,
    /// The age of the oldest unfinished disk operation.
    pub disk_wait: Duration,
    /// The nodes that this node connects to.
    pub peers: BTreeMap<NodeId, Response>,
}

/// The state behind one node's report.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct HealthMonitor {
    pauses: Gauge,
    stalls: Gauge,
    peers: Peers,
    /// The symptom that stands out, and for how long it has.
    suspicion: Option<(Sickness, Duration)>,
    probation: Probation,
    report: HealthReport,
}

impl HealthMonitor {
    pub(crate) fn report(&self) -> &HealthReport {
        &self.report
    }

    /// Updates the symptoms and the complaints.
    pub(crate) fn observe(&mut self, mirror: &Mirror, here: NodeId, sample: &HealthSample) {
        let HealthSample { elapsed, paused, disk_wait, ref peers } = *sample;
        // A pause delays disk operations too, so it counts only against a disk that is known to be sick.
        let waited = match self.report.verdict {
            Some(Sickness::Disk) => elapsed,
            _ => elapsed.saturating_sub(paused),
        };
        self.pauses.add(elapsed, paused);
        self.stalls.add(elapsed, if disk_wait >= DISK_OVERDUE { waited } else { Duration::ZERO });
        // A node that is paused itself can't time its peers.
        self.peers.add(mirror, peers, self.report.paused_percent < PAUSED_PERCENT / 3);
        self.report = HealthReport {
            paused_percent: self.pauses.rounded(self.report.paused_percent),
            stalled_percent: self.stalls.rounded(self.report.stalled_percent),
            is_cut_off: self.is_cut_off(&mirror.directory, here),
            complaints: self.peers.complaints(&mirror.directory, here),
            ..self.report
        };
    }

    /// Updates the node's verdict on itself. A verdict ends at half of the thresholds at which it begins.
    pub(crate) fn judge(
        &mut self,
        directory: &Directory,
        here: NodeId,
        elapsed: Duration,
        planted: Planted,
    ) {
        self.report.verdict = self.report.verdict.filter(|sickness| match sickness {
            Sickness::Paused => self.pauses_more_than_most(directory),
            Sickness::Disk => self.stalls.percent() >= STALLED_PERCENT / 2,
            _ => self.report.is_cut_off,
        });
        let symptom = self.outstanding_symptom(directory, here, planted);
        self.suspicion = symptom.map(|sickness| match self.suspicion {
            // The node receives no reports during a pause, so one pause must not confirm anything.
            Some((suspected, time)) if suspected == sickness => {
                (sickness, time + elapsed.min(CONFIRMATION / 2))
            }
            _ => (sickness, Duration::ZERO),
        });
        let confirmed = self.suspicion.filter(|(_, time)| *time >= CONFIRMATION);
        let present = confirmed.map(|(sickness, _)| sickness).filter(|sickness| match sickness {
            Sickness::Paused => self.pauses.is_losing(),
            Sickness::Disk => self.stalls.is_losing(),
            _ => true,
        });
        self.report.verdict = self.report.verdict.or(present);
    }

    /// Puts the node on probation.
    pub(crate) fn on_fault(&mut self, now: Time, cause: Cause, planted: Planted) {
        self.probation.on_fault(now, cause, planted);
        self.report.probation = self.probation.length();
    }

    /// The node is not sick. Its probation goes on while a symptom may still lead to a verdict.
    pub(crate) fn on_healthy(&mut self, cx: &mut Context<'_>, directory: &Directory) {
        let is_in_doubt = self.suspicion.is_some() || self.pauses_more_than_most(directory);
        if !is_in_doubt && self.probation.on_healthy(cx.now) {
            self.report.probation = None;
            let text = "this node's probation is over: it can be given partitions again";
            cx.report(Level::Info, None, text.to_owned());
        }
    }

    fn pauses_more_than_most(&self, directory: &Directory) -> bool {
        let own = self.pauses.percent();
        let is_similar = |node| {
            let report = directory.entries.health.get(&node);
            report.is_some_and(|report| report.paused_percent > own / (FACTOR / 2))
        };
        own >= PAUSED_PERCENT / 2 && !directory.holds_for_most(|_, _| true, is_similar)
    }

    /// The first symptom that most nodes do not share. It counts only once the metadata shows it, which proves that
    /// the other nodes can publish theirs too.
    fn outstanding_symptom(
        &self,
        directory: &Directory,
        here: NodeId,
        planted: Planted,
    ) -> Option<Sickness> {
        let reports = &directory.entries.health;
        let own = reports.get(&here)?;
        let stands_out = |(sickness, least): &(Sickness, u8)| {
            let percent = |report: &HealthReport| match sickness {
                Sickness::Paused => report.paused_percent,
                Sickness::Disk => report.stalled_percent,
                _ => 100 * u8::from(report.is_cut_off),
            };
            let own = percent(own).min(percent(&self.report));
            let is_better = |node| {
                reports.get(&node).is_some_and(|report| percent(report) <= own / FACTOR)
                    || planted.has(ClusterBug::JudgeWithoutPeers)
            };
            own >= *least
                && directory.holds_for_most(
                    |_, record| *sickness != Sickness::Disk || record.storage.is_some(),
                    is_better,
                )
        };
        // Pauses can cause the other symptoms.
        let thresholds = [
            (Sickness::Paused, PAUSED_PERCENT),
            (Sickness::CutOff, 100),
            (Sickness::Disk, STALLED_PERCENT),
        ];
        thresholds.into_iter().find(stands_out).map(|(sickness, _)| sickness)
    }

    /// Whether this server could not commit in some partition in which other servers can. Partitions that it does not
    /// serve count too, so that the symptom outlasts their loss.
    fn is_cut_off(&self, directory: &Directory, here: NodeId) -> bool {
        let missed = self.peers.unreachable(directory);
        if missed.is_empty() || directory.node(here).is_some_and(|record| !record.server) {
            return false;
        }
        let is_to_blame =
            |node: &&NodeId| directory.sickness(**node) == Some(Sickness::Unreachable);
        let blamed: Vec<_> = missed.iter().filter(is_to_blame).collect();
        blamed.len() < missed.len()
            && directory.partitions().any(|(_, meta)| {
                let there = || meta.replicas.0.iter().filter(|disk| directory.is_there(**disk));
                let working = there().filter(|disk| !blamed.contains(&&disk.node)).count();
                let reached = there().filter(|disk| !missed.contains(&disk.node)).count();
                working >= meta.replicas.quorum() && reached < meta.replicas.quorum()
            })
    }
}
