//! Replication from the leader to one replica: adopting the chosen log, catching up, joining the session, and then
//! appends and acknowledgements.

use bytes::Bytes;
use waltz_protocol::id::{IdRange, Mark, NodeId, Position, ReplicaSet, SetVersion};
use waltz_protocol::log::LogSummary;
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;
use waltz_protocol::wire::ReplicaRequest;

use super::choose::quorum;
use super::{Phase, Progress, ReadPurpose, Sequencer, SequencerOutput, SequencerOutputs, Stage};
use crate::planted::LeaderBug;

impl Sequencer {
    /// Asks a replica to promise this session or, if it already has, for its log position.
    pub(super) fn begin_with(&mut self, node: NodeId, outputs: &mut SequencerOutputs) {
        let progress = self.progress(node);
        progress.forget_reads();
        if progress.promised {
            progress.stage = Stage::Resuming;
            self.ask(node, ReplicaRequest::Resume, Bytes::new(), outputs);
        } else {
            self.open(node, self.set().version, outputs);
        }
    }

    fn open(&mut self, node: NodeId, version: SetVersion, outputs: &mut SequencerOutputs) {
        let progress = self.progress(node);
        progress.stage = Stage::Opening;
        progress.opened_with = version;
        let replicas = self.set().replicas.clone();
        let learner = self.learner(node);
        self.ask(node, ReplicaRequest::Open { version, replicas, learner }, Bytes::new(), outputs);
    }

    /// Asks the nodes without a replica again, if a newer set names them than the one that they were asked with. An
    /// emptied replica answers only for a set from after it was emptied.
    pub(super) fn reopen_foreign(&mut self, outputs: &mut SequencerOutputs) {
        let sets = match &self.phase {
            Phase::Opening { votes } => votes.values().map(|vote| vote.log.set()).collect(),
            Phase::Chosen { .. } | Phase::Open { .. } => vec![self.set()],
            Phase::Over => return,
        };
        let foreign = self.replicas.iter().filter(|(_, progress)| progress.stage == Stage::Foreign);
        let outdated = foreign.filter_map(|(node, progress)| {
            let naming = sets.iter().filter(|set| set.replicas.nodes().any(|named| named == *node));
            let newest = naming.map(|set| set.version).max()?;
            (newest > progress.opened_with).then_some((*node, newest))
        });
        for (node, version) in outdated.collect::<Vec<_>>() {
            self.open(node, version, outputs);
        }
    }

    /// Backs off from a replica, typically after an unexpected answer. After the backoff it is asked for its log
    /// position. If that request was the one that failed, it is asked to promise the session again.
    pub(super) fn rest(&mut self, now: Time, node: NodeId) {
        let until = now + self.config.rest;
        let progress = self.progress(node);
        progress.promised &= progress.stage != Stage::Resuming;
        progress.stage = Stage::Resting(until);
        progress.forget_reads();
        self.withdraw_vote(node);
        self.reads.abandon(node);
        self.reads.end_for(node);
        self.watch_quorum(now);
    }

    /// Discards the vote of a replica that is lost before a log is chosen, because the session might need to read its
    /// log. Any majority of answers is sufficient, and the replica is asked again when it returns.
    pub(super) fn withdraw_vote(&mut self, node: NodeId) {
        if let Phase::Opening { votes } = &mut self.phase {
            votes.remove(&node);
            self.progress(node).promised = false;
        }
    }

    pub(super) fn on_resumed(
        &mut self,
        now: Time,
        node: NodeId,
        joined: bool,
        at: Position,
        outputs: &mut SequencerOutputs,
    ) {
        let end = Position { last: self.pipeline.sealed(), version: self.set().version };
        let at = self.resumed_at(node, at);
        // A replica whose log ends before the log's start has to start over, even if it had joined.
        if !joined || !self.is_open() || at.last < self.start() {
            self.adopt(node, outputs);
        } else if at.last > end.last || at.version > end.version {
            self.rest(now, node);
        } else {
            self.join(now, node, at, outputs);
        }
    }

    fn resumed_at(&self, node: NodeId, at: Position) -> Position {
        match self.config.planted.has(LeaderBug::ResumeBlindly) {
            true => {
                let progress = &self.replicas[&node];
                Position { last: progress.sent, version: progress.sent_version }.max(at)
            }
            false => at,
        }
    }

    pub(super) fn adopt(&mut self, node: NodeId, outputs: &mut SequencerOutputs) {
        let chosen = self.chosen().clone();
        let goal = self.chosen().position();
        let adopt = ReplicaRequest::Adopt { chosen };
        let is_deferred = self.recovery.deferred.contains(&node);
        let progress = self.progress(node);
        if is_deferred {
            progress.stage = Stage::Answered;
            return;
        }
        progress.stage = Stage::Adopting;
        progress.goal = goal;
        self.ask(node, adopt, Bytes::new(), outputs);
    }

