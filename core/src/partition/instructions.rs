//! Handles the control-plane input of a partition's server: the target replica set and consumer marks from the cluster
//! metadata, and trim requests.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::inherited::Question;
use super::mounts::MountsOutputs;
use super::retention::RetentionConfig;
use super::server::{PartitionOutput, PartitionOutputs, PartitionServer, State};
use super::serving::{RETENTION_READ, WAITING_READ};
use crate::cluster::{LogSettings, Target};
use crate::id::{Fork, Mark, NodeId, ReplicaSet};
use crate::io::outputs::OutboundMessage;
use crate::io::{ConnectionId, Context};
use crate::log::SetChange;
use crate::log::lineage::{Descent, Forks};
use crate::planted::PlantedBug;
use crate::sequencer::{Driver, Sequencer};
use crate::wire::{OperatorRefusal, OperatorRequest, PartitionStatus, ServerReply};

/// A partition's desired state in the cluster metadata, apart from its server assignment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Instructions {
    /// The fork of the log that all of this is about.
    pub fork: Fork,
    /// The forks that are known.
    pub forks: Forks,
    /// Which log it is a copy of, if it is one.
    pub descent: Option<Descent>,
    /// Whether its log is being copied from an archive.
    pub is_copy: bool,
    /// Whether an operator has stopped all appends.
    pub is_sealed: bool,
    /// The replicas that an operator wants, if one has said so.
    pub target: Option<Target>,
    /// Up to where those have the log for whom it is kept: only commands trim more.
    pub kept_for: BTreeSet<Mark>,
    /// What operators want of its log.
    pub settings: LogSettings,
}

impl Instructions {
    /// The mark that the log begins after.
    pub(super) fn start(&self) -> Mark {
        self.descent.as_ref().map_or(Mark::NONE, |descent| descent.start)
    }
}

impl PartitionServer {
    /// Takes in what the cluster metadata says now. A newer replica set than the one known is asked by a session that
    /// is not open yet, and first by the next one.
    pub fn on_instructions(
        &mut self,
        cx: &mut Context<'_>,
        hint: SetChange,
        instructions: Instructions,
        outputs: &mut PartitionOutputs,
    ) {
        if hint.version > self.hint.version {
            self.with_sequencer(cx, outputs, |sequencer, said| sequencer.on_newer_set(&hint, said));
            let fork = hint.version.fork();
            self.hint = hint;
            if self.sequencer().is_some_and(|sequencer| sequencer.set().version.fork() < fork) {
                let reason = "its log was given up in a recovery by force".to_owned();
                self.over(cx, None, reason, outputs);
            }
        }
        if self.instructions == instructions {
            return;
        }
        let forced = self.survivors();
        self.instructions = instructions;
        let retention = self.retention();
        let lineage = self.sequencer().map(|one| self.lineage(one.set().version.fork()));
        if let State::Serving(serving) = &mut self.state {
            lineage.into_iter().for_each(|lineage| serving.mounts.learn(lineage));
            serving.expect_consumers(&self.instructions.kept_for);
            serving.retention.configure(retention, cx.now);
            serving.copying.obey(&self.instructions);
        }
        let start = self.instructions.start();
        if self.sequencer_mut().is_some_and(|sequencer| !sequencer.begin_after(start)) {
            return self.over(cx, None, format!("its log is to begin after {start}"), outputs);
        }
        if matches!(self.state, State::Opening(_)) && self.survivors() != forced {
            let reason = "an operator has decided how it is recovered".to_owned();
            return self.over(cx, None, reason, outputs);
        }
        let aim = self.aim();
        self.with_sequencer(cx, outputs, |sequencer, said| sequencer.aim(aim, said));
    }

    /// What of the log is kept.
    pub(super) fn retention(&self) -> RetentionConfig {
        self.config.retention.of_log(&self.instructions.settings)
    }

    /// The replicas to bring the set to. Those of a recovery by force are it only until a session is open, as
    /// some may be new: where a quorum is left, it goes on.
    pub(super) fn aim(&self) -> Option<ReplicaSet> {
        let target = self.instructions.target.as_ref()?;
        let is_opening = matches!(self.state, State::Seeking | State::Opening(_));
        match target.force_above {
            None => Some(target.members.clone()),
            Some(_) => self.survivors().filter(|_| is_opening),
        }
    }

    /// The replicas that an operator recovers the partition with, by force. They stand for the set
    /// that the operator knew: not for a newer one.
    pub(super) fn survivors(&self) -> Option<ReplicaSet> {
        let target = self.instructions.target.as_ref()?;
        let forced = target.force_above.is_some_and(|version| self.hint.version <= version);
        forced.then(|| target.members.clone())
    }

    pub(super) fn on_set_committed(&mut self, change: SetChange, outputs: &mut PartitionOutputs) {
        if change.version > self.hint.version {
            self.hint = change.clone();
            outputs.push(PartitionOutput::SetCommitted(change));
        }
    }

