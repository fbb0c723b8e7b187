//! Trims a prefix of the log, and propagates the new start to the replicas.
//!
//! The leader advances its own start first. It does so only while it can notify a quorum, so that the trim is not lost
//! with the session.

use bytes::Bytes;
use waltz_protocol::id::{Mark, NodeId};
use waltz_protocol::wire::ReplicaRequest;

use super::{Phase, Sequencer, SequencerOutputs, Stage};
use crate::planted::LeaderBug;

impl Sequencer {
    /// Everything up to here was trimmed.
    pub fn start(&self) -> Mark {
        self.log().map_or(Mark::NONE, |log| log.start)
    }

    /// Whether the session is open and a quorum of its replicas has joined, so that a trim can reach a quorum.
    pub fn can_trim(&self) -> bool {
        let told = self.joined().into_iter().filter(|node| self.counts(*node)).count();
        self.is_open() && told >= self.quorum()
    }

    /// Advances the log's start, at most to the committed mark, if the session [can](Self::can_trim) trim now. Replicas
    /// then discard the records up to the new start.
    pub fn trim(&mut self, start: Mark, outputs: &mut SequencerOutputs) {
        if self.can_trim() {
            self.start_after(start, outputs);
        }
    }

    /// Advances the log's start and notifies the replicas, either for a new trim or for a trim that a replica reports.
    pub(super) fn start_after(&mut self, start: Mark, outputs: &mut SequencerOutputs) {
        let (Phase::Open { log, .. } | Phase::Chosen { log, .. }) = &mut self.phase else {
            return;
        };
        let start = start.min(log.last);
        if start > log.start {
            log.trim(start);
            let waiting = self.replicas.iter().filter(|(_, progress)| progress.waits_for_room());
            let waiting: Vec<_> = waiting.map(|(node, _)| *node).collect();
            for node in self.joined().into_iter().chain(waiting) {
                self.tell_start(node, outputs);
                self.start_over(node, outputs);
            }
        }
    }

    /// Returns whether the records sent to a replica end before the log's start. If so, it must be sent no records,
    /// because the records that it lacks are trimmed, possibly along with a membership change. Once it has nothing in
    /// flight, it is asked to start over at the log's start.
    pub(super) fn start_over(&mut self, node: NodeId, outputs: &mut SequencerOutputs) -> bool {
        if self.config.planted.has(LeaderBug::SendPastTrimmedChange) {
            return false;
        }
        let start = self.start();
        let progress = self.progress(node);
        let is_left_behind = progress.sent < start;
        if is_left_behind && progress.has_nothing_in_flight() {
            // The replica discards its records, so they need no repair.
            progress.forget_reads();
            self.reads.end_for(node);
            self.adopt(node, outputs);
        }
        is_left_behind
    }

    /// Asks a replica how far the log can be trimmed so that about `keep` bytes remain. `Weighed` follows, unless that
    /// replica is lost.
    pub fn weigh(&mut self, keep: u64, outputs: &mut SequencerOutputs) {
        let own = self.config.node;
        if let Some(node) = self.joined().into_iter().max_by_key(|node| *node == own) {
            self.ask(node, ReplicaRequest::Weigh { keep }, Bytes::new(), outputs);
        }
    }

    /// Sends a joined replica the log's start, preceded by the committed mark if necessary, because a replica trims
    /// only what it knows to be committed. A replica that is unreachable, or lacks records up to the start, is told
    /// when it returns or has them. A session has no committed mark until it is open, so it tells its joined replicas
    /// only then. A replica that waits for disk space before it can join trims by its own low-water mark.
    pub(super) fn tell_start(&mut self, node: NodeId, outputs: &mut SequencerOutputs) {
        let start = self.start();
        let committed = self.committed();
        let progress = self.progress(node);
        let is_behind = progress.trimmed < start && progress.last >= start;
        let can_commit = progress.stage == Stage::Joined && start <= committed;
        let needs_room = progress.waits_for_room();
        if is_behind && (can_commit || needs_room) {
            progress.trimmed = start;
            if can_commit && progress.told < start {
                let committed = committed.min(progress.last);
                progress.told = committed;
                self.ask(node, ReplicaRequest::Commit { committed }, Bytes::new(), outputs);
            }
            self.ask(node, ReplicaRequest::Trim { start }, Bytes::new(), outputs);
        }
    }
}