    pub(super) fn on_adopted(
        &mut self,
        now: Time,
        node: NodeId,
        at: Position,
        damaged: Vec<IdRange>,
        outputs: &mut SequencerOutputs,
    ) {
        if self.progress(node).stage != Stage::Adopting {
            return;
        }
        let progress = self.progress(node);
        if at > progress.goal {
            self.rest(now, node);
            return;
        }
        progress.stands_at(at);
        progress.agreed = progress.agreed.min(at.last);
        progress.stage = Stage::Repairing;
        progress.trimmed = Mark::NONE;
        self.on_damaged(now, node, damaged, outputs);
        // The replica can now serve reads of its part of the chosen log.
        self.assign_waiting_reads(outputs);
    }

    pub(super) fn on_copied(
        &mut self,
        now: Time,
        node: NodeId,
        last: Mark,
        outputs: &mut SequencerOutputs,
    ) {
        if self.progress(node).stage != Stage::Copying {
            return;
        }
        if !self.progress(node).on_acknowledged(last) {
            self.rest(now, node);
            return;
        }
        self.copy_or_join(node, outputs);
    }

    /// Gives a copying replica the next part of the chosen log, or asks it to join at its end.
    pub(super) fn copy_or_join(&mut self, node: NodeId, outputs: &mut SequencerOutputs) {
        let progress = self.progress(node);
        let at = Position { last: progress.last, version: progress.version };
        let end = progress.goal;
        if at == end {
            progress.stage = Stage::Joining;
            self.ask(node, ReplicaRequest::Join { at: end }, Bytes::new(), outputs);
            return;
        }
        let idle = progress.sent == progress.last && progress.sent_version == progress.version;
        if idle && !self.start_over(node, outputs) && !self.send_change(node, outputs) {
            let to = self.boundary(node, end.last);
            if self.progress(node).is_full {
                return self.tell_start(node, outputs);
            }
            // The replica may have reached a membership change that can't be sent to it. It can't advance past that.
            if to > at.last {
                self.catch_up(node, to, outputs);
            }
        }
    }

    /// Caps `to` at the position of the replica's next membership change.
    fn boundary(&self, node: NodeId, to: Mark) -> Mark {
        self.next_change(node).map_or(to, |change| to.min(change.at))
    }

    pub(super) fn on_joined(&mut self, now: Time, node: NodeId, outputs: &mut SequencerOutputs) {
        if self.progress(node).stage != Stage::Joining {
            return;
        }
        let progress = self.progress(node);
        let at = Position { last: progress.last, version: progress.version };
        self.join(now, node, at, outputs);
        self.adopt_deferred(outputs);
        let Phase::Chosen { log, .. } = &self.phase else {
            return;
        };
        let joined = self
            .replicas
            .iter()
            .filter(|(node, progress)| self.has_joined(progress) && self.counts(**node));
        if joined.count() < self.quorum() {
            return;
        }
        let committed = log.last;
        let log = log.clone();
        self.pipeline = super::Pipeline::new(self.session, committed, self.config.keep_bytes);
        let set = log.set().clone();
        self.phase = Phase::Open { log, pending: None };
        self.has_non_members = true;
        self.quiet_since = now;
        outputs.extend(self.fork.take().map(SequencerOutput::Forked));
        if set.version > self.hint.version {
            outputs.push(SequencerOutput::SetCommitted(set));
        }
        outputs.push(SequencerOutput::Opened { committed });
        if self.survivors.is_some() {
            // The joined replicas now serve the reads that have waited for the archive.
            self.assign_waiting_reads(outputs);
        }
        self.drive(outputs);
    }

    /// Marks a replica as joined, with its log durable up to `at`.
    fn join(&mut self, now: Time, node: NodeId, at: Position, outputs: &mut SequencerOutputs) {
        let progress = self.progress(node);
        progress.stage = Stage::Joined;
        progress.stands_at(at);
        progress.told = Mark::NONE;
        progress.trimmed = Mark::NONE;
        if !self.is_open() {
            return;
        }
        self.ask_to_confirm(node, outputs);
        self.watch_quorum(now);
        self.advance(outputs);
        self.supply(node, outputs);
        self.assign_waiting_reads(outputs);
    }

    pub(super) fn on_acked(
        &mut self,
        now: Time,
        node: NodeId,
        last: Mark,
        outputs: &mut SequencerOutputs,
    ) {
        if self.progress(node).stage != Stage::Joined {
            return;
        }
        if !self.progress(node).on_acknowledged(last) {
            self.rest(now, node);
            return;
        }
        self.quiet_since = now;
        self.advance(outputs);
        self.supply(node, outputs);
        self.tell_start(node, outputs);
    }

