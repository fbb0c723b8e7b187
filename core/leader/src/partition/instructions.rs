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

use super::name_expiry::NameHold;
use super::retention::RetentionConfig;
use super::server::{PartitionOutput, PartitionOutputs, PartitionServer, State};
use crate::sequencer::{Driver, Sequencer};

/// A partition's desired state in the cluster metadata, apart from its server assignment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Instructions {
    /// The fork of the log that these instructions apply to.
    pub fork: Fork,
    /// The forks that are known.
    pub forks: Forks,
    /// The original log, if this log was restored from it.
    pub descent: Option<Descent>,
    /// Whether its log is being copied from an archive.
    pub is_copy: bool,
    /// Whether an operator has stopped all appends.
    pub is_sealed: bool,
    /// Whether the log refuses appends, because its deletion has begun.
    pub is_being_deleted: bool,
    /// The mark of the archive's retention hold, if this node archives the log.
    pub archived: Option<Mark>,
    /// The target replica set, if one is set.
    pub target: Option<Target>,
    /// The marks of the consumers and retention holds that block trimming. Only an operator's trim can pass them.
    pub kept_for: BTreeSet<Mark>,
    /// The marks whose lag is measured: `kept_for`, and the offsets of Kafka consumer groups.
    pub measured: BTreeSet<Mark>,
    /// The log's window for request names, which blocks trimming like `kept_for`.
    pub names: Option<NameHold>,
    /// The log's settings, as set by operators.
    pub settings: LogSettings,
}

impl Instructions {
    /// The mark that the log begins after.
    pub(super) fn start(&self) -> Mark {
        self.descent.as_ref().map_or(Mark::NONE, |descent| descent.start)
    }
}

impl PartitionServer {
    /// Applies the current cluster metadata. If `hint` is newer than the known replica set, a session that is still
    /// collecting promises also contacts its members, and the next session starts with them.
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
            serving.hold_names(self.instructions.names, cx.now);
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

    /// The log's effective retention settings.
    pub(super) fn retention(&self) -> RetentionConfig {
        self.config.retention.of_log(&self.instructions.settings)
    }

    /// The replica set that the session should move towards. The survivors of a recovery by force are the target only
    /// until a session is open, because some of them may be new replicas: if a quorum is left, it carries on.
    pub(super) fn aim(&self) -> Option<ReplicaSet> {
        let target = self.instructions.target.as_ref()?;
        let is_opening = matches!(self.state, State::Seeking | State::Opening(_));
        match target.force_above {
            None => Some(target.members.clone()),
            Some(_) => self.survivors().filter(|_| is_opening),
        }
    }

    /// The replicas with which an operator recovers the partition by force. The request applies only to the replica set
    /// version that the operator saw, and is ignored once a newer set is known.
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

    /// The nodes in the partition's known replica set, target set or current session.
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

    /// The partition's status, for operators. Consumers and wiped disks are not known here, so they are left unset.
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
            is_sealed: self.instructions.is_sealed,
            is_being_deleted: self.instructions.is_being_deleted,
            is_recovery_blocked: self.is_recovery_blocked(),
            consumers: Vec::new(),
        }
    }

    /// The newest replica set known, committed or not.
    fn newest_set(&self) -> &SetChange {
        let heard = self.sequencer().map(Sequencer::set);
        heard.filter(|set| set.version > self.hint.version).unwrap_or(&self.hint)
    }
}
