//! The first phase of a view change: a new session collects the replicas' promises and log summaries, and chooses the
//! log to continue.
//!
//! The rule in [`choose`](super::choose) is evaluated after each response until it picks a log. Every replica that has
//! responded is then asked to adopt that log.

use std::collections::btree_map::Entry;

use waltz_protocol::id::{Mark, NodeId, TransactionId};
use waltz_protocol::log::{LogSummary, SetChange};
use waltz_protocol::time::Time;

use super::choose::{Choice, Suspects, Vote, choose_within_room};
use super::{Phase, Progress, Sequencer, SequencerOutput, SequencerOutputs, Stage};

impl Sequencer {
    /// Handles a replica's promise and its vote.
    pub(super) fn on_opened(
        &mut self,
        now: Time,
        node: NodeId,
        vote: Vote,
        outputs: &mut SequencerOutputs,
    ) {
        if self.progress(node).stage != Stage::Opening {
            return;
        }
        if !vote.log.is_sound() {
            self.rest(now, node);
            return;
        }
        // A replica that an unsafe recovery abandoned starts over, also if it differs only by having trimmed more.
        let trimmed = self
            .log()
            .filter(|log| !vote.is_given_up(log))
            .map_or(Mark::NONE, |log| vote.trimmed_of(log));
        let agreed = self.log().and_then(|log| log.common(&vote.log));
        let progress = self.progress(node);
        progress.promised = true;
        progress.stage = Stage::Answered;
        progress.storage = Some(vote.storage);
        progress.agreed = agreed.map_or(Mark::NONE, |at| at.last);
        match &mut self.phase {
            Phase::Opening { votes } => {
                votes.insert(node, vote);
                self.decide(now, outputs);
            }
            _ => {
                self.start_after(trimmed, outputs);
                self.adopt(node, outputs);
            }
        }
    }

    /// Handles a replica set in the cluster metadata that is newer than this session's hint. Its members are contacted
    /// too, because all previously known members may be gone.
    pub fn on_newer_set(&mut self, set: &SetChange, outputs: &mut SequencerOutputs) {
        if matches!(self.phase, Phase::Opening { .. }) && self.survivors.is_none() {
            for node in set.replicas.nodes() {
                self.deal_with(node, outputs);
            }
        }
    }

    /// Makes an empty log begin after `start`, as if everything up to there was trimmed. Returns false if this session
    /// has already chosen an empty log, so that only the next session can apply `start`.
    pub fn begin_after(&mut self, start: Mark) -> bool {
        self.begin = start;
        start == Mark::NONE || self.log().is_none_or(|log| log.last > Mark::NONE)
    }

    /// Chooses the log to continue, if the votes so far are sufficient.
    pub(super) fn decide(&mut self, now: Time, outputs: &mut SequencerOutputs) {
        if let Phase::Opening { votes } = &mut self.phase {
            // An empty log that merely begins at `self.begin` proves no commit. Other replicas may have joined an empty
            // log since.
            let has_only_begun =
                |log: &LogSummary| log.start == self.begin && log.last == self.begin;
            for vote in votes.values_mut().filter(|vote| has_only_begun(&vote.log)) {
                vote.low_water = Mark::NONE;
            }
        }
        let Phase::Opening { votes } = &self.phase else {
            return;
        };
        if let Some(survivors) = &self.survivors {
            // The survivors become the replica set through a membership change, which each of them has to accept.
            if survivors.iter().all(|node| votes.contains_key(node)) {
                self.recover_by_force(outputs);
            }
            return;
        }
        let full = self.replicas.iter().filter(|(_, progress)| progress.is_full);
        let full = full.map(|(node, _)| *node).collect();
        let planted = self.config.planted;
        match choose_within_room(votes, &self.suspects(), &self.hint.replicas, &full, planted) {
            Choice::Undecided { ask } => {
                for node in ask.nodes() {
                    self.deal_with(node, outputs);
                }
            }
            Choice::Waiting { id } => {
                let until = now + self.config.rest;
                if self.waits_until.replace(until).is_none() {
                    outputs.push(SequencerOutput::Notice(format!(
                        "record {id} may be committed and no reachable replica can read it: waiting \
                         for one that can"
                    )));
                }
            }
            Choice::Log { source, log } => self.choose(source, log, outputs),
            Choice::Contradiction { witness, greatest } => {
                let reason = format!(
                    "{witness} knows records to be committed that the log of {greatest} lacks; \
                     nothing is cut: compare the two disks before continuing"
                );
                self.end(None, reason, outputs);
            }
        }
    }

    /// Asks all replicas that have voted to vote again, because they may be able to read more records by now.
    pub(super) fn ask_again(&mut self, now: Time, outputs: &mut SequencerOutputs) {
        self.waits_until = Some(now + self.config.rest);
        let Phase::Opening { votes } = &self.phase else {
            return;
        };
        let nodes: Vec<_> = votes.keys().copied().collect();
        for node in nodes {
            self.withdraw_vote(node);
            self.begin_with(node, outputs);
        }
    }

    /// Fixes the chosen log, which happens once per session, and asks all replicas that have voted to adopt it.
    pub(super) fn choose(
        &mut self,
        source: NodeId,
        mut log: LogSummary,
        outputs: &mut SequencerOutputs,
    ) {
        if log.last == Mark::NONE && self.begin > Mark::NONE {
            log.extend(self.session, TransactionId::FIRST, self.begin);
            log.trim(self.begin);
        }
        let phase = Phase::Chosen { log: log.clone(), source };
        let Phase::Opening { votes } = std::mem::replace(&mut self.phase, phase) else {
            unreachable!("the choice is made once");
        };
        for (node, vote) in votes {
            let agreed = log.common(&vote.log).map_or(Mark::NONE, |at| at.last);
            let progress = self.progress(node);
            progress.agreed = agreed;
            progress.damaged = vote.damaged;
            self.adopt(node, outputs);
        }
        let members: Vec<_> = log.set().replicas.nodes().collect();
        for node in members {
            self.deal_with(node, outputs);
        }
    }

    /// The suspect replicas, each with the mark up to which it can supply records.
    pub(super) fn suspects(&self) -> Suspects {
        let last = |progress: &Progress| match progress.stage {
            Stage::Suspect(last) => Some(last),
            _ => None,
        };
        let all = self.replicas.iter();
        all.filter_map(|(node, progress)| Some((*node, last(progress)?))).collect()
    }

    /// Starts tracking a node if it is new, and asks the owner to connect to it.
    pub(super) fn deal_with(&mut self, node: NodeId, outputs: &mut SequencerOutputs) {
        if let Entry::Vacant(entry) = self.replicas.entry(node) {
            entry.insert(Box::new(Progress::new()));
            outputs.push(SequencerOutput::Reach { node });
        }
    }
}