    /// Commits the records, and any membership change between them, that a quorum of joined replicas holds durably.
    pub(super) fn advance(&mut self, outputs: &mut SequencerOutputs) {
        loop {
            let held = self.held();
            if held > self.committed() {
                self.commit(held, outputs);
            }
            if !self.commit_change(outputs) {
                break;
            }
        }
        self.drive(outputs);
    }

    /// The highest id that may be committed now. Records before a pending membership change need a quorum of both the
    /// old and the new set, because the change may still be lost.
    fn held(&self) -> Mark {
        let held = self.held_by(&self.set().replicas);
        match &self.phase {
            Phase::Open { log, pending: Some(change) } => {
                held.min(self.held_by(&log.set().replicas)).min(change.at)
            }
            _ => held,
        }
    }

    fn has_joined(&self, progress: &Progress) -> bool {
        let early = self.config.planted.has(LeaderBug::CountBeforeJoin);
        let catches_up = matches!(progress.stage, Stage::Copying | Stage::Joining);
        progress.stage == Stage::Joined || early && catches_up
    }

    /// The highest id that a quorum of a set's joined members durably holds.
    fn held_by(&self, set: &ReplicaSet) -> Mark {
        let counted = self
            .replicas
            .iter()
            .filter(|(node, progress)| self.has_joined(progress) && self.is_member(**node, set));
        let mut lasts: Vec<_> = counted.map(|(_, progress)| progress.last).collect();
        lasts.sort_unstable();
        let quorum = quorum(set, self.config.planted);
        lasts.len().checked_sub(quorum).map_or(Mark::NONE, |nth| lasts[nth])
    }

    fn commit(&mut self, to: Mark, outputs: &mut SequencerOutputs) {
        let session = self.session;
        let first = self.committed().next();
        self.pipeline.commit(to, |run| outputs.push(SequencerOutput::Committed(run)));
        if let Phase::Open { log, .. } = &mut self.phase {
            log.extend(session, first, to);
        }
    }

    /// Sends a joined replica the records and membership changes that it lacks, up to its flow-control window.
    pub(super) fn supply(&mut self, node: NodeId, outputs: &mut SequencerOutputs) {
        let sealed = self.pipeline.sealed();
        let committed = self.pipeline.committed();
        let window = self.config.window_bytes;
        loop {
            if self.start_over(node, outputs) {
                return;
            }
            if self.send_change(node, outputs) {
                continue;
            }
            let to = self.boundary(node, sealed);
            let progress = self.progress(node);
            if progress.is_full {
                // The log's start is normally sent after an acknowledgement, but none will come from a full replica.
                return self.tell_start(node, outputs);
            }
            let is_served = progress.sent >= to || progress.unacknowledged_bytes() >= window;
            if progress.reading || is_served {
                return;
            }
            let next = progress.sent.next();
            let Some(run) = self.pipeline.run_from(next) else {
                self.catch_up(node, to.min(committed), outputs);
                return;
            };
            let run = run.slice(next, to.min(run.last())).expect("it starts at the next record");
            self.send_run(node, run, outputs);
        }
    }

    pub(super) fn send_run(&mut self, node: NodeId, run: Run, outputs: &mut SequencerOutputs) {
        let committed = self.committed();
        let due = self.log().and_then(|log| log.sets.iter().rfind(|set| set.at < run.last()));
        let due = due.map_or(SetVersion::FIRST, |set| set.version);
        let progress = self.progress(node);
        assert!(due <= progress.sent_version, "records follow the changes of the set before them");
        let copying = progress.stage == Stage::Copying;
        assert!(
            !run.ends_inside_group() || self.config.planted.has(LeaderBug::SplitGroup),
            "a replica is sent whole groups"
        );
        let Run { session: origin, first, count, .. } = run;
        let request = if copying {
            ReplicaRequest::Copy { origin, first, count }
        } else {
            self.progress(node).told = committed;
            ReplicaRequest::Append { first, count, committed }
        };
        self.progress(node).on_sent(run.last(), run.plain_bytes());
        self.ask(node, request, run.bytes, outputs);
    }

    /// Starts reading the next records that this replica lacks from another replica.
    fn catch_up(&mut self, node: NodeId, to: Mark, outputs: &mut SequencerOutputs) {
        let progress = self.progress(node);
        if progress.reading {
            return;
        }
        progress.reading = true;
        let first = progress.sent.next();
        let max_bytes = self.config.run_bytes as u32;
        let request = self.reads.begin(ReadPurpose::CatchUp(node), first, to, max_bytes);
        self.assign_read(request, outputs);
    }

    fn chosen(&self) -> &LogSummary {
        self.log().expect("promises count, and are resumed, only after the choice")
    }
}
