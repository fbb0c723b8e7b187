//! Repairs a replica's corrupt records by copying them from another replica. Also handles suspect replicas, whose
//! journals have lost entries.
//!
//! A damaged replica can't join until it is repaired, because joining commits the log and requires a complete copy. A
//! replica that finds damage after joining still counts for new records, and is repaired in the background, one run at
//! a time.

use waltz_protocol::id::{IdRange, Mark, NodeId};
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;
use waltz_protocol::wire::ReplicaRequest;

use super::{Phase, ReadPurpose, Sequencer, SequencerOutput, SequencerOutputs, Stage};
use crate::planted::LeaderBug;

impl Sequencer {
    pub(super) fn on_suspect(
        &mut self,
        now: Time,
        node: NodeId,
        last: Mark,
        outputs: &mut SequencerOutputs,
    ) {
        if matches!(self.progress(node).stage, Stage::Suspect(_)) {
            return;
        }
        let progress = self.progress(node);
        progress.stage = Stage::Suspect(last);
        progress.forget_reads();
        self.withdraw_vote(node);
        self.watch_quorum(now);
        outputs.push(SequencerOutput::Notice(format!(
            "{node} lost part of its journal: it is suspect and counts for nothing; replace it"
        )));
        self.decide(now, outputs);
        self.drive(outputs);
        self.assign_waiting_reads(outputs);
    }

    /// Handles a replica's report of the records that it can't read.
    pub(super) fn on_damaged(
        &mut self,
        now: Time,
        node: NodeId,
        ranges: Vec<IdRange>,
        outputs: &mut SequencerOutputs,
    ) {
        let is_reading =
            self.reads.repairs(node) && !self.config.planted.has(LeaderBug::RepairTwice);
        let progress = self.progress(node);
        if !matches!(progress.stage, Stage::Repairing | Stage::Joined) {
            return;
        }
        if ranges.iter().any(|range| range.last < range.first) {
            self.rest(now, node);
            return;
        }
        // If a repair read is in flight, a damage report must not start a second repair. The replica reports again when
        // it answers the first.
        progress.repairing = is_reading;
        progress.damaged = ranges;
        if progress.damaged.is_empty() && progress.stage == Stage::Repairing {
            progress.stage = Stage::Copying;
            self.copy_or_join(node, outputs);
        } else {
            self.repair(node, outputs);
        }
    }

    /// Starts repairing a replica's first damaged range, unless a repair is already in flight.
    pub(super) fn repair(&mut self, node: NodeId, outputs: &mut SequencerOutputs) {
        let max_bytes = self.config.run_bytes as u32;
        let committed = self.committed();
        let Some(log_end) = self.log().map(|log| log.last) else {
            return;
        };
        let progress = self.progress(node);
        let in_turn = matches!(progress.stage, Stage::Repairing | Stage::Joined);
        let Some(range) = progress.damaged.first().copied().filter(|_| in_turn) else {
            return;
        };
        // Only chosen or committed records can be read from another replica. Uncommitted records are in the leader's
        // pipeline.
        let to = Mark::at(range.last).min(committed.max(log_end));
        if progress.repairing || progress.is_full || !to.includes(range.first) {
            return;
        }
        progress.repairing = true;
        let request = self.reads.begin(ReadPurpose::Repair(node), range.first, to, max_bytes);
        self.assign_read(request, outputs);
    }

    /// Retries the outstanding repairs of all replicas.
    pub(super) fn repair_all(&mut self, outputs: &mut SequencerOutputs) {
        if matches!(self.phase, Phase::Open { .. }) {
            let nodes: Vec<_> = self.replicas.keys().copied().collect();
            for node in nodes {
                self.repair(node, outputs);
            }
        }
    }

    /// Sends a replica copies of its damaged records. It answers with the ranges that are still damaged.
    pub(super) fn send_repair(&mut self, node: NodeId, run: Run, outputs: &mut SequencerOutputs) {
        let Run { session: origin, first, count, bytes, .. } = run;
        self.ask(node, ReplicaRequest::Repair { origin, first, count }, bytes, outputs);
    }
}