    /// An operator asks the partition's server itself.
    pub(super) fn on_operator(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        call: u64,
        request: &OperatorRequest,
        outputs: &mut PartitionOutputs,
    ) {
        let committed = self.sequencer().map_or(Mark::NONE, Sequencer::committed);
        let result = match request {
            OperatorRequest::Trim { start, .. } if *start > committed => {
                Err(OperatorRefusal::BeyondLog { committed })
            }
            // Replicas are in a short backoff after their disks were full. The client retries.
            OperatorRequest::Trim { .. }
                if !self.can_trim() && self.sequencer().is_some_and(Sequencer::is_full) =>
            {
                Err(OperatorRefusal::NotOwner)
            }
            OperatorRequest::Trim { .. } if !self.can_trim() => {
                let reason = "too many of the partition's replicas are unavailable";
                Err(OperatorRefusal::Refused { reason: reason.to_owned() })
            }
            OperatorRequest::Trim { start, .. } => {
                self.trim(cx, *start, outputs);
                Ok(())
            }
            _ => Err(OperatorRefusal::NotOwner),
        };
        let reply = ServerReply::Operated { call, result };
        outputs.send(OutboundMessage::reply(conn, reply));
    }

    /// Trims what the configuration lets go at the end of a turn. Nothing goes unless the instructions are
    /// `current`: a consumer may have been registered that this server has not heard of. Nor if they are about
    /// what the log was before a fork: consumers may have applied less of it as it is now.
    pub fn trim_due(
        &mut self,
        cx: &mut Context<'_>,
        current: bool,
        outputs: &mut PartitionOutputs,
    ) {
        let State::Serving(serving) = &mut self.state else {
            return;
        };
        if serving.planted.has(PlantedBug::TrimUnconsumed) {
            serving.retention.consumed(None);
        }
        let due = serving.retention.due(cx.now, serving.locks.floor());
        let current = current && self.instructions.fork == serving.sequencer.set().version.fork();
        let slowest = self.instructions.kept_for.first();
        assert!(
            slowest.is_none_or(|slowest| due <= *slowest)
                || serving.planted.has(PlantedBug::TrimUnconsumed),
            "up to {due} would be trimmed by itself, and the log is kept from {slowest:?} on"
        );
        if current && due > serving.sequencer.start() && serving.sequencer.can_trim() {
            self.trim(cx, due, outputs);
        }
        self.look_back(cx, outputs);
        self.look_for_consumers(cx, outputs);
    }

    /// Finds out since when consumers are behind.
    fn look_for_consumers(&mut self, cx: &mut Context<'_>, outputs: &mut PartitionOutputs) {
        let State::Serving(serving) = &mut self.state else {
            return;
        };
        let committed = serving.sequencer.committed();
        if let Some(id) = serving.waiting.question(cx.now, committed) {
            self.with_sequencer(cx, outputs, |sequencer, said| {
                sequencer.read(WAITING_READ, id, id.mark(), 1, said);
            });
        }
    }

    /// Finds out what of the log is due that is older than the session.
    fn look_back(&mut self, cx: &mut Context<'_>, outputs: &mut PartitionOutputs) {
        let State::Serving(serving) = &mut self.state else {
            return;
        };
        let start = serving.sequencer.start();
        let Some(question) = serving.retention.question(cx.now, cx.time, start) else {
            return;
        };
        self.with_sequencer(cx, outputs, |sequencer, said| match question {
            Question::Age(id) => sequencer.read(RETENTION_READ, id, id.mark(), 1, said),
            Question::Size { keep } => sequencer.weigh(keep, said),
        });
    }

    fn can_trim(&self) -> bool {
        self.sequencer().is_some_and(Sequencer::can_trim)
    }

    /// Moves the log's start: for replicas, for the lock table and for whoever reads.
    fn trim(&mut self, cx: &mut Context<'_>, start: Mark, outputs: &mut PartitionOutputs) {
        self.with_sequencer(cx, outputs, |sequencer, said| sequencer.trim(start, said));
        let State::Serving(serving) = &mut self.state else {
            return;
        };
        let start = serving.sequencer.start();
        serving.locks.trim(start);
        serving.retention.trimmed(start);
        serving.waiting.expect(&self.instructions.kept_for, start);
        let mut said = MountsOutputs::new();
        serving.mounts.trimmed(start, &mut said);
        self.settle_mounts(cx, said, outputs);
    }

    /// The nodes that the partition has or will have to do with.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        let target = self.instructions.target.iter().flat_map(|target| target.members.nodes());
        let session = self.sequencer().into_iter().flat_map(Sequencer::nodes);
        self.hint.replicas.nodes().chain(target).chain(session).collect()
    }

    /// The last committed transaction, while clients are served.
    pub fn served_up_to(&self) -> Option<Mark> {
        match &self.state {
            State::Serving(serving) => Some(serving.sequencer.committed()),
            _ => None,
        }
    }

    /// The partition, for people. Of its consumers and of wiped disks it knows nothing.
    pub fn status(&self) -> PartitionStatus {
        let sequencer = self.sequencer();
        PartitionStatus {
            partition: self.partition,
            session: sequencer.map(Sequencer::session),
            open: matches!(self.state, State::Serving(_)),
            committed: sequencer.map_or(Mark::NONE, Sequencer::committed),
            start: sequencer.map_or(Mark::NONE, Sequencer::start),
            version: self.newest_set().version,
            members: self.newest_set().replicas.clone(),
            target: self.instructions.target.as_ref().map(|target| target.members.clone()),
            replicas: sequencer.map_or_else(Vec::new, Sequencer::replicas),
            consumers: Vec::new(),
        }
    }

    /// The newest replica set known, committed or not.
    fn newest_set(&self) -> &SetChange {
        let heard = self.sequencer().map(Sequencer::set);
        heard.filter(|set| set.version > self.hint.version).unwrap_or(&self.hint)
    }
}
