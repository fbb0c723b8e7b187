//! Trims a prefix of the log, and propagates the new start to the replicas.
//!
//! The leader advances its own start first. It does so only while it can notify a quorum, so that the trim is not lost
//! with the session.

use bytes::Bytes;
use waltz_protocol::id::{Mark, NodeId};
use waltz_protocol::wire::{ReplicaRequest, Version};

use super::{Phase, Sequencer, SequencerOutputs, Stage};

impl Sequencer {
    /// Everything up to here was trimmed.
    pub fn start(&self) -> Mark {
        self.log().map_or(Mark::NONE, |log| log.start)
    }

    /// Whether the session is open and a quorum of its replicas can be told of a new start: they
    /// have joined.
    pub fn can_trim(&self) -> bool {
        let told = self.joined().into_iter().filter(|node| self.counts(*node)).count();
        self.is_open() && told >= self.quorum()
    }

    /// Moves the log's start, as far as it is committed, if it [can](Self::can_trim) now. Replicas
    /// forget what comes before.
    pub fn trim(&mut self, start: Mark, outputs: &mut SequencerOutputs) {
        if self.can_trim() {
            self.start_after(start, outputs);
        }
    }

    /// The log starts after what some replica has trimmed, or everyone is to.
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

    /// Has a replica begin anew at the log's start, once it has nothing in flight, if what it was sent ends before
    /// that. Whether it does: no records may be sent to it then, as those it lacks are trimmed, and so may be a change
    /// of the replica set between them.
    pub(super) fn start_over(&mut self, node: NodeId, outputs: &mut SequencerOutputs) -> bool {
        let start = self.start();
        let progress = self.progress(node);
        let is_left_behind = progress.sent < start;
        if is_left_behind && progress.has_nothing_under_way() {
            self.adopt(node, outputs);
        }
        is_left_behind
    }

    /// Asks a replica how far the log can be trimmed so that about `keep` bytes of it stay. `Weighed`
    /// follows, unless that replica is lost or none can say.
    pub fn weigh(&mut self, keep: u64, outputs: &mut SequencerOutputs) {
        let can_say = |node: &NodeId| self.replicas[node].speaks >= Version::HISTORY;
        let (own, able) = (self.config.node, self.joined().into_iter().filter(can_say));
        if let Some(node) = able.max_by_key(|node| *node == own) {
            self.ask(node, ReplicaRequest::Weigh { keep }, Bytes::new(), outputs);
        }
    }

    /// Tells a joined replica how far the log is trimmed, and before that, if it does not know, that so much is
    /// committed: it trims no more than it knows to be. One that can't be told now, or lacks some of it, is when it
    /// comes back or has it. One that waits for space trims by what it knows.
    pub(super) fn tell_start(&mut self, node: NodeId, outputs: &mut SequencerOutputs) {
        let (start, committed) = (self.start(), self.committed());
        let progress = self.progress(node);
        let is_behind = progress.trimmed < start && progress.last >= start;
        let has_joined = progress.stage == Stage::Joined;
        let needs_room = progress.waits_for_room() && progress.speaks >= Version::STANDING;
        if is_behind && (has_joined || needs_room) {
            progress.trimmed = start;
            if has_joined && progress.told < start {
                let committed = committed.min(progress.last);
                progress.told = committed;
                self.ask(node, ReplicaRequest::Commit { committed }, Bytes::new(), outputs);
            }
            self.ask(node, ReplicaRequest::Trim { start }, Bytes::new(), outputs);
        }
    }
}
