//! Handles the control-plane input of a partition's server: the target replica set and consumer marks from the cluster
//! metadata.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::cluster::{LogSettings, Target};
use waltz_protocol::id::{Fork, Mark, NodeId, ReplicaSet};
use waltz_protocol::log::SetChange;
use waltz_protocol::log::lineage::{Descent, Forks};
use waltz_protocol::wire::PartitionStatus;

use super::retention::RetentionConfig;
use super::server::{PartitionOutput, PartitionOutputs, PartitionServer, State};
use crate::sequencer::{Driver, Sequencer};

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
    /// The marks whose lag is measured: `kept_for`, and the offsets of Kafka consumer groups.
    pub measured: BTreeSet<Mark>,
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
            serving.expect_consumers(&self.instructions);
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
